//! Closes connections that are in use and have fallen silent.
//!
//! QUIC's idle timeout could do that, but only with frequent keep-alive packets on every connection, so that an idle host's
//! work would grow with the cluster. One timer samples all connections instead, and sends nothing on unused ones.
//!
//! **Not here:** the rule (`SilenceDetector` in `granary-protocol`).

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use granary_core::id::HostId;
use granary_protocol::membership::{Silence, SilenceDetector};
use quinn::Connection;
use tokio::sync::Notify;

use super::message::close_if_open;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

/// The connections with peers. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Watchdog(Arc<Shared>);

#[derive(Default)]
struct Shared {
    entries: Mutex<HashMap<usize, Entry>>,
    sampled: Notify,
}

struct Entry {
    peer: HostId,
    connection: Connection,
    detector: SilenceDetector,
    request: Request,
}

/// Keeps a connection watched until it is dropped.
pub(super) struct Watched {
    watchdog: Watchdog,
    id: usize,
    request: Request,
}

/// Marks a connection as in use until it is dropped.
#[derive(Clone, Default)]
pub(super) struct Request(Arc<()>);

impl Watchdog {
    pub(super) fn watch(&self, peer: HostId, connection: &Connection) -> Watched {
        let (id, request) = (connection.stable_id(), Request::default());
        let entry = Entry {
            peer,
            connection: connection.clone(),
            detector: SilenceDetector::default(),
            request: request.clone(),
        };
        self.entries().insert(id, entry);
        let watchdog = self.clone();
        Watched { watchdog, id, request }
    }

    /// Has all connections with a host show that they work, because its process may have ended.
    pub(super) fn probe(&self, host: HostId) {
        let entries = self.entries();
        entries
            .values()
            .filter(|entry| entry.peer == host)
            .for_each(Entry::probe);
    }

    /// Waits for the next samples. Other checks of connections share this timer, so that their number adds no wake-ups.
    pub(super) async fn next_sample(&self) {
        self.0.sampled.notified().await;
    }

    pub(super) async fn run(self) {
        loop {
            // Samples count instead of time, so a host that was paused does not blame its peers.
            tokio::time::sleep(SAMPLE_INTERVAL).await;
            self.sample();
            self.0.sampled.notify_waiters();
        }
    }

    fn sample(&self) {
        let (mut entries, mut doubted) = (self.entries(), HashSet::new());
        for entry in entries.values_mut() {
            let (stats, has_request) = (entry.connection.stats(), entry.has_request());
            match (entry.detector).sample(stats.udp_tx.datagrams, stats.udp_rx.datagrams, has_request) {
                Silence::None => {}
                Silence::Probe => entry.probe(),
                Silence::ProbeAll => _ = doubted.insert(entry.peer),
                Silence::Dead => close_if_open(&entry.connection),
            }
        }
        let suspects = entries.values().filter(|entry| doubted.contains(&entry.peer));
        suspects.for_each(Entry::probe);
    }

    fn entries(&self) -> MutexGuard<'_, HashMap<usize, Entry>> {
        self.0.entries.lock().expect("no panic under this lock")
    }
}

impl Entry {
    fn has_request(&self) -> bool {
        // This entry and its `Watched` hold the other two.
        Arc::strong_count(&self.request.0) > 2
    }

    /// An empty datagram has no effect but its acknowledgement.
    fn probe(&self) {
        // This fails only if the connection has ended.
        let _ = self.connection.send_datagram(Bytes::new());
    }
}

impl Watched {
    /// Hold the result while a response is awaited.
    pub(super) fn request(&self) -> Request {
        self.request.clone()
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        self.watchdog.entries().remove(&self.id);
    }
}

//! Bytes on the wire, counted by QUIC itself: datagrams of UDP with all that encryption and acknowledgement add.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use quinn::{Connection, VarInt};

/// Counts bytes since the start, connections that have ended included.
#[derive(Debug, Default)]
pub(super) struct Traffic(Arc<Mutex<Counts>>);

/// Keeps a connection listed as open until this is dropped.
#[derive(Debug)]
pub(super) struct Counted {
    counts: Arc<Mutex<Counts>>,
    id: usize,
}

#[derive(Debug, Default)]
struct Counts {
    ended: Bytes,
    open: HashMap<usize, Connection>,
    /// Connections inside tunnels, whose bytes count as those of their hops.
    tunnelled: HashMap<usize, Connection>,
}

/// Bytes in both directions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Bytes {
    /// Bytes to other hosts.
    pub(crate) sent: u64,
    /// Bytes from other hosts.
    pub(crate) received: u64,
}

impl Traffic {
    /// Lists a connection as open.
    pub(super) fn begin(&self, connection: &Connection, is_tunnelled: bool) -> Counted {
        let counts = &mut *self.0.lock().expect("no panic under this lock");
        let list = if is_tunnelled {
            &mut counts.tunnelled
        } else {
            &mut counts.open
        };
        list.insert(connection.stable_id(), connection.clone());
        Counted {
            counts: self.0.clone(),
            id: connection.stable_id(),
        }
    }

    /// Counts the open connections.
    pub(super) fn open(&self) -> usize {
        self.0.lock().expect("no panic under this lock").open.len()
    }

    /// Returns the open connections inside tunnels.
    pub(super) fn tunnelled(&self) -> Vec<Connection> {
        let counts = self.0.lock().expect("no panic under this lock");
        counts.tunnelled.values().cloned().collect()
    }

    /// Returns the open connections over UDP.
    pub(super) fn connections(&self) -> Vec<Connection> {
        let counts = self.0.lock().expect("no panic under this lock");
        counts.open.values().cloned().collect()
    }

    /// Closes the open connections for which `is_one` is true.
    pub(super) fn close(&self, is_one: impl Fn(&Connection) -> bool, why: &[u8]) {
        let counts = self.0.lock().expect("no panic under this lock");
        let all = counts.open.values().chain(counts.tunnelled.values());
        let these = all.filter(|connection| is_one(connection));
        these.for_each(|connection| connection.close(VarInt::from_u32(0), why));
    }

    pub(super) fn total(&self) -> Bytes {
        let counts = self.0.lock().expect("no panic under this lock");
        let mut total = counts.ended;
        counts.open.values().for_each(|connection| total.add(connection));
        total
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let mut counts = self.counts.lock().expect("no panic under this lock");
        counts.tunnelled.remove(&self.id);
        if let Some(connection) = counts.open.remove(&self.id) {
            counts.ended.add(&connection);
        }
    }
}

impl Bytes {
    fn add(&mut self, connection: &Connection) {
        let stats = connection.stats();
        self.sent += stats.udp_tx.bytes;
        self.received += stats.udp_rx.bytes;
    }
}

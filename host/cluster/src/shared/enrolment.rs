//! Which processes this host has seen in its own database.
//!
//! A copy of the database has the same certificate authority, so a certificate does not prove that a peer uses this
//! database. Its heartbeat there does.

use std::collections::BTreeMap;
use std::time::Duration;

use granary_core::id::HostId;
use granary_protocol::configuration::config::MEMBER_LIMIT;
use granary_storage::Roster;
use tokio::sync::watch;

/// How long a connection waits for the database to vouch for its peer.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Hosts that are drained or cut off from the database leave its list, but still forward calls.
const REMEMBERED: usize = 4 * MEMBER_LIMIT;

#[derive(Default)]
pub(crate) struct Enrolments(watch::Sender<Seen>);

#[derive(Default)]
struct Seen {
    /// Counts the heartbeats that were answered.
    beats: u64,
    /// Each host's incarnation, and the last heartbeat that listed it.
    hosts: BTreeMap<HostId, (u32, u64)>,
}

impl Enrolments {
    pub(crate) fn note(&self, roster: &Roster) {
        self.0.send_modify(|seen| {
            seen.beats += 1;
            for host in roster.hosts.iter().take(MEMBER_LIMIT) {
                seen.hosts.insert(host.member.host, (host.incarnation, seen.beats));
            }
            while seen.hosts.len() > REMEMBERED {
                let oldest = seen
                    .hosts
                    .iter()
                    .min_by_key(|(_, (_, beat))| *beat)
                    .map(|(host, _)| *host);
                seen.hosts.retain(|host, _| Some(*host) != oldest);
            }
        });
    }

    /// Whether the database has listed this start of a host. `hurry` asks for a heartbeat.
    pub(crate) async fn has(&self, host: HostId, incarnation: u32, hurry: impl Fn()) -> bool {
        let is_listed = |seen: &Seen| seen.hosts.get(&host).is_some_and(|(listed, _)| *listed == incarnation);
        let mut seen = self.0.subscribe();
        // The heartbeat that is in flight may have read the list before the peer's first one.
        let last = seen.borrow().beats + 2;
        let listed = async {
            loop {
                let (is_listed, beats) = {
                    let seen = seen.borrow_and_update();
                    (is_listed(&seen), seen.beats)
                };
                if is_listed || beats >= last {
                    return is_listed;
                }
                hurry();
                if seen.changed().await.is_err() {
                    return false;
                }
            }
        };
        tokio::time::timeout(TIMEOUT, listed).await.unwrap_or(false)
    }
}

//! Notices hosts whose disks have gone back in time or were given up, also across a restart of this one.
//!
//! **Not here:** the rules (`granary_protocol::membership::Lives`).

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use granary_core::id::{HostId, Lsn};
use granary_protocol::membership::Life;
use serde::de::DeserializeOwned;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::Quic;
use super::files::keep_bytes;
use super::known::{Verdict, verdict_of};
use crate::wire;

/// The file with the known lives of other hosts, after its blake3.
const FILE: &str = "lives";
/// The file with the hosts that were given up, in the same format.
const GIVEN_UP: &str = "given-up";

/// A peer that has not completed a handshake by then is not waited for.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_millis(500);

/// A peer warns the others for up to a second before it refuses a host.
const VERDICT_TIMEOUT: Duration = Duration::from_millis(1500);

/// How many peers a starting host asks.
const ASKED: usize = 64;

impl Quic {
    /// Reads the lives that an earlier process knew. A damaged file only costs that knowledge.
    pub(crate) fn recall_lives(&self) {
        self.known().lives().recall(self.recall(FILE).unwrap_or_default());
        self.known()
            .lives()
            .give_up(self.recall::<Vec<HostId>>(GIVEN_UP).unwrap_or_default());
    }

    fn recall<T: DeserializeOwned>(&self, file: &str) -> Option<T> {
        let bytes = std::fs::read(self.folder.join(file)).ok()?;
        let checked = bytes
            .split_first_chunk()
            .filter(|(hash, body)| blake3::hash(body) == **hash);
        let decoded = checked.and_then(|(_, body)| wire::decode(body));
        if decoded.is_none() {
            tracing::warn!("ignoring the damaged file cluster/{file}");
        }
        decoded
    }

    fn keep(&self, file: &str, body: &[u8]) -> io::Result<()> {
        keep_bytes(&self.folder, file, &[&blake3::hash(body).as_bytes()[..], body].concat())
    }

    /// The hosts that were given up.
    pub(crate) fn given_up(&self) -> Vec<HostId> {
        self.known().lives().given_up().iter().copied().collect()
    }

    /// Refuses these hosts for good. Waits for the disk.
    pub(crate) fn give_up(&self, hosts: &[HostId]) -> io::Result<()> {
        let _one = self.changes.lock().expect("no panic under this lock");
        let mut all = self.given_up();
        let before = all.len();
        let new: Vec<HostId> = hosts
            .iter()
            .copied()
            .filter(|host| *host != self.me && !all.contains(host))
            .collect();
        all.extend(new);
        if all.len() > before {
            self.keep(GIVEN_UP, &wire::encode(&all))?;
            self.known().lives().give_up(all);
        }
        Ok(())
    }

    /// The lives that this host knows.
    pub(crate) fn lives(&self) -> Vec<(HostId, Life, Lsn)> {
        self.known().lives().remembered()
    }

    /// Stores lives for the next process. Waits for the disk.
    pub(crate) fn keep_lives(&self, lives: &[(HostId, Life, Lsn)]) -> io::Result<()> {
        let _one = self.changes.lock().expect("no panic under this lock");
        self.keep(FILE, &wire::encode(&lives))
    }

    /// Shows this process to the peers before it votes, and returns why one of them refuses it for good.
    ///
    /// A peer that has missed this host's last acknowledgements would accept it. The two could then commit on an old
    /// state, a moment before a better informed peer objects.
    pub(crate) async fn present(self: &Arc<Self>, peers: Vec<(HostId, SocketAddr)>) -> Option<(HostId, String)> {
        let mut asked = JoinSet::new();
        // If two hosts have given each other up, only an operator can choose between them.
        let given_up = self.given_up();
        let counts = |host: &HostId| *host != self.me && !given_up.contains(host);
        for (host, address) in peers.into_iter().filter(|(host, _)| counts(host)).take(ASKED) {
            let quic = self.clone();
            let verdict = async move {
                let connection = timeout(HANDSHAKE_TIMEOUT, quic.connect(host, address).ok()?)
                    .await
                    .ok()?
                    .ok()?;
                // The peer permits a stream only after it has accepted this host's identity.
                let end = timeout(VERDICT_TIMEOUT, connection.open_uni()).await.ok()?.err()?;
                match verdict_of(&end)? {
                    Verdict::Over(why) | Verdict::GivenUp(why) => Some((host, why)),
                    Verdict::Rival(_) => None,
                }
            };
            asked.spawn_on(verdict, self.runtime());
        }
        asked.join_all().await.into_iter().flatten().next()
    }
}

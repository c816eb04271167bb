//! Notices hosts whose disks have gone back in time, also across a restart of this one.
//!
//! **Not here:** the rules (`granary_protocol::membership::Lives`).

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use granary_core::id::{HostId, Lsn};
use granary_protocol::membership::Life;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::Quic;
use super::files::keep_bytes;
use super::known::{Verdict, verdict_of};
use crate::wire;

/// The file with the known lives of other hosts, after its blake3.
const FILE: &str = "lives";

/// A peer that has not completed a handshake by then is not waited for.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_millis(500);

/// A peer warns the others for up to a second before it refuses a host.
const VERDICT_TIMEOUT: Duration = Duration::from_millis(1500);

/// How many peers a starting host asks.
const ASKED: usize = 64;

impl Quic {
    /// Reads the lives that an earlier process knew. A damaged file only costs that knowledge.
    pub(crate) fn recall_lives(&self) {
        let Ok(bytes) = std::fs::read(self.folder.join(FILE)) else {
            return;
        };
        let checked = bytes
            .split_first_chunk()
            .filter(|(hash, body)| blake3::hash(body) == **hash);
        match checked.and_then(|(_, body)| wire::decode(body)) {
            Some(remembered) => self.known().lives().recall(remembered),
            None => tracing::warn!("ignoring the damaged file cluster/{FILE}"),
        }
    }

    /// The lives that this host knows.
    pub(crate) fn lives(&self) -> Vec<(HostId, Life, Lsn)> {
        self.known().lives().remembered()
    }

    /// Stores lives for the next process. Waits for the disk.
    pub(crate) fn keep_lives(&self, lives: &[(HostId, Life, Lsn)]) -> io::Result<()> {
        let body = wire::encode(&lives);
        let _one = self.changes.lock().expect("no panic under this lock");
        keep_bytes(
            &self.folder,
            FILE,
            &[&blake3::hash(&body).as_bytes()[..], &body].concat(),
        )
    }

    /// Shows this process to the peers before it votes, and returns why one of them refuses it for good.
    ///
    /// A peer that has missed this host's last acknowledgements would accept it. The two could then commit on an old
    /// state, a moment before a better informed peer objects.
    pub(crate) async fn present(self: &Arc<Self>, peers: Vec<(HostId, SocketAddr)>) -> Option<(HostId, String)> {
        let mut asked = JoinSet::new();
        for (host, address) in peers.into_iter().filter(|(host, _)| *host != self.me).take(ASKED) {
            let quic = self.clone();
            let verdict = async move {
                let connection = timeout(HANDSHAKE_TIMEOUT, quic.connect(host, address).ok()?)
                    .await
                    .ok()?
                    .ok()?;
                // The peer permits a stream only after it has accepted this host's identity.
                let end = timeout(VERDICT_TIMEOUT, connection.open_uni()).await.ok()?.err()?;
                match verdict_of(&end)? {
                    Verdict::Over(why) => Some((host, why)),
                    Verdict::Rival(_) => None,
                }
            };
            asked.spawn_on(verdict, self.runtime());
        }
        asked.join_all().await.into_iter().flatten().next()
    }
}

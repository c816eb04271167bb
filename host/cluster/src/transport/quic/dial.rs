//! Chooses the path to a peer: direct if that works, otherwise through a relay.
//!
//! A replacement connection is established before the old one is given up. RPCs on the old one still complete, unless
//! it is stalled and the peer responds on another path.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use granary_core::id::HostId;
use granary_protocol::membership::{LinkState, StallDetector};
use quinn::{Connection, SendStream};
use tokio::time::{sleep, timeout};

use super::Quic;
use super::incompatible::incompatible_release;
use super::known::OTHER_DATABASE;
use super::lane::Lane;
use super::link::{Link, Path};
use super::message::close_if_open;

/// How long a dial may take, over all paths.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// Head start of the direct path, which on a LAN covers two lost handshake packets.
const HEAD_START: Duration = Duration::from_millis(300);
/// Time between two searches for a relay.
const SEARCH_INTERVAL: Duration = Duration::from_millis(400);
/// Unacknowledged bytes of a long or huge lane. Bounds the queues that a transfer builds up in the network and in the
/// peer's socket, which probes share.
const BULK_WINDOW: u64 = 4 << 20;

/// A connection that this host has dialled, with its stream for frames.
pub(super) struct Dialled {
    pub(super) link: Arc<Link>,
    pub(super) frames: SendStream,
}

/// Dials one lane to one peer.
pub(super) struct Dialler {
    pub(super) quic: Arc<Quic>,
    pub(super) peer: HostId,
    pub(super) lane: Lane,
}

impl Dialler {
    /// Connects directly, or through a relay if the peer does not respond. A peer that responds with a refusal is not
    /// tried through a relay.
    pub(super) async fn dial(&self) -> Result<Dialled, String> {
        let address = self.quic.address(self.peer).ok_or("the peer's address is unknown")?;
        let first = async {
            tokio::select! {
                biased;
                direct = self.direct(address) => direct,
                relayed = self.relayed() => Ok(relayed),
            }
        };
        let late = |_| Err(format!("timed out connecting to {address}"));
        timeout(DIAL_TIMEOUT, first).await.unwrap_or_else(late)
    }

    /// Waits until there is a better connection than `link`: any if it is stalled, and a direct one if it is relayed.
    pub(super) async fn replacement(&self, link: &Link) -> Dialled {
        let mut detector = StallDetector::default();
        let mut check = || {
            let stats = link.connection.stats();
            // The RTT estimate changes with each new acknowledgement. The count of ACK frames would not do: a peer
            // that receives nothing repeats its last one in every packet.
            let progress = stats.path.rtt.as_nanos() as u64;
            let is_stalled = detector.sample(stats.frame_tx.stream + stats.frame_tx.datagram, progress);
            self.publish(link, is_stalled);
            is_stalled
        };
        loop {
            self.quic.watchdog.next_sample().await;
            if check() {
                let recovered = async {
                    while check() {
                        self.quic.watchdog.next_sample().await;
                    }
                };
                let dialled = tokio::select! {
                    dialled = self.dial() => dialled.ok(),
                    () = recovered => None,
                };
                // A peer that was only paused acknowledges again, and keeps its connection.
                if let Some(dialled) = dialled.filter(|_| check()) {
                    // The peer responds on another path, so this one is probably broken. Its RPCs would wait for the watchdog.
                    if dialled.link.via() != link.via() {
                        close_if_open(&link.connection);
                    }
                    return dialled;
                }
            } else if link.via().is_some()
                && let Some(address) = self.quic.address(self.peer)
                && let Ok(Ok(direct)) = timeout(DIAL_TIMEOUT, self.direct(address)).await
            {
                return direct;
            }
        }
    }

    /// Publishes the state of the link. The short lane is always in use, so it stands for all lanes.
    pub(super) fn publish(&self, link: &Link, is_stalled: bool) {
        if self.lane == Lane::Short {
            let state = LinkState {
                via: link.via(),
                is_stalled,
            };
            self.quic.relay.links().connected(self.peer, state);
        }
    }

    async fn direct(&self, address: SocketAddr) -> Result<Dialled, String> {
        let connection = self.quic.connect(self.peer, address)?.await.map_err(|error| {
            if self.quic.is_incompatible(address, &error) {
                return incompatible_release();
            }
            self.quic.doubted();
            self.quic.note_clock_error(self.peer, &error);
            error.to_string()
        })?;
        self.establish(Path::Direct(address), connection).await
    }

    /// Tries relays until one works.
    async fn relayed(&self) -> Dialled {
        sleep(HEAD_START).await;
        loop {
            let Ok(via) = timeout(SEARCH_INTERVAL, self.quic.find_relay(self.peer)).await else {
                continue;
            };
            let attempt = async {
                let connection = self.quic.connect_through(via, self.peer).await?;
                self.establish(Path::Relayed(via), connection).await
            };
            // Boxed, since few dials get here and the state is large.
            match Box::pin(attempt).await {
                Ok(dialled) => return dialled,
                Err(why) => tracing::debug!(host = %self.peer, %via, why, "cannot reach a host through a relay"),
            }
            sleep(SEARCH_INTERVAL).await;
        }
    }

    async fn establish(&self, path: Path, connection: Connection) -> Result<Dialled, String> {
        if !self.quic.admits(self.peer, &connection).await {
            return Err(OTHER_DATABASE.to_owned());
        }
        let link = Arc::new(Link::new(&self.quic, self.peer, path, connection)?);
        if self.lane != Lane::Short {
            link.connection.set_send_window(BULK_WINDOW);
        }
        // The peer permits this stream only after it has accepted this host's identity.
        let frames = link.connection.open_uni().await.map_err(|end| {
            self.quic.judged(self.peer, &end);
            end.to_string()
        })?;
        Ok(Dialled { link, frames })
    }
}

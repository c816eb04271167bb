//! Reaches a peer through a third host, and does the same for others.
//!
//! ```text
//!   a ------------- peer connection, mutual TLS of a and c ------------- c      (tunnel)
//!   a --- hop, TLS of a and b --- b copies bytes --- hop, TLS of b and c --- c
//! ```
//!
//! A *circuit* consists of two hops. Each is a connection of its own with a single stream, which starts with the ID of
//! the target. The hops' flow control windows bound what the relay holds, and a slow circuit delays nothing else.
//!
//! The relay never interprets an RPC. If it fails, the connection inside ends like any other, and the RPCs in flight
//! have an unknown outcome.
//!
//! **Not here:** when to use a relay (`dial`), and which one (`granary_protocol::membership::Links`).

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use granary_base::clock::Clock;
use granary_core::id::HostId;
use granary_protocol::membership::{BrokenLink, LinkMessage, Links, RelayCounts};
use quinn::{Connection, RecvStream, SendStream};
use tokio::sync::{Semaphore, broadcast};
use tokio::time::timeout;

use super::Quic;
use super::link::{Link, Path};
use super::names::host_name;
use super::tls::welcome_hop;
use super::tunnel::{OTHER_END, Tunnel};
use crate::transport::Transport;
use crate::wire::{decode, encode};

/// Circuits that this host relays at a time. Each holds at most four flow control windows of a hop, 1 MiB in total.
pub(super) const CIRCUITS_MOST: usize = 64;
/// How long each step of setting up a circuit may take.
const SETUP_TIMEOUT: Duration = Duration::from_secs(3);
/// Time between two reports of broken links.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Offers that may wait for a dial. If one is lost, the search is repeated.
const OFFERS_MOST: usize = 64;
/// Bytes that the relay copies at a time.
const COPY_BYTES: usize = 16 << 10;
/// First byte of a datagram with a [`LinkMessage`]. Membership's datagrams start with 1 or 2.
const LINK_DATAGRAM: u8 = 3;

type Stream = (SendStream, RecvStream);

/// This host's state as a relay and as a user of relays.
pub(super) struct Relay {
    links: Mutex<Links>,
    clock: Clock,
    /// Offers from peers, as (relay, target).
    offers: broadcast::Sender<(HostId, HostId)>,
    pub(super) circuits: Semaphore,
    forwarded_bytes: AtomicU64,
    /// Each tunnel that ends at this host holds a clone.
    tunnels: Arc<()>,
}

impl Relay {
    pub(super) fn new(me: HostId) -> Relay {
        Relay {
            links: Mutex::new(Links::new(me)),
            clock: Clock::start(),
            offers: broadcast::Sender::new(OFFERS_MOST),
            circuits: Semaphore::new(CIRCUITS_MOST),
            forwarded_bytes: AtomicU64::new(0),
            tunnels: Arc::default(),
        }
    }

    pub(super) fn links(&self) -> MutexGuard<'_, Links> {
        self.links.lock().expect("no panic under this lock")
    }

    /// Returns whether any tunnel ends at this host.
    pub(super) fn has_tunnels(&self) -> bool {
        Arc::strong_count(&self.tunnels) > 1
    }

    /// Copies one direction of a circuit until either hop ends.
    async fn copy(&self, mut from: RecvStream, mut to: SendStream) {
        let mut buffer = vec![0; COPY_BYTES];
        while let Ok(Some(len)) = from.read(&mut buffer).await {
            self.forwarded_bytes.fetch_add(len as u64, Ordering::Relaxed);
            if to.write_all(&buffer[..len]).await.is_err() {
                return;
            }
        }
    }
}

impl Quic {
    /// Returns the broken links that this host knows of: its own, and those that its peers report.
    pub(crate) fn broken_links(&self) -> Vec<BrokenLink> {
        self.relay.links().broken()
    }

    pub(crate) fn relay_counts(&self) -> RelayCounts {
        let (relay, links) = (&self.relay, self.relay.links());
        RelayCounts {
            relayed_peers: links.own().filter(|link| link.via.is_some()).count() as u64,
            unreachable_peers: links.own().filter(|link| link.via.is_none()).count() as u64,
            circuits: (CIRCUITS_MOST - relay.circuits.available_permits()) as u64,
            forwarded_bytes: relay.forwarded_bytes.load(Ordering::Relaxed),
        }
    }

    /// Records that `peer` was reached neither directly nor through a relay.
    pub(super) fn dial_failed(&self, peer: HostId) {
        let alive = self.events.get().map(|events| events.hosts()).unwrap_or_default();
        let is_alive = alive.iter().any(|(host, _)| *host == peer);
        self.relay.links().dial_failed(self.relay.clock.time(), peer, is_alive);
    }

    /// Asks peers for a relay to `target`, and waits for the first offer, which is usually from the nearest.
    pub(super) async fn find_relay(&self, target: HostId) -> HostId {
        let mut offers = self.relay.offers.subscribe();
        let candidates = self.relay.links().candidates(target);
        self.send_link_message(&LinkMessage::Seek(target), &candidates);
        loop {
            // An error means that offers were lost. The sender lives as long as `self`.
            if let Ok((via, offered)) = offers.recv().await
                && offered == target
                && candidates.contains(&via)
            {
                return via;
            }
        }
    }

    /// Connects to `target` through `via`.
    pub(super) async fn connect_through(&self, via: HostId, target: HostId) -> Result<Connection, String> {
        let (hop, stream) = self.open_hop(via, target).await?;
        let tunnel = Tunnel::open(stream, None, (hop, self.relay.tunnels.clone())).map_err(text)?;
        let (config, name) = (self.credentials().client, host_name(target, self.cluster()));
        let connecting = tunnel.endpoint.connect_with(config, OTHER_END, &name);
        let connection = connecting.map_err(text)?.await.map_err(text)?;
        tunnel.established(&connection);
        Ok(connection)
    }

    /// Serves a hop that a peer has dialled. If this host is the target, returns the connection that arrives through
    /// it, whose peer the caller still has to identify. Otherwise relays until the circuit ends.
    pub(super) async fn accept_hop(&self, hop: Link) -> Result<Option<Connection>, String> {
        welcome_hop(&hop.connection);
        let opening = async {
            let (send, mut receive) = hop.connection.accept_bi().await.map_err(text)?;
            let mut target = HostId([0; 16]);
            receive.read_exact(&mut target.0).await.map_err(text)?;
            Ok::<_, String>((target, (send, receive)))
        };
        let (target, stream) = timeout(SETUP_TIMEOUT, opening).await.map_err(text)??;
        if target != self.me() {
            return self.forward(stream, target).await.map(|()| None);
        }
        let server = Some(self.credentials().server);
        let tunnel = Tunnel::open(stream, server, (hop, self.relay.tunnels.clone())).map_err(text)?;
        let handshake = async {
            let incoming = tunnel.endpoint.accept().await.ok_or("the tunnel was closed")?;
            incoming.await.map_err(text)
        };
        let connection = timeout(SETUP_TIMEOUT, handshake).await.map_err(text)??;
        tunnel.established(&connection);
        Ok(Some(connection))
    }

    async fn forward(&self, (to_source, from_source): Stream, target: HostId) -> Result<(), String> {
        let _circuit = self.relay.circuits.try_acquire().map_err(|_| "too many circuits")?;
        if !self.relay.links().is_relay_hop(target) {
            return Err(format!("no direct link to host {target}"));
        }
        let opened = timeout(SETUP_TIMEOUT, self.open_hop(target, target)).await;
        let (_hop, (to_target, from_target)) = opened.map_err(text)??;
        tokio::select! {
            () = self.relay.copy(from_source, to_target) => {}
            () = self.relay.copy(from_target, to_source) => {}
        }
        Ok(())
    }

    /// Dials `next` as a hop of a circuit to `target`.
    async fn open_hop(&self, next: HostId, target: HostId) -> Result<(Link, Stream), String> {
        let address = self.address(next).ok_or("the peer's address is unknown")?;
        let (config, name) = (self.credentials().hop, host_name(next, self.cluster()));
        let connecting = self.endpoint().connect_with(config, address, &name);
        let connection = connecting.map_err(text)?.await.map_err(text)?;
        let hop = Link::new(self, next, Path::Direct(address), connection)?;
        let (mut send, receive) = hop.connection.open_bi().await.map_err(text)?;
        send.write_all(&target.0).await.map_err(text)?;
        Ok((hop, (send, receive)))
    }

    /// Handles a datagram if it is a link message, and returns whether it is.
    pub(super) fn take_link_message(&self, from: HostId, datagram: &[u8]) -> bool {
        let Some((&LINK_DATAGRAM, message)) = datagram.split_first() else {
            return false;
        };
        let relay = &self.relay;
        match decode(message) {
            Some(LinkMessage::Seek(target)) => {
                if relay.circuits.available_permits() > 0 && relay.links().is_relay_hop(target) {
                    self.send_link_message(&LinkMessage::Offer(target), &[from]);
                }
            }
            // The dial may have ended already.
            Some(LinkMessage::Offer(target)) => drop(relay.offers.send((from, target))),
            Some(LinkMessage::Report(links)) => relay.links().reported(relay.clock.time(), from, &links),
            None => tracing::debug!(%from, "cannot decode a link message"),
        }
        true
    }

    fn send_link_message(&self, message: &LinkMessage, peers: &[HostId]) {
        let datagram: Bytes = encode(&(LINK_DATAGRAM, message));
        peers.iter().for_each(|peer| self.datagram(*peer, datagram.clone()));
    }
}

/// Tells the peers about this host's broken links, for as long as the network runs.
pub(super) async fn report_links(quic: Arc<Quic>) {
    loop {
        tokio::time::sleep(REPORT_INTERVAL).await;
        let due = quic.relay.links().tick(quic.relay.clock.time());
        if let Some((report, peers)) = due {
            quic.send_link_message(&report, &peers);
        }
    }
}

fn text(error: impl ToString) -> String {
    error.to_string()
}

#[cfg(test)]
mod tests {
    use granary_protocol::membership::Settings;
    use granary_wire_schema::WireSchema;

    use super::*;

    #[test]
    fn golden_link_messages_keep_their_encoding() {
        WireSchema::default().with::<LinkMessage>().check("links");
    }

    #[test]
    fn the_longest_report_fits_into_a_datagram() {
        let mut links = Links::new(HostId([0; 16]));
        let state = granary_protocol::membership::LinkState {
            via: Some(HostId([1; 16])),
            is_stalled: false,
        };
        (2..=255).for_each(|n| links.connected(HostId([n; 16]), state));
        let (report, _) = links.tick(Clock::start().time()).unwrap();
        assert!(encode(&(LINK_DATAGRAM, report)).len() <= Settings::default().datagram_bytes);
    }
}

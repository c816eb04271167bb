//! The other hosts' addresses, and the connections to them.
//!
//! Hosts come and go for as long as a cluster lasts. When there are too many, the host that was needed longest ago
//! makes room: its connections end, and its address has to be learned anew. Hosts that are there, and missing members,
//! never make room: membership sends to them again and again, and says their addresses each time.
//!
//! **Not here:** connections (`peer_connection`).

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

use granary_core::id::HostId;

use super::lane::Lane;
use super::link::Link;
use super::peer_connection::PeerConnection;
use crate::transport::PayloadId;

/// How many hosts are known at a time, as many as membership may know. Stops a cluster whose hosts are replaced every
/// day from filling the memory.
pub(super) const PEERS_MOST: usize = 4096;

/// The connections to all peers, and the peers' addresses.
#[derive(Default)]
pub(super) struct Peers {
    all: HashMap<HostId, Peer>,
    /// How often any of the peers was needed.
    uses: u64,
}

/// The address of a host, and its connections.
#[derive(Default)]
struct Peer {
    address: Option<SocketAddr>,
    lanes: [Option<Arc<PeerConnection>>; Lane::COUNT],
    /// The value of `uses` when this peer was needed last.
    used: u64,
}

impl Peers {
    /// Notes the address at which a host can be reached.
    pub(super) fn learn(&mut self, host: HostId, address: SocketAddr) {
        self.peer(host).address = Some(address);
    }

    /// Notes that a host has dialled, and from where, unless its address is known already or it used a relay.
    pub(super) fn meet(&mut self, host: HostId, address: Option<SocketAddr>) {
        let peer = self.peer(host);
        peer.address = peer.address.or(address);
        for connection in peer.lanes.iter().flatten() {
            connection.is_there();
        }
    }

    /// Fails the RPCs that are waiting for a connection to a host.
    pub(super) fn declared_dead(&self, host: HostId) {
        let lanes = self.all.get(&host).into_iter().flat_map(|peer| &peer.lanes);
        lanes.flatten().for_each(|connection| connection.declared_dead());
    }

    /// Closes this host's connections to a host, and fails their RPCs.
    pub(super) fn abandon(&mut self, host: HostId) {
        let Some(peer) = self.all.get_mut(&host) else { return };
        peer.lanes.iter().flatten().for_each(|connection| connection.abandon());
        // Probes dial the short lane again. Nothing would dial the others, and their first RPC would fail.
        peer.lanes[Lane::Long as usize..].fill(None);
    }

    pub(super) fn is_unsent(&self, host: HostId, payload: PayloadId) -> bool {
        let lanes = self.all.get(&host).into_iter().flat_map(|peer| &peer.lanes);
        lanes.flatten().any(|connection| connection.is_unsent(payload))
    }

    /// Returns a host's address.
    pub(super) fn address(&self, host: HostId) -> Option<SocketAddr> {
        self.all.get(&host)?.address
    }

    /// Returns the connection that carries the probes of a host, while it is open.
    pub(super) fn link(&self, host: HostId) -> Option<Arc<Link>> {
        self.all.get(&host)?.lanes[Lane::Short as usize].as_ref()?.link()
    }

    pub(super) fn is_connected(&self, host: HostId) -> bool {
        let lanes = self.all.get(&host).into_iter().flat_map(|peer| &peer.lanes);
        lanes.flatten().any(|connection| connection.link().is_some())
    }

    /// Returns the connection to a host, opened when there is none.
    pub(super) fn peer_connection(
        &mut self,
        to: HostId,
        lane: Lane,
        open: impl FnOnce() -> Arc<PeerConnection>,
    ) -> Arc<PeerConnection> {
        self.peer(to).lanes[lane as usize].get_or_insert_with(open).clone()
    }

    /// Returns a host's entry, and counts the use. A new host may push out the idlest one.
    fn peer(&mut self, host: HostId) -> &mut Peer {
        if self.all.len() >= PEERS_MOST && !self.all.contains_key(&host) {
            let idle = self.all.iter().min_by_key(|(_, peer)| peer.used);
            if let Some(idle) = idle.map(|(host, _)| *host) {
                self.all.remove(&idle);
            }
        }
        self.uses += 1;
        let peer = self.all.entry(host).or_default();
        peer.used = self.uses;
        peer
    }
}

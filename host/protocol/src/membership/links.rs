//! The state of the links between hosts, and the choice of a relay for a link that is broken.
//!
//! SWIM probes indirectly, so two hosts that cannot reach each other still see each other as alive. The transport
//! finds out instead: a host whose dial gets no response sends [`LinkMessage::Seek`] to some of its peers, and tunnels
//! through the first that offers to relay. A relay uses only its direct links, so a path has at most two hops and
//! cannot loop.
//!
//! A host with broken links reports them to its peers once a second, so that every host can show them. A healthy
//! cluster sends none of these messages.
//!
//! **Not here:** connections and tunnels (`transport` in `granary-cluster`).

use std::collections::BTreeMap;

use granary_core::id::HostId;
use granary_core::time::Time;
use serde::{Deserialize, Serialize};

const SECOND: u64 = 1_000_000_000;
/// Peers asked per search for a relay. Keeps the death of many hosts from causing a storm.
const SEEK_PEERS: usize = 8;
/// Links per report, so that it fits into one datagram.
const REPORTED_LINKS: usize = 32;
/// A peer's report counts for this long, which tolerates the loss of two.
const REPORT_NANOS: u64 = 3 * SECOND + SECOND / 2;
/// Consecutive failed dials after which a live peer counts as unreachable. One fails whenever a peer restarts.
const FAILED_DIALS: u8 = 2;
/// A failed dial counts for this long. A peer that is still needed is dialled again sooner.
const FAILURE_NANOS: u64 = 10 * SECOND;
/// Samples without an acknowledgement after which a connection counts as stalled.
const STALLED_SAMPLES: u8 = 2;
/// Samples without any packet after which a connection that is in use counts as dead.
const DEAD_SAMPLES: u8 = 6;

/// A datagram about links.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkMessage {
    /// Asks for a relay to this host.
    Seek(HostId),
    /// The sender has a direct link to this host, and room to relay.
    Offer(HostId),
    /// The hosts that the sender cannot reach directly, each with its relay if it has one.
    Report(Vec<(HostId, Option<HostId>)>),
}

/// Host `from` cannot reach host `to` directly, although `to` is alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BrokenLink {
    /// The host that dials.
    pub from: HostId,
    /// The host that it dials.
    pub to: HostId,
    /// The relay. Without one, traffic from `from` to `to` is lost.
    pub via: Option<HostId>,
}

/// Metrics of links and relaying.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RelayCounts {
    /// Peers that this host reaches only through a relay.
    pub relayed_peers: u64,
    /// Live peers that this host does not reach at all.
    pub unreachable_peers: u64,
    /// Circuits that this host relays for others.
    pub circuits: u64,
    /// Bytes that this host has relayed for others.
    pub forwarded_bytes: u64,
}

/// An open connection to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkState {
    /// The relay, unless the connection is direct.
    pub via: Option<HostId>,
    /// Whether the peer has stopped acknowledging, see [`StallDetector`].
    pub is_stalled: bool,
}

/// This host's links, and the broken links that its peers report.
#[derive(Debug)]
pub struct Links {
    me: HostId,
    open: BTreeMap<HostId, LinkState>,
    /// Consecutive failed dials of live peers, and the time of the last.
    failures: BTreeMap<HostId, (u8, Time)>,
    reports: BTreeMap<HostId, (Time, Vec<BrokenLink>)>,
    /// Searches so far. Rotates the candidates, so that each is asked eventually.
    searches: usize,
    has_reported: bool,
}

impl Links {
    /// Host `me` without any link.
    pub fn new(me: HostId) -> Links {
        Links {
            me,
            open: BTreeMap::new(),
            failures: BTreeMap::new(),
            reports: BTreeMap::new(),
            searches: 0,
            has_reported: false,
        }
    }

    /// Records a new connection to `peer`, or a change of its state.
    pub fn connected(&mut self, peer: HostId, state: LinkState) {
        self.failures.remove(&peer);
        self.open.insert(peer, state);
    }

    /// Records that the connection to `peer` has ended.
    pub fn closed(&mut self, peer: HostId) {
        self.open.remove(&peer);
    }

    /// Records that `peer` was reached neither directly nor through a relay. The link to a dead host is not broken.
    pub fn dial_failed(&mut self, now: Time, peer: HostId, is_alive: bool) {
        let earlier = self.failures.remove(&peer).map_or(0, |(count, _)| count);
        if is_alive {
            self.failures.insert(peer, (earlier.saturating_add(1), now));
        }
    }

    /// Whether this host can relay to `peer`, and `peer` to others.
    pub fn is_relay_hop(&self, peer: HostId) -> bool {
        let state = self.open.get(&peer);
        state.is_some_and(|state| state.via.is_none() && !state.is_stalled)
    }

    /// Whether `peer` responds through a relay.
    pub fn is_relayed(&self, peer: HostId) -> bool {
        let state = self.open.get(&peer);
        state.is_some_and(|state| state.via.is_some() && !state.is_stalled)
    }

    /// Returns the peers to ask for a relay to `target`.
    pub fn candidates(&mut self, target: HostId) -> Vec<HostId> {
        let peers = self.open.keys().copied();
        let mut peers: Vec<_> = peers
            .filter(|&peer| peer != target && self.is_relay_hop(peer))
            .collect();
        self.searches = self.searches.wrapping_add(1);
        let first = self.searches.checked_rem(peers.len()).unwrap_or(0);
        peers.rotate_left(first);
        peers.truncate(SEEK_PEERS);
        peers
    }

    /// Replaces the last report of `from`.
    pub fn reported(&mut self, now: Time, from: HostId, links: &[(HostId, Option<HostId>)]) {
        let links = links.iter().take(REPORTED_LINKS);
        let links = links.map(|&(to, via)| BrokenLink { from, to, via }).collect();
        self.reports.insert(from, (now, links));
    }

    /// Drops what has expired, and returns this host's report with its recipients if one is due. Call once a second.
    pub fn tick(&mut self, now: Time) -> Option<(LinkMessage, Vec<HostId>)> {
        self.failures.retain(|_, (_, at)| now.nanos_since(*at) < FAILURE_NANOS);
        self.reports.retain(|_, (at, _)| now.nanos_since(*at) < REPORT_NANOS);
        let links: Vec<_> = self
            .own()
            .take(REPORTED_LINKS)
            .map(|link| (link.to, link.via))
            .collect();
        // One empty report withdraws the previous one before it expires.
        let had_reported = std::mem::replace(&mut self.has_reported, !links.is_empty());
        (had_reported || self.has_reported).then(|| (LinkMessage::Report(links), self.open.keys().copied().collect()))
    }

    /// Returns this host's own broken links.
    pub fn own(&self) -> impl Iterator<Item = BrokenLink> {
        let relayed = self.open.iter().filter(|(_, state)| state.via.is_some());
        let unreachable = self.failures.iter().filter(|(_, (count, _))| *count >= FAILED_DIALS);
        let links = unreachable.map(|(to, _)| (*to, None));
        let links = links.chain(relayed.map(|(to, state)| (*to, state.via)));
        links.map(|(to, via)| BrokenLink { from: self.me, to, via })
    }

    /// Returns all broken links that this host knows of, sorted.
    pub fn broken(&self) -> Vec<BrokenLink> {
        let reported = self.reports.values().flat_map(|(_, links)| links).copied();
        let mut links: Vec<_> = self.own().chain(reported).collect();
        links.sort_unstable();
        links
    }
}

/// Detects a connection whose peer has stopped acknowledging, from periodic samples of its counters.
///
/// The idle timeout is too slow for this: on a one-way link, the peer's packets keep arriving until its own side has
/// timed out.
#[derive(Clone, Copy, Debug, Default)]
pub struct StallDetector {
    /// The counters at the last sample that saw a new acknowledgement.
    sent: u64,
    progress: u64,
    silent_samples: u8,
}

impl StallDetector {
    /// Takes the number of transmissions so far, and any value that changes with each new acknowledgement. Returns
    /// whether the connection is stalled.
    pub fn sample(&mut self, sent: u64, progress: u64) -> bool {
        if progress != self.progress {
            *self = StallDetector {
                sent,
                progress,
                silent_samples: 0,
            };
        } else if sent > self.sent {
            self.silent_samples = self.silent_samples.saturating_add(1);
        }
        self.silent_samples >= STALLED_SAMPLES
    }
}

/// Times out a connection only while it is in use, from periodic samples of its counters. An unused one then needs
/// hardly any keep-alive packets, which a host would otherwise exchange with every peer.
#[derive(Clone, Copy, Debug, Default)]
pub struct SilenceDetector {
    sent: u64,
    received: u64,
    silent_samples: u8,
}

/// What a sample of a [`SilenceDetector`] asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Silence {
    /// Nothing.
    None,
    /// Send a packet that the peer has to acknowledge.
    Probe,
    /// Do so on all connections with the peer, because it may be gone.
    ProbeAll,
    /// Close the connection.
    Dead,
}

impl SilenceDetector {
    /// Takes the number of packets so far, and whether a request awaits its response.
    pub fn sample(&mut self, sent: u64, received: u64, has_request: bool) -> Silence {
        let has_sent = std::mem::replace(&mut self.sent, sent) != sent;
        if std::mem::replace(&mut self.received, received) != received {
            self.silent_samples = 0;
        } else if self.silent_samples > 0 || has_sent || has_request {
            self.silent_samples = self.silent_samples.saturating_add(1);
        }
        match self.silent_samples {
            0 => Silence::None,
            // The packet may have been an acknowledgement, which gets no response.
            1 => Silence::Probe,
            2..DEAD_SAMPLES => Silence::ProbeAll,
            DEAD_SAMPLES.. => Silence::Dead,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const DIRECT: LinkState = LinkState {
        via: None,
        is_stalled: false,
    };

    fn host(n: u8) -> HostId {
        HostId([n; 16])
    }

    fn through(n: u8) -> LinkState {
        LinkState {
            via: Some(host(n)),
            ..DIRECT
        }
    }

    #[test]
    fn only_working_direct_links_are_hops() {
        let mut links = Links::new(host(0));
        let is_stalled = true;
        let states = [DIRECT, DIRECT, through(1), LinkState { is_stalled, ..DIRECT }];
        for (n, state) in (1..).zip(states) {
            links.connected(host(n), state);
        }
        assert_eq!(links.candidates(host(2)), [host(1)]);
        assert_eq!([2, 3].map(|n| links.is_relayed(host(n))), [false, true]);
        links.closed(host(1));
        assert_eq!(links.candidates(host(2)), []);
    }

    #[test]
    fn a_search_asks_few_peers_and_repeated_searches_ask_all() {
        let mut links = Links::new(host(0));
        (1..=20).for_each(|n| links.connected(host(n), DIRECT));
        assert_eq!(links.candidates(host(99)).len(), SEEK_PEERS);
        let asked: BTreeSet<_> = (0..20).flat_map(|_| links.candidates(host(99))).collect();
        assert_eq!(asked.len(), 20);
    }

    #[test]
    fn a_broken_link_is_reported_until_it_heals() {
        let mut links = Links::new(host(0));
        links.connected(host(1), DIRECT);
        assert_eq!(links.tick(Time(0)), None);
        links.connected(host(2), through(1));
        let report = |links| Some((LinkMessage::Report(links), vec![host(1), host(2)]));
        assert_eq!(links.tick(Time(SECOND)), report(vec![(host(2), Some(host(1)))]));
        links.connected(host(2), DIRECT);
        assert_eq!(links.tick(Time(2 * SECOND)), report(Vec::new()));
        assert_eq!(links.tick(Time(3 * SECOND)), None);
    }

    #[test]
    fn a_peer_is_unreachable_only_after_repeated_failures_while_it_is_alive() {
        let mut links = Links::new(host(0));
        for is_alive in [true, false, false, true] {
            links.dial_failed(Time(0), host(1), is_alive);
            assert_eq!(links.broken(), []);
        }
        links.dial_failed(Time(0), host(1), true);
        let (from, to) = (host(0), host(1));
        assert_eq!(links.broken(), [BrokenLink { from, to, via: None }]);
        links.tick(Time(FAILURE_NANOS));
        assert_eq!(links.broken(), [], "nobody dials it any more");
    }

    #[test]
    fn reports_of_peers_are_bounded_and_expire() {
        let mut links = Links::new(host(0));
        let many: Vec<_> = (2..100).map(|n| (host(n), None)).collect();
        links.reported(Time(0), host(1), &many);
        links.tick(Time(3 * SECOND));
        assert_eq!(links.broken().len(), REPORTED_LINKS);
        assert!(links.broken().iter().all(|link| link.from == host(1)));
        links.tick(Time(4 * SECOND));
        assert_eq!(links.broken(), []);
    }

    #[test]
    fn a_connection_stalls_only_while_transmissions_go_unacknowledged() {
        let mut detector = StallDetector::default();
        let idle = [(5, 1), (5, 1), (5, 1), (5, 1)];
        assert_eq!(idle.map(|(sent, acks)| detector.sample(sent, acks)), [false; 4]);
        let cut = [(6, 1), (6, 1), (9, 1), (9, 2)];
        assert_eq!(
            cut.map(|(sent, acks)| detector.sample(sent, acks)),
            [false, true, true, false]
        );
    }

    #[test]
    fn a_silent_connection_is_closed_only_if_it_is_in_use() {
        let mut unused = SilenceDetector::default();
        assert!((0..100).all(|_| unused.sample(5, 5, false) == Silence::None));
        for (sent, has_request) in [(6, false), (5, true)] {
            let mut detector = unused;
            assert_eq!(detector.sample(sent, 5, has_request), Silence::Probe);
            let mut answered = detector;
            assert_eq!(answered.sample(7, 6, has_request), Silence::None);
            assert_eq!(answered.sample(7, 6, false), Silence::None);
            assert!((0..4).all(|_| detector.sample(7, 5, false) == Silence::ProbeAll));
            assert_eq!(detector.sample(7, 5, false), Silence::Dead);
        }
    }
}

//! Times and limits of the membership machine: how often members are probed, and how long a suspect lives.

use std::num::{NonZeroU8, NonZeroUsize};
use std::time::Duration;

use foca::PeriodicParams;

const MILLI: u64 = 1_000_000;

/// Settings of the membership machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// One random member is probed in each such period.
    pub probe_nanos: u64,
    /// A direct response is awaited for this long, then others are asked to try.
    pub rtt_nanos: u64,
    /// How long a suspect has to object, if this host is healthy. It has half of that if responses have been prompt.
    pub suspicion_nanos: u64,
    /// The highest health score. A suspect has up to 1 more times the suspicion's length.
    pub score_most: u8,
    /// Being called this much after the deadline counts as having slept. Stops a starved host from blaming others.
    pub late_nanos: u64,
    /// News is sent on this often, as long as there is any.
    pub gossip_nanos: u64,
    /// News goes to this many members at a time.
    pub gossip_members: usize,
    /// Each piece of news is sent this often by each host. Less leaves holes in clusters of some thirty hosts.
    pub transmissions: u8,
    /// Missing hosts are called this often.
    pub reconnect_nanos: u64,
    /// At most this many hosts are called, or told that they are suspected, at a time. Stops a partition of a large
    /// cluster from causing a storm.
    pub reconnect_members: usize,
    /// One random member is asked this often whether it knows the same, in case gossip left holes.
    pub anti_entropy_nanos: u64,
    /// After a new member was seen, one random member is asked this soon. As long as a member is suspected, this is the
    /// pause between two such requests, and between two accusations. The host that times a suspicion also accuses with
    /// each round of gossip.
    pub hurried_anti_entropy_nanos: u64,
    /// A host that is gone is forgotten after this.
    pub forget_nanos: u64,
    /// How many hosts may be known, dead or alive. Stops a peer's made-up members from eating memory.
    pub hosts_most: usize,
    /// The longest datagram that is sent, in bytes. QUIC's minimum MTU is 1,200, of which the packet header, the
    /// authentication tag and the frame header take up to 50.
    pub datagram_bytes: usize,
    /// `host:port` of hosts to call while any host is missing. The driver resolves the names again now and then.
    pub seeds: Vec<String>,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            probe_nanos: 500 * MILLI,
            rtt_nanos: 150 * MILLI,
            suspicion_nanos: 2_000 * MILLI,
            score_most: 8,
            late_nanos: 100 * MILLI,
            gossip_nanos: 100 * MILLI,
            gossip_members: 3,
            transmissions: 10,
            reconnect_nanos: 2_000 * MILLI,
            reconnect_members: 64,
            anti_entropy_nanos: 5_000 * MILLI,
            hurried_anti_entropy_nanos: 500 * MILLI,
            forget_nanos: 3_600_000 * MILLI,
            hosts_most: 4_096,
            datagram_bytes: 1_150,
            seeds: Vec::new(),
        }
    }
}

impl Settings {
    /// The part that foca needs.
    pub(super) fn for_foca(&self) -> foca::Config {
        let periodic = |nanos, members| PeriodicParams {
            frequency: Duration::from_nanos(nanos),
            num_members: NonZeroUsize::new(members).unwrap_or(NonZeroUsize::MIN),
        };
        foca::Config {
            probe_period: Duration::from_nanos(self.probe_nanos),
            probe_rtt: Duration::from_nanos(self.rtt_nanos),
            max_transmissions: NonZeroU8::new(self.transmissions).unwrap_or(NonZeroU8::MIN),
            suspect_to_down_after: Duration::from_nanos(self.suspicion_nanos),
            remove_down_after: Some(Duration::from_nanos(self.forget_nanos)),
            max_packet_size: NonZeroUsize::new(self.datagram_bytes).unwrap_or(NonZeroUsize::MIN),
            notify_down_members: true,
            // Anti-entropy does the first, the calls to missing hosts do the second, also when nobody is left.
            periodic_announce: None,
            periodic_announce_to_down_members: None,
            periodic_gossip: Some(periodic(self.gossip_nanos, self.gossip_members)),
            ..foca::Config::simple()
        }
    }
}

//! Settings of the chain of configurations: when a host joins, and when one that is down is given up.

use granary_core::id::HostId;

use super::config::ClusterId;

/// The chain's settings for one run of a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// This host.
    pub me: HostId,
    /// The number of this host's start, never used twice: ballots depend on it.
    pub incarnation: u32,
    /// The only cluster whose messages and configurations are taken.
    pub cluster: ClusterId,
    /// The seed for back-offs and for picking whom to ask.
    pub seed: u64,
    /// How long the chain waits before it acts.
    pub times: Times,
}

/// Times of the chain, in nanoseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Times {
    /// How long a host has to be there before it joins: one that comes and goes would move its slots each time.
    pub join_nanos: u64,
    /// How long a host may be down before it's given up, when more hosts than replicas are left.
    pub down_nanos: u64,
    /// How long the other one of two hosts may be down: meanwhile nothing can be committed.
    pub pair_nanos: u64,
    /// How much longer each next voter, by host id, waits before it proposes: two at once would outbid one another.
    pub stagger_nanos: u64,
    /// A request without a response is retried after this time.
    pub retry_nanos: u64,
    /// After this time an attempt without a majority is given up. Longer on a slow link.
    pub attempt_nanos: u64,
    /// After this time an accepted configuration is usually decided. If not, its proposer may be gone.
    pub finish_nanos: u64,
    /// How long reports of served slots are collected before they are told or written into a configuration.
    pub report_nanos: u64,
    /// How long an unfinished hand-over keeps others from joining.
    pub settle_nanos: u64,
    /// The time between two comparisons with some other host.
    pub compare_nanos: u64,
    /// The minimum time between two requests for a configuration to one host, and between two copies sent to it.
    pub resend_nanos: u64,
}

impl Default for Times {
    fn default() -> Times {
        let millis = |millis: u64| millis * 1_000_000;
        Times {
            join_nanos: millis(3_000),
            down_nanos: millis(60_000),
            pair_nanos: millis(2_000),
            stagger_nanos: millis(500),
            retry_nanos: millis(200),
            attempt_nanos: millis(2_000),
            finish_nanos: millis(2_000),
            report_nanos: millis(100),
            settle_nanos: millis(30_000),
            compare_nanos: millis(1_000),
            resend_nanos: millis(250),
        }
    }
}

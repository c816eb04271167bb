//! The timeouts of a proposal. A configuration takes many round trips to send, so they follow the link.

use granary_core::id::HostId;
use granary_core::time::Time;

use crate::configuration::settings::Times;

/// How often the timeouts double at most, which gives an attempt about a minute.
const DOUBLINGS_MOST: u32 = 5;

/// What a voter has learned about the speed of its links. It outlasts configurations.
#[derive(Clone, Debug, Default)]
pub(super) struct Pacing {
    doublings: u32,
    /// How often the current request was sent.
    sends: u32,
    /// Another proposer that this host has voted for, and until when its attempt may last.
    pub(super) deferred: Option<(HostId, Time)>,
}

impl Pacing {
    /// The time after which an attempt is given up.
    pub(super) fn attempt_nanos(&self, times: &Times) -> u64 {
        times.attempt_nanos << self.doublings
    }

    /// Notes that the attempt has a new request to send.
    pub(super) fn next_phase(&mut self) {
        self.sends = 0;
    }

    /// Notes that the request is sent, and returns the time until it is sent again. Each copy queues behind the earlier
    /// ones, so the pauses between copies of a large request double.
    pub(super) fn sent(&mut self, times: &Times, is_large: bool) -> u64 {
        self.sends += 1;
        match is_large {
            true => times.retry_nanos << (self.doublings + self.sends.min(DOUBLINGS_MOST)),
            false => times.retry_nanos,
        }
    }

    /// Notes an attempt that has timed out or was outbid. A quick defeat says nothing about the link.
    pub(super) fn failed(&mut self, times: &Times, took_nanos: u64) {
        if took_nanos >= self.attempt_nanos(times) / 2 {
            self.doublings = (self.doublings + 1).min(DOUBLINGS_MOST);
        }
    }

    /// Notes an attempt that has succeeded. The next one gets at least four times as long.
    pub(super) fn succeeded(&mut self, times: &Times, took_nanos: u64) {
        let is_enough = |doublings: &u32| times.attempt_nanos << doublings >= took_nanos.saturating_mul(4);
        self.doublings = (0..DOUBLINGS_MOST).find(is_enough).unwrap_or(DOUBLINGS_MOST);
    }
}

//! When a host that runs, but cannot store anything, gives up its share.
//!
//! A host is *stalled* once a write or a read has waited for three seconds. It then probes its storage and has its peers probe
//! theirs at the same time. If theirs is prompt and its own is not, it *withdraws*: it cuts itself off, and the others
//! treat it like any host that is down. A withdrawal is thus a partition, which the protocols survive whenever it
//! happens, so a wrong decision here can cost time but no data.
//!
//! It returns when it has been well for a while, or at once if the others cannot do without it.
//!
//! **Not here:** the probes and the RPC (`granary_services`), and cutting the host off (`granary_cluster`).

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use granary_core::time::Time;
use serde::{Deserialize, Serialize};

const SECOND: u64 = 1_000_000_000;
/// How long a write waits before its host is stalled, and how many of its bytes add a second to that.
const STALL_NANOS: u64 = 3 * SECOND;
const BYTES_PER_SECOND: u64 = 16 << 20;
/// A host is well while no write or probe takes longer. A stall takes three times as long, so it does not flap.
pub const WELL_NANOS: u64 = SECOND;
/// A peer's probe must be faster than the host's own, or a pause of shared storage that ends between the two would count.
pub const PROMPT_NANOS: u64 = SECOND / 2;
/// The most that one interval counts for. In a longer one this process did not run, and neither did its writers.
const INTERVAL_NANOS: u64 = SECOND;
/// How long a withdrawn host must be well. It doubles if the host withdraws again within [`RELAPSE_NANOS`].
const FIRST_HOLD_NANOS: u64 = 10 * SECOND;
const LAST_HOLD_NANOS: u64 = 320 * SECOND;
const RELAPSE_NANOS: u64 = 600 * SECOND;

/// What a stalled host waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename = "StallCause")]
pub enum Cause {
    /// The commit log.
    Log,
    /// The cluster journal.
    Journal,
    /// A checkpoint, while the log is full.
    Checkpoint,
    /// The shared store.
    Database,
    /// A read from the data directory.
    Read,
}

impl Cause {
    /// The name in the status.
    pub fn as_str(self) -> &'static str {
        match self {
            Cause::Log => "commit log",
            Cause::Journal => "cluster journal",
            Cause::Checkpoint => "checkpoint",
            Cause::Database => "database connection",
            Cause::Read => "disk read",
        }
    }
}

/// A write or a read that is waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pending {
    /// Whose it is.
    pub cause: Cause,
    /// Changes whenever that writer makes progress.
    pub position: u64,
    /// Bytes that wait.
    pub bytes: u64,
}

/// A host's response to a stalled peer, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename = "StorageCondition")]
pub enum Condition {
    /// It is stalled too, or has not responded.
    Unusable,
    /// It is not stalled, but a write or its probe is slow.
    Slow,
    /// Its probe took at most [`PROMPT_NANOS`].
    Prompt,
}

#[derive(Clone, Copy, Debug)]
struct Wait {
    position: u64,
    nanos: u64,
    limit: u64,
}

/// One host's view of its own storage.
#[derive(Clone, Debug, Default)]
pub struct StallWatch {
    observed: Time,
    waits: BTreeMap<Cause, Wait>,
    stall: Option<Cause>,
    is_withdrawn: bool,
    well_since: Option<Time>,
    /// Whether the last comparison found the host needed. One lost response must not bring a hung host back.
    was_needed: bool,
    /// When the host last returned, and how long it had to be well for that.
    returned: Option<Time>,
    hold_nanos: u64,
}

impl StallWatch {
    /// Takes the operations that are waiting now. Call it about twice a second.
    pub fn observe(&mut self, now: Time, pending: &[Pending]) {
        let interval = now.nanos_since(std::mem::replace(&mut self.observed, now));
        let wait = |pending: &Pending| match self.waits.get(&pending.cause) {
            Some(wait) if wait.position == pending.position => Wait {
                nanos: wait.nanos + interval.min(INTERVAL_NANOS),
                ..*wait
            },
            // Only the first bytes count: those that queue up behind a hung write are not why it waits.
            _ => Wait {
                position: pending.position,
                nanos: 0,
                limit: STALL_NANOS + pending.bytes / BYTES_PER_SECOND * SECOND,
            },
        };
        self.waits = pending.iter().map(|it| (it.cause, wait(it))).collect();
        let overdue = self.waits.iter().find(|(_, wait)| wait.nanos >= wait.limit);
        self.stall = self.stall.or(overdue.map(|(cause, _)| *cause));
    }

    /// Takes the result of a stalled host's probes. `peers` is the best condition that a quorum of the other replicas
    /// has in each of this host's slots.
    pub fn compare(&mut self, now: Time, is_probe_well: bool, peers: Condition) {
        let is_well = is_probe_well && !self.is_slow();
        self.well_since = is_well.then(|| self.well_since.unwrap_or(now));
        let hold = if self.is_withdrawn { self.hold_nanos } else { WELL_NANOS };
        if self.well_since.is_some_and(|since| now.nanos_since(since) >= hold) {
            (self.stall, self.well_since) = (None, None);
        }
        let is_needed = peers == Condition::Unusable;
        let is_still_needed = std::mem::replace(&mut self.was_needed, is_needed) && is_needed;
        if self.is_withdrawn && (self.stall.is_none() || is_still_needed) {
            (self.is_withdrawn, self.returned) = (false, Some(now));
        } else if !self.is_withdrawn && self.stall.is_some() && !is_well && peers == Condition::Prompt {
            let is_relapse = self.returned.is_some_and(|at| now.nanos_since(at) < RELAPSE_NANOS);
            self.is_withdrawn = true;
            self.hold_nanos = match is_relapse {
                true => (2 * self.hold_nanos).min(LAST_HOLD_NANOS),
                false => FIRST_HOLD_NANOS,
            };
        }
    }

    /// What the host first waited for, until it has recovered.
    pub fn stall(&self) -> Option<Cause> {
        self.stall
    }

    /// Whether the host is to be cut off from its cluster.
    pub fn is_withdrawn(&self) -> bool {
        self.is_withdrawn
    }

    /// What to tell a stalled peer, after a probe.
    pub fn condition(&self, is_probe_prompt: bool) -> Condition {
        match self.stall {
            Some(_) => Condition::Unusable,
            None if is_probe_prompt && !self.is_slow() => Condition::Prompt,
            None => Condition::Slow,
        }
    }

    fn is_slow(&self) -> bool {
        self.waits.values().any(|wait| wait.nanos >= WELL_NANOS)
    }
}

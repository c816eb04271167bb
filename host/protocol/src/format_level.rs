//! The cluster format level: which stored formats and guest imports every member understands.
//!
//! Commits cannot be translated for older hosts, because their hashes cover the bytes. A release therefore reads a new
//! format from its first start, but writes it only once the cluster has raised its level. The level never falls.
//!
//! One member, the [`coordinator`], asks all others which level they support, and proposes the [`next`] level when all
//! have responded in the same round. Earlier responses are not remembered: an absent host may have been put back on its
//! old binary since.
//!
//! **Not here:** agreement on the level and its file (`granary_cluster`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use granary_core::api::{CallFailure, Code};
use granary_core::id::HostId;
use serde::{Deserialize, Serialize};

/// A set of formats. Each level includes the lower ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FormatLevel(pub u8);

impl FormatLevel {
    /// What the protocols of a new member assume until it has asked the others. Never stored or sent.
    pub const UNKNOWN: FormatLevel = FormatLevel(0);
    /// Only what release 8bdc53f reads.
    pub const FIRST: FormatLevel = FormatLevel(1);
    /// Commit format 2, the imports for effects, and configuration per type.
    pub const EFFECTS: FormatLevel = FormatLevel(2);
    /// Modules of edition 2, the records of retried turns, the controls of a grain's deliveries, pauses in periodic
    /// messages, and the provisional commits of handovers.
    pub const EDITIONS: FormatLevel = FormatLevel(3);
    /// Revocations, nonces in messages and cursors, joined keys of mounts, and secrets in several places.
    pub const SESSIONS: FormatLevel = FormatLevel(4);
    /// Logs and journals whose groups start in sectors of their own.
    pub const ALIGNED: FormatLevel = FormatLevel(4);
    /// The imports for tasks, rows, sockets, webhooks, tokens and cryptography.
    pub const TYPED_IMPORTS: FormatLevel = FormatLevel(4);
    /// Modules of edition 3, and the requests, intents and decisions of their transactions.
    pub const TRANSACTIONS: FormatLevel = FormatLevel(4);
    /// What tasks store for their repeats, groups, keys and reruns, and the requests about those.
    pub const WORKFLOWS: FormatLevel = FormatLevel(4);
    /// Generations of a row's properties, and rows that another revision than the grain's has computed.
    pub const GENERATIONS: FormatLevel = FormatLevel(4);
    /// The lists of blobs, the requests about them, and images that carry one.
    pub const BLOBS: FormatLevel = FormatLevel(4);
    /// The modules of applications, and their grants.
    pub const APPS: FormatLevel = FormatLevel(4);
    /// Grains check the order of pipelined calls.
    pub const PIPELINING: FormatLevel = FormatLevel(4);
    /// Replicas refuse a first commit that would pre-empt a holder.
    pub const SPECULATION: FormatLevel = FormatLevel(4);
    /// The highest level that this release supports. Standalone hosts and new clusters are at this level.
    pub const NEWEST: FormatLevel = FormatLevel::SESSIONS;

    /// Whether a host that supports up to `supported` may run in a cluster at this level.
    pub fn admits(self, supported: FormatLevel) -> bool {
        supported >= self
    }

    /// Refuses `what` with `code` below [`FormatLevel::EFFECTS`].
    pub fn require_effects(self, code: Code, what: &str) -> Result<(), CallFailure> {
        self.require(FormatLevel::EFFECTS, code, what)
    }

    /// Refuses `what` with `code` below the level `needed`.
    pub fn require(self, needed: FormatLevel, code: Code, what: &str) -> Result<(), CallFailure> {
        if self >= needed {
            return Ok(());
        }
        let detail = format!(
            "{what} needs format level {needed}, but the cluster is at level {self}: upgrade every host, then check \
             `granary status`"
        );
        Err(CallFailure::before(code, detail))
    }
}

impl fmt::Display for FormatLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Returns the member that proposes raises. It needs no fail-over, because no raise is possible without it.
pub fn coordinator(members: &BTreeSet<HostId>) -> Option<HostId> {
    members.first().copied()
}

/// Returns the level to propose, if it is above `current`. `hosts` are all members of the configuration, reachable or
/// not, and the hosts that are joining; `supported` has their responses in this round.
pub fn next(
    current: FormatLevel,
    hosts: &BTreeSet<HostId>,
    supported: &BTreeMap<HostId, FormatLevel>,
) -> Option<FormatLevel> {
    // A missing response is `None`, which sorts below every level.
    let lowest = hosts.iter().map(|host| supported.get(host).copied()).min()??;
    (lowest > current).then_some(lowest)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Host `n` of `members` responds with `responses[n]`, and 0 stands for no response.
    fn proposal(current: u8, members: u8, responses: &[u8]) -> Option<u8> {
        let hosts = (0..members).map(|n| HostId([n; 16])).collect();
        let responded = (0..).zip(responses).filter(|(_, level)| **level > 0);
        let supported = responded.map(|(n, level)| (HostId([n; 16]), FormatLevel(*level)));
        next(FormatLevel(current), &hosts, &supported.collect()).map(|level| level.0)
    }

    #[test]
    fn the_level_rises_to_what_every_member_supports() {
        assert_eq!(proposal(1, 3, &[2, 2, 2]), Some(2));
        assert_eq!(proposal(1, 3, &[4, 3, 4]), Some(3));
        assert_eq!(proposal(1, 1, &[2]), Some(2));
    }

    #[test]
    fn one_older_or_absent_member_holds_the_level() {
        assert_eq!(proposal(1, 3, &[2, 1, 2]), None);
        assert_eq!(proposal(1, 3, &[2, 2, 0]), None);
        assert_eq!(proposal(1, 0, &[2]), None, "there is no configuration yet");
    }

    #[test]
    fn a_removed_host_does_not_hold_the_level() {
        assert_eq!(proposal(1, 2, &[2, 2, 1]), Some(2));
    }

    #[test]
    fn the_level_never_falls() {
        assert_eq!(proposal(2, 2, &[2, 2]), None);
        assert_eq!(proposal(3, 2, &[3, 2]), None);
    }

    #[test]
    fn a_level_admits_only_hosts_that_support_it() {
        assert!(FormatLevel::FIRST.admits(FormatLevel::FIRST));
        assert!(FormatLevel::FIRST.admits(FormatLevel::NEWEST));
        assert!(!FormatLevel::EFFECTS.admits(FormatLevel::FIRST));
    }
}

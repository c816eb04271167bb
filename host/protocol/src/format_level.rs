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

use granary_core::id::HostId;
use serde::{Deserialize, Serialize};

/// What an operator has to do about hosts below [`FormatLevel::BASELINE`].
pub const FULL_STOP_UPGRADE: &str = "take a backup, stop all hosts, replace the binary on each, then start them";

/// A set of formats. Each level includes the lower ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FormatLevel(pub u8);

impl FormatLevel {
    /// The level of release 0.6.0, and the lowest at which a host runs. Earlier releases share no protocol with it, so a
    /// host that finds a lower level stored raises it without asking its peers.
    pub const BASELINE: FormatLevel = FormatLevel(5);
    /// The highest level that this release supports. Standalone hosts and new clusters are at this level.
    pub const NEWEST: FormatLevel = FormatLevel::BASELINE;

    /// Whether a host that supports up to `supported` may run in a cluster at this level.
    pub fn admits(self, supported: FormatLevel) -> bool {
        supported >= self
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
        assert!(FormatLevel(5).admits(FormatLevel(5)));
        assert!(FormatLevel(5).admits(FormatLevel(6)));
        assert!(!FormatLevel(6).admits(FormatLevel(5)));
    }
}

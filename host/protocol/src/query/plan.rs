//! Chooses how a query reads a grain, from what the hosts have listed since the query began.
//!
//! A call gives the right value by definition, but activates its grain. Two cheaper ways give the same value:
//!
//! - An activation is read in place, once a quorum has confirmed its ballot (**invariant 9**).
//! - A replica is read if its last commit is the newest that any host has listed, and a read quorum stores that
//!   commit. Every commit that was acknowledged before the query is on one of those hosts, and so is part of it.
//!
//! **Not here:** the checks of the reading host, which may still defer a grain to a call.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use granary_core::id::{Ballot, HostId, Seq};
use serde::{Deserialize, Serialize};

use crate::configuration::config::SlotReplicas;
use crate::replication::messages::CommitHash;

/// A grain's last commit. The later one is the greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Head {
    /// The activation that made or continued the commit.
    pub ballot: Ballot,
    /// The commit's number.
    pub seq: Seq,
    /// Names the state after the commit.
    pub hash: CommitHash,
}

/// What a host has of a grain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Presence {
    /// Whether the grain is in memory there.
    pub is_resident: bool,
    /// The last commit that the host knows of, if it reports one.
    pub head: Option<Head>,
    /// Whether the host stores the state after that commit, and the state needs no upgrade.
    pub is_readable: bool,
}

/// How a host reads a grain of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Way {
    /// From its activation there.
    Resident,
    /// From its stored state, if that is still the one after this commit.
    Stored(CommitHash),
}

/// What the query knows about a grain's hosts.
pub(super) struct Sight<'a> {
    /// The grain's replicas; `None` on a standalone host.
    pub(super) slot: Option<&'a SlotReplicas>,
    /// The hosts that have listed the grain if they have it.
    pub(super) responding: &'a BTreeSet<HostId>,
    /// Whether a change may have been acknowledged that no list shows.
    pub(super) may_hide_changes: bool,
}

/// Returns a way to read the grain, and the hosts that can, the best one last. Without such hosts it must be called.
pub(super) fn choose(sight: &Sight<'_>, listed: &[(HostId, Presence)]) -> (Way, Vec<HostId>) {
    let hosts = |keep: &dyn Fn(&Presence) -> bool| -> Vec<HostId> {
        let kept = listed.iter().filter(|(_, presence)| keep(presence));
        kept.map(|(host, _)| *host).collect()
    };
    let residents = hosts(&|presence| presence.is_resident);
    let Some(newest) = listed.iter().filter_map(|(_, presence)| presence.head).max() else {
        return (Way::Resident, residents);
    };
    // Only stored states count: a host may remember the last commit of a grain that has been deleted since.
    let mut readers = hosts(&|has| has.is_readable && has.head.is_some_and(|head| head.hash == newest.hash));
    let is_covered = |hosts: &BTreeSet<HostId>| sight.slot.is_none_or(|slot| slot.is_covered_by(hosts));
    // Without a quorum a call would fail. The newest replica is better than nothing, and the query gives no share.
    if is_covered(sight.responding) {
        if !residents.is_empty() {
            return (Way::Resident, residents);
        }
        if sight.may_hide_changes || !is_covered(&readers.iter().copied().collect()) {
            readers.clear();
        }
    }
    // Slots have different primaries, so this shares the work.
    let place = |host: HostId| sight.slot.and_then(|slot| slot.replicas.position(host));
    readers.sort_by_key(|host| Reverse(place(*host).unwrap_or(usize::MAX)));
    (Way::Stored(newest.hash), readers)
}

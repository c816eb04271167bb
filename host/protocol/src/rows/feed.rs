//! Where a consumer of the change feed is, and when it has to scan all rows again.
//!
//! Commit numbers cannot order the feed: a losing commit has the winner's number, and a handover stores grains again.
//! So each host lists the keys whose record has changed there, and the consumer has a position in each list. A row
//! becomes the confirmed one only through a change on some replica, so a consumer that reads every list misses none.

use std::collections::{BTreeMap, BTreeSet};

use granary_core::id::{GrainKey, HostId};
use serde::{Deserialize, Serialize};

use super::rules::Rule;

/// A place in one list of changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// Random, and new when the list is made again, as after a restore. 0 if the host has not responded yet.
    pub list: u64,
    /// The changes up to this one have been read. What the two numbers mean is the list's own matter.
    pub after: (u64, u64),
}

/// The next part of one host's list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changed {
    /// The grains that may have changed.
    pub keys: Vec<GrainKey>,
    /// Where the next part begins.
    pub next: Position,
    /// The age of the oldest change after that, if there is one.
    pub unread_ms: Option<u64>,
    /// Set if the position is another list's, or deletions after it are no longer kept.
    pub is_lost: bool,
}

/// A consumer's place in the feed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// A position for every host that held records when the cursor was made.
    pub positions: BTreeMap<HostId, Position>,
    /// During a scan, the entry after which it continues; empty at its start. The positions are from before the scan.
    pub scan: Option<Vec<u8>>,
}

impl Cursor {
    /// The cursor of a scan that begins after these hosts have named the `ends` of their lists.
    pub fn scanning(holders: &BTreeSet<HostId>, ends: impl IntoIterator<Item = (HostId, Position)>) -> Cursor {
        let mut positions: BTreeMap<_, _> = holders.iter().map(|host| (*host, Position::default())).collect();
        positions.extend(ends);
        Cursor {
            positions,
            scan: Some(Vec::new()),
        }
    }

    /// Adds new holders, whose lists are read from the start. Returns false if a holder has left: it may have taken
    /// the only record of a deletion with it.
    pub fn follow(&mut self, holders: &BTreeSet<HostId>) -> bool {
        for host in holders {
            self.positions.entry(*host).or_default();
        }
        self.positions.len() == holders.len() || !Rule::Departure.holds()
    }

    /// Moves past these parts, and returns their keys. `None` if that takes a new scan.
    pub fn advance(&mut self, parts: impl IntoIterator<Item = (HostId, Changed)>) -> Option<BTreeSet<GrainKey>> {
        let mut keys = BTreeSet::new();
        for (host, part) in parts {
            if part.is_lost {
                return None;
            }
            self.positions.insert(host, part.next);
            keys.extend(part.keys);
        }
        Some(keys)
    }
}

//! Grains that could not be upgraded to their type's current revision, and why.
//!
//! The failures are in memory only: after a restart a grain's next call tries and reports again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use granary_core::api::Code;
use granary_core::id::{GrainId, GrainKey, GrainType, Revision};
use serde::{Deserialize, Serialize};

/// The most failures with reasons. Stops a revision that refuses all grains from filling the memory.
const REASONS: usize = 1000;
/// The most failures in one status.
const LISTED: usize = 100;
/// The most failures that are told apart, so that each counts once: 16 bytes each. Beyond that the count stands still.
const COUNTED: usize = 1 << 20;
/// The longest reason, in bytes: a guest may have written it.
const REASON_LIMIT: usize = 500;

/// How far the grains of a type are on the way to its current revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpgradeStatus {
    /// The grain type.
    pub kind: GrainType,
    /// The current revision.
    pub revision: Revision,
    /// The counts of all hosts.
    pub progress: UpgradeProgress,
}

/// The counts of a bulk upgrade, on one host or on all. This is also their wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpgradeProgress {
    /// Grains that the last bulk upgrade has to do with.
    pub total: u64,
    /// Grains of `total` that are on the current revision.
    pub moved: u64,
    /// Grains of `total` that could not be upgraded and stay where they were, serving.
    pub failed: u64,
    /// Grains of `total` that the bulk upgrade has not come to.
    pub left: u64,
    /// Whether a bulk upgrade is going on.
    pub running: bool,
    /// Grains that could not be upgraded, by a bulk upgrade or by a call, and have not been upgraded since.
    pub stuck: u64,
    /// The first hundred stuck grains.
    pub failures: Vec<UpgradeFailure>,
    /// How many grains tasks hold back, and the first hundred of them.
    pub held: (u64, Vec<UpgradeFailure>),
}

impl UpgradeProgress {
    /// Adds another host's counts.
    pub fn add(&mut self, other: UpgradeProgress) {
        let sum = |count: &mut u64, more: u64| *count = count.saturating_add(more);
        sum(&mut self.total, other.total);
        sum(&mut self.moved, other.moved);
        sum(&mut self.failed, other.failed);
        sum(&mut self.left, other.left);
        sum(&mut self.stuck, other.stuck);
        self.running |= other.running;
        let listed: BTreeSet<GrainKey> = self.failures.iter().map(|failure| failure.key.clone()).collect();
        for failure in other.failures {
            if listed.contains(&failure.key) {
                // One grain that has been on both hosts.
                self.stuck = self.stuck.saturating_sub(1);
            } else {
                self.failures.push(failure);
            }
        }
        self.failures.sort_by(|a, b| a.key.cmp(&b.key));
        self.failures.truncate(LISTED);
        let (count, listed) = &mut self.held;
        sum(count, other.held.0);
        listed.extend(other.held.1);
        listed.sort_by(|a, b| a.key.cmp(&b.key));
        listed.truncate(LISTED);
    }
}

/// A grain that could not be upgraded to its type's current revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpgradeFailure {
    /// The grain's key.
    pub key: GrainKey,
    /// The revision that the grain stays on.
    pub revision: Revision,
    /// The kind of failure.
    pub code: Code,
    /// The reason, for a person.
    pub reason: String,
}

/// The stuck grains of one type.
///
/// Grains are kept by the revision that they could not be upgraded to. No grain tries the same one again by itself.
/// When a rollback makes it current once more, its grains still aren't upgraded, unless they have tried another since.
pub struct FailedUpgrades {
    inner: Mutex<Inner>,
}

struct Inner {
    /// The current revision.
    current: Revision,
    by_target: BTreeMap<Revision, Refused>,
}

/// Grains that could not be upgraded to one revision.
#[derive(Default)]
struct Refused {
    ids: BTreeSet<GrainId>,
    reasons: BTreeMap<GrainId, UpgradeFailure>,
}

impl FailedUpgrades {
    /// An empty list for a type with this current revision.
    pub(super) fn new(current: Revision) -> FailedUpgrades {
        let by_target = BTreeMap::new();
        FailedUpgrades {
            inner: Mutex::new(Inner { current, by_target }),
        }
    }

    /// Notes a failed upgrade to `target`.
    pub(crate) fn note(&self, target: Revision, grain: GrainId, mut failure: UpgradeFailure) {
        failure
            .reason
            .truncate(failure.reason.floor_char_boundary(REASON_LIMIT));
        let mut inner = self.lock();
        inner.forget(grain);
        inner.make_room();
        let refused = inner.by_target.entry(target).or_default();
        if refused.ids.len() < COUNTED {
            refused.ids.insert(grain);
        }
        if refused.reasons.len() < REASONS {
            refused.reasons.insert(grain, failure);
        }
    }

    /// Forgets a grain that was upgraded or is gone.
    pub fn forget(&self, grain: GrainId) {
        self.lock().forget(grain);
    }

    /// Makes another revision current: grains may be upgraded again, but for those that have tried it.
    pub(super) fn turn_to(&self, current: Revision) {
        let mut inner = self.lock();
        inner.current = current;
        inner.by_target.retain(|_, refused| !refused.ids.is_empty());
    }

    pub(super) fn contains(&self, grain: GrainId) -> bool {
        self.lock()
            .refused()
            .is_some_and(|refused| refused.ids.contains(&grain))
    }

    pub fn find(&self, grain: GrainId) -> Option<UpgradeFailure> {
        self.lock().refused()?.reasons.get(&grain).cloned()
    }

    pub fn count(&self) -> u64 {
        self.lock().refused().map_or(0, |refused| refused.ids.len() as u64)
    }

    /// The first hundred grains, by key.
    pub fn listed(&self) -> Vec<UpgradeFailure> {
        let inner = self.lock();
        let reasons = inner.refused().into_iter().flat_map(|refused| refused.reasons.values());
        let mut listed: Vec<_> = reasons.cloned().collect();
        listed.sort_by(|a, b| a.key.as_str().cmp(b.key.as_str()));
        listed.truncate(LISTED);
        listed
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Inner> {
        self.inner.lock().expect("no panic under this lock")
    }
}

impl Inner {
    /// Grains that could not be upgraded to the current revision.
    fn refused(&self) -> Option<&Refused> {
        self.by_target.get(&self.current)
    }

    fn forget(&mut self, grain: GrainId) {
        for refused in self.by_target.values_mut() {
            refused.ids.remove(&grain);
            refused.reasons.remove(&grain);
        }
    }

    /// Makes room if need be: drops the failures that no status shows now.
    fn make_room(&mut self) {
        let refused = self.by_target.values();
        let (ids, reasons) = refused.fold((0, 0), |(ids, reasons), refused| {
            (ids + refused.ids.len(), reasons + refused.reasons.len())
        });
        if ids >= COUNTED || reasons >= REASONS {
            let current = self.current;
            self.by_target.retain(|target, _| *target == current);
        }
    }
}

#[cfg(test)]
mod tests {
    use granary_core::id::GrainName;

    use super::*;

    fn failure(key: &str) -> (GrainId, UpgradeFailure) {
        let key = GrainKey::new(key).unwrap();
        let name = GrainName::new(GrainType::new("a").unwrap(), key.clone());
        let failure = UpgradeFailure {
            key,
            revision: Revision(1),
            code: Code::Trap,
            reason: "why".to_owned(),
        };
        (name.id(), failure)
    }

    fn note(stuck: &FailedUpgrades, target: u32, key: &str) -> GrainId {
        let (id, failure) = failure(key);
        stuck.note(Revision(target), id, failure);
        id
    }

    #[test]
    fn a_grain_is_stuck_as_long_as_the_revision_that_it_tried_last_is_current() {
        let stuck = FailedUpgrades::new(Revision(2));
        let (a, b) = (note(&stuck, 2, "a"), note(&stuck, 2, "b"));
        stuck.turn_to(Revision(3));
        assert_eq!((stuck.count(), stuck.find(a)), (0, None), "they may be upgraded");
        // Another grain tries that, too.
        note(&stuck, 3, "b");
        assert_eq!(stuck.count(), 1);
        stuck.turn_to(Revision(2));
        assert_eq!(stuck.count(), 1, "the other one tries again");
        assert_eq!((stuck.find(a), stuck.find(b)), (Some(failure("a").1), None));
        stuck.forget(a);
        assert_eq!((stuck.count(), stuck.listed()), (0, Vec::new()));
    }

    #[test]
    fn what_no_status_shows_makes_room_for_what_one_does() {
        let stuck = FailedUpgrades::new(Revision(2));
        for grain in 0..REASONS {
            note(&stuck, 2, &format!("old-{grain}"));
        }
        stuck.turn_to(Revision(3));
        let id = note(&stuck, 3, "new");
        assert_eq!(stuck.find(id), Some(failure("new").1));
        for grain in 0..REASONS {
            note(&stuck, 3, &format!("{grain:04}"));
        }
        assert_eq!((stuck.count(), stuck.listed().len()), (REASONS as u64 + 1, LISTED));
    }
}

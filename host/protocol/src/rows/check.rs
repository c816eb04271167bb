//! Decides when a unique index is known to have no duplicates.
//!
//! Turns claim the values of an index only once their host knows it. So a new index needs a *check*, after which no
//! value can enter it without a claim:
//!
//! 1. **Drain.** All members report the same version of the table of revisions, which has the index, and wait until their
//!    earlier turns are durable. The next step then fails none of their calls.
//! 2. **Begin.** All replicas, or the shared store, raise a *fence* at that version: they refuse a new row whose
//!    [`table_version`](granary_core::system::Row::table_version) is lower. That stops delayed commits, and hosts that
//!    have been removed. Later replicas need no fence, because a host that learns of them stops its own old rows
//!    (`cluster/protocols/absence.rs`). From here on an upgrade claims its values too.
//! 3. **Seal.** A row that only a minority has accepted could still win. So all replicas list their entries, and each
//!    grain with a [disputed](super::page::Page::disputed) one makes a commit. Before that, so does each grain with an
//!    [intent](super::layout::IndexId::INTENTS) that changes its row, which it can only once that is settled. The fence
//!    stops the commit of an intent, but never the one that applies it.
//! 4. **Scan** the index for duplicates. A claim may have passed before another grain took the value without one, so the
//!    scan waits for the turn of each grain that wants a taken value. Then tell the hosts if the check has passed.
//!
//! A deploy may drop the index and another one bring it back, while a host that has missed both still has the old result.
//! So checks have numbers, and a result holds only until a higher check begins. Before a deploy adds an index, a quorum
//! [voids](CheckUpdate::Void) its earlier results. A host also *marks* an index that it has been without, and one that a
//! value enters without a claim. Hosts [share](Checks::to_share) all this, so that it outlasts them.

use serde::{Deserialize, Serialize};

use super::rules::Rule;

/// The bits of a check's number below the version of the table of revisions.
const ATTEMPT_BITS: u32 = 20;

/// What one host knows about the checks of a unique index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckState {
    /// The highest check that has begun; 0 before the first.
    pub begun: u64,
    /// The highest one that has found no duplicates.
    pub passed: u64,
    /// Checks with a lower number are [void](CheckUpdate::Void).
    pub first: u64,
    /// Whether the index may have unclaimed values that only a higher check than `begun` is sure to see.
    pub is_marked: bool,
}

/// A change of a [`CheckState`]. It may be repeated, or come late.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckUpdate {
    /// A check is about to read the index. Several hosts may run one with the same number.
    Begin {
        /// See [`Checks::next_number`].
        number: u64,
        /// The version that all members have reported.
        fence: u64,
    },
    /// A result, or what other hosts know.
    Learn(CheckState),
    /// The type lacks the index in this version of the table of revisions, so only a check of a later one counts.
    Void(u64),
}

impl CheckUpdate {
    /// The update after a check without duplicates.
    pub fn passed(number: u64) -> CheckUpdate {
        CheckUpdate::Learn(CheckState {
            begun: number,
            passed: number,
            ..CheckState::default()
        })
    }
}

impl CheckState {
    /// The state of an index that a host adds. If it `was_without` a unique one, its mark overrules a host that has missed
    /// that the index was dropped and added again.
    pub fn of_new_index(was_without: bool) -> CheckState {
        CheckState {
            is_marked: was_without && Rule::MarkReturned.holds(),
            ..CheckState::default()
        }
    }

    /// The state after an update.
    #[must_use]
    pub fn after(mut self, update: CheckUpdate) -> CheckState {
        match update {
            CheckUpdate::Begin { number, .. } => {
                self.is_marked &= number <= self.begun;
                self.begun = self.begun.max(number);
            }
            CheckUpdate::Void(version) => self.first = self.first.max(first_number(version + 1)),
            CheckUpdate::Learn(other) => {
                self.take_highest(other);
                // Once a check has begun, its number carries the doubt. A late mark would only undo its result.
                self.is_marked |= other.is_marked && self.begun == 0;
            }
        }
        self
    }

    fn take_highest(&mut self, other: CheckState) {
        self.begun = self.begun.max(other.begun);
        self.passed = self.passed.max(other.passed);
        self.first = self.first.max(other.first);
    }
}

/// What several hosts know together. They must cover all slots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checks {
    highest: CheckState,
    /// The lowest number that would remove all marks.
    unmarks: u64,
}

impl Checks {
    /// Combines the hosts' states.
    pub fn of(states: impl IntoIterator<Item = CheckState>) -> Checks {
        let mut all = Checks::default();
        for highest in states {
            let unmarks = highest.begun + u64::from(highest.is_marked);
            all.add(Checks { highest, unmarks });
        }
        all
    }

    /// Adds further hosts, or later answers.
    pub fn add(&mut self, other: Checks) {
        self.highest.take_highest(other.highest);
        self.highest.is_marked |= other.highest.is_marked;
        self.unmarks = self.unmarks.max(other.unmarks);
    }

    /// Whether any check has begun.
    pub fn has_begun(&self) -> bool {
        self.highest.begun > 0
    }

    /// The highest check that has passed.
    pub fn passed(&self) -> u64 {
        self.highest.passed
    }

    /// Whether the index has no duplicates, and can get none.
    pub fn hold(&self) -> bool {
        let is_last = self.has_begun() && self.passed() == self.highest.begun;
        is_last && self.passed() >= self.highest.first && !self.highest.is_marked
    }

    /// The lowest check that has to pass, unless the last one holds.
    pub fn needed(&self) -> u64 {
        self.unmarks.max(self.passed() + 1).max(self.highest.first)
    }

    /// The number for a check under this version of the table of revisions. Without a mark it is that of a check which may
    /// be running elsewhere, so that neither overtakes the other.
    pub fn next_number(&self, version: u64) -> u64 {
        match self.highest.is_marked || !self.has_begun() {
            true => self.needed().max(first_number(version)),
            false => self.needed(),
        }
    }

    /// What a host with this version tells all others. Its `own` state must be read after theirs: a mark is then news to
    /// every check that they have seen pass.
    pub fn to_share(mut self, own: CheckState, version: u64) -> CheckUpdate {
        self.add(Checks::of([own]));
        if own.is_marked && self.has_begun() && Rule::SharedMarks.holds() {
            self.highest.begun = self.highest.begun.max(self.passed() + 1).max(first_number(version));
        }
        CheckUpdate::Learn(self.highest)
    }
}

/// The lowest number of a check under this version of the table of revisions. Hosts forget the numbers of a dropped index,
/// so each version has higher ones than all before it.
pub fn first_number(version: u64) -> u64 {
    match Rule::VersionedChecks.holds() {
        true => version << ATTEMPT_BITS,
        false => 0,
    }
}

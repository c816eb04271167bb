//! What is known about the duplicates of a unique index.
//!
//! **Not here:** looking for them (`checks`).

use std::collections::BTreeSet;
use std::sync::Arc;

use granary_core::id::HostId;
use granary_protocol::rows::page::PageRow;
use granary_storage::IndexState;

/// What some hosts say about the checks of a unique index.
#[derive(Clone, Debug, Default)]
pub(super) struct Checked {
    /// For each host, whether it knows of a check that has passed.
    passed: Vec<bool>,
    /// See [`IndexState::unclaimed`].
    pub(super) marks: BTreeSet<u64>,
}

impl Checked {
    pub(super) fn of<'a>(states: impl Iterator<Item = &'a IndexState> + Clone) -> Checked {
        Checked {
            passed: states.clone().map(|it| it.checked.is_some()).collect(),
            marks: states.flat_map(|it| it.unclaimed.iter().copied()).collect(),
        }
    }

    pub(super) fn add(&mut self, other: Checked) {
        self.passed.extend(other.passed);
        self.marks.extend(other.marks);
    }

    /// Whether any check has passed.
    pub(super) fn ever(&self) -> bool {
        self.passed.contains(&true)
    }

    pub(super) fn is_known_to_all(&self) -> bool {
        !self.passed.contains(&false)
    }

    /// Whether the result of a check is still true, provided that the hosts cover all slots.
    pub(super) fn holds(&self) -> bool {
        self.ever() && self.marks.is_empty()
    }
}

/// Why a unique index may have duplicates.
#[derive(Clone, Debug)]
pub(super) enum Doubt {
    Unchecked,
    /// This host may still let its grains take values without a claim.
    Awaits(HostId),
    /// A row for each value that several grains had at the last check.
    Duplicates(Arc<[PageRow]>),
}

//! Tells a workflow's receivers that they can drop its marks.
//!
//! Each workflow is a new sender. A grain that they all call would gain marks faster than its sweeps probe them, and each
//! probe would load a sleeping workflow. Other grains keep their marks, which saves them a ticket for every message.

use std::collections::{BTreeMap, VecDeque};

use granary_core::id::{GrainName, Lsn};

/// What a probe would find: the sender has durably removed its messages to `target` up to `number`. The driver passes it
/// on in a [`Forget`](granary_core::system::SystemWork::Forget). If it gets lost, a sweep drops the mark.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Release {
    /// The grain that has the mark.
    pub target: GrainName,
    /// The sender's generation.
    pub generation: u64,
    /// The mark's number.
    pub number: u64,
}

/// The marks that are about to be released, each with its target and number.
#[derive(Debug, Default)]
pub(crate) struct Releases {
    pub(super) uncommitted: BTreeMap<GrainName, u64>,
    /// With the commit that must be durable first.
    pub(super) committed: VecDeque<(Lsn, GrainName, u64)>,
}

impl Releases {
    pub(crate) fn appended(&mut self, lsn: Lsn) {
        let marks = std::mem::take(&mut self.uncommitted).into_iter();
        self.committed
            .extend(marks.map(|(target, number)| (lsn, target, number)));
    }
}

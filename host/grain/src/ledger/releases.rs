//! Removes acknowledged messages from the outbox, and tells a workflow's receivers that they can drop its marks.
//!
//! Each workflow is a new sender. A grain that they all call would gain marks faster than its sweeps probe them, and each
//! probe would load a sleeping workflow. Other grains keep their marks, which saves them a ticket for every message.

use std::collections::{BTreeMap, VecDeque};

use granary_core::id::{GrainName, Lsn};
use granary_core::system::{Edit, Tasks};

use super::Ledger;
use crate::rules::Rule;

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
pub(super) struct Releases {
    uncommitted: BTreeMap<GrainName, u64>,
    /// With the commit that must be durable first.
    committed: VecDeque<(Lsn, GrainName, u64)>,
}

impl Releases {
    pub(super) fn appended(&mut self, lsn: Lsn) {
        let marks = std::mem::take(&mut self.uncommitted).into_iter();
        self.committed
            .extend(marks.map(|(target, number)| (lsn, target, number)));
    }
}

impl Ledger {
    pub(crate) fn remove_acknowledged(&mut self) {
        let numbers = self.lanes.take_acknowledged();
        let is_workflow = !numbers.is_empty() && self.tasks().and_then(Tasks::workflow).is_some();
        for number in numbers {
            let Some(message) = self.state.as_ref().and_then(|state| state.outbox.get(&number)) else {
                continue;
            };
            // Replies leave no mark. Other messages are acknowledged in order, so none before this one is left.
            if is_workflow && message.replies_to().is_none() {
                self.releases.uncommitted.insert(message.target.clone(), number);
            }
            self.edit(Edit::Outbox(number, None));
        }
    }

    pub(crate) fn next_release(&mut self, durable: Lsn) -> Option<Release> {
        let is_durable = |(lsn, ..): &mut (Lsn, _, _)| *lsn <= durable || !Rule::DurableRelease.holds();
        let (_, target, number) = self.releases.committed.pop_front_if(is_durable)?;
        Some(Release {
            target,
            generation: self.state.as_ref()?.header.generation,
            number,
        })
    }
}

//! Changes of a `volatile` grain's turns since its last commit.
//!
//! The changes rebuild the grain after a turn that failed, and become one commit when the grain leaves memory.

use granary_core::commit::Delta;
use granary_core::page::PatchMerge;

/// Deltas of turns, merged.
#[derive(Debug, Default)]
pub(super) struct UnsavedChanges {
    memory_len: u64,
    globals: Vec<u128>,
    merge: PatchMerge,
}

impl UnsavedChanges {
    /// Lays a turn's delta over the changes that are kept.
    pub(super) fn add(&mut self, delta: Delta) {
        self.merge.add(&delta.patches);
        (self.memory_len, self.globals) = (delta.memory_len, delta.globals);
    }

    /// All changes as one delta.
    pub(super) fn delta(&self) -> Delta {
        Delta {
            memory_len: self.memory_len,
            globals: self.globals.clone(),
            patches: self.merge.patches(),
        }
    }
}

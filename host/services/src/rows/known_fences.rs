//! The fences that a host has heard of since it started, even those of indexes that it lacks or has lost.

use std::collections::BTreeMap;

use granary_core::id::GrainType;
use granary_protocol::rows::check::CheckUpdate;

/// Each fence of each type, with whether it is in force.
#[derive(Clone, Debug, Default)]
pub(super) struct KnownFences(BTreeMap<GrainType, BTreeMap<u64, bool>>);

impl KnownFences {
    pub(super) fn note(&mut self, kind: &GrainType, update: CheckUpdate) {
        let fences = self.0.entry(kind.clone()).or_default();
        match update {
            CheckUpdate::Begin { fence, .. } => _ = fences.insert(fence, true),
            CheckUpdate::Learn(state) => _ = fences.entry(state.fence).or_insert(true),
        }
    }

    /// The highest fence of each type.
    pub(super) fn by_type(&self) -> BTreeMap<GrainType, u64> {
        let all = self.0.iter();
        all.map(|(kind, fences)| (kind.clone(), highest(fences, u64::MAX)))
            .collect()
    }

    /// Forgets the fences below one that the table of revisions has reached.
    pub(super) fn prune(&mut self, version: u64) {
        for fences in self.0.values_mut() {
            *fences = fences.split_off(&highest(fences, version));
        }
    }

    /// Lifts the fences that no row could pass: they were known `before` a quorum reported a lower version.
    pub(super) fn void_above(&mut self, version: u64, before: &KnownFences) {
        for (kind, fences) in &before.0 {
            let void = fences.range(version + 1..).map(|(fence, _)| (*fence, false));
            self.0.entry(kind.clone()).or_default().extend(void);
        }
    }
}

fn highest(fences: &BTreeMap<u64, bool>, upto: u64) -> u64 {
    let found = fences.range(..=upto).rfind(|(_, is_in_force)| **is_in_force);
    found.map_or(0, |(fence, _)| *fence)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fence_above_the_table_is_in_force_until_a_later_read_disproves_it() {
        let (kind, mut known) = (GrainType::new("t").unwrap(), KnownFences::default());
        known.note(&kind, CheckUpdate::passed(1, 5));
        let before = known.clone();
        known.note(&kind, CheckUpdate::passed(2, 10));
        known.prune(8);
        known.void_above(8, &before);
        assert_eq!(known.by_type()[&kind], 10);

        known.void_above(8, &known.clone());
        known.prune(10);
        known.note(&kind, CheckUpdate::passed(2, 10));
        assert_eq!(known.by_type()[&kind], 5);
        for fence in [9, 10] {
            known.note(&kind, CheckUpdate::Begin { number: 1, fence });
            assert_eq!(known.by_type()[&kind], fence);
        }
    }
}

//! Maps that are indexed by slot. They are ordered like a `BTreeMap`, which keeps the simulator deterministic, but a lookup
//! misses the CPU cache far less often than one in a tree of all slots or grains.

use std::collections::BTreeMap;
use std::fmt;

use granary_core::id::GrainId;

use super::{SLOTS, Slot};

/// At most one value for each slot.
pub(crate) struct SlotMap<T>(Vec<Option<Box<T>>>);

impl<T> SlotMap<T> {
    pub(crate) fn get(&self, slot: Slot) -> Option<&T> {
        self.0[slot.index()].as_deref()
    }

    pub(crate) fn get_mut(&mut self, slot: Slot) -> Option<&mut T> {
        self.0[slot.index()].as_deref_mut()
    }

    pub(crate) fn get_or_insert_with(&mut self, slot: Slot, new: impl FnOnce() -> T) -> &mut T {
        self.0[slot.index()].get_or_insert_with(|| Box::new(new()))
    }

    pub(crate) fn remove(&mut self, slot: Slot) -> Option<T> {
        self.0[slot.index()].take().map(|value| *value)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Slot, &T)> {
        Slot::all().filter_map(|slot| Some((slot, self.get(slot)?)))
    }
}

impl<T> Default for SlotMap<T> {
    fn default() -> SlotMap<T> {
        SlotMap((0..SLOTS).map(|_| None).collect())
    }
}

impl<T: fmt::Debug> fmt::Debug for SlotMap<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

/// At most one value for each grain, ordered by slot and then by ID.
pub(crate) struct GrainMap<T>(Vec<BTreeMap<GrainId, T>>);

impl<T> GrainMap<T> {
    pub(crate) fn get(&self, grain: GrainId) -> Option<&T> {
        self.slot(Slot::of(grain)).get(&grain)
    }

    pub(crate) fn get_mut(&mut self, grain: GrainId) -> Option<&mut T> {
        self.0[Slot::of(grain).index()].get_mut(&grain)
    }

    pub(crate) fn insert(&mut self, grain: GrainId, value: T) {
        self.0[Slot::of(grain).index()].insert(grain, value);
    }

    pub(crate) fn remove(&mut self, grain: GrainId) -> Option<T> {
        let grains = &mut self.0[Slot::of(grain).index()];
        let value = grains.remove(&grain);
        if grains.is_empty() {
            // An emptied tree keeps its root node.
            *grains = BTreeMap::new();
        }
        value
    }

    pub(crate) fn slot(&self, slot: Slot) -> &BTreeMap<GrainId, T> {
        &self.0[slot.index()]
    }

    pub(crate) fn slot_mut(&mut self, slot: Slot) -> impl Iterator<Item = (&GrainId, &mut T)> {
        self.0[slot.index()].iter_mut()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&GrainId, &T)> {
        self.0.iter().flatten()
    }
}

impl<T> Default for GrainMap<T> {
    fn default() -> GrainMap<T> {
        GrainMap((0..SLOTS).map(|_| BTreeMap::new()).collect())
    }
}

impl<T: fmt::Debug> fmt::Debug for GrainMap<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use granary_core::rng::Rng;

    use super::*;

    #[test]
    fn grains_are_kept_like_in_a_tree_by_slot_and_id() {
        let (mut rng, mut map, mut model) = (Rng::new(1), GrainMap::default(), BTreeMap::new());
        for step in 0..2_000 {
            let mut grain = GrainId([0; 16]);
            (grain.0[0], grain.0[15]) = (rng.below(20) as u8, rng.below(5) as u8);
            let key = (Slot::of(grain), grain);
            assert_eq!(map.get(grain), model.get(&key));
            if rng.below(2) == 0 {
                assert_eq!(map.remove(grain), model.remove(&key));
            } else {
                map.insert(grain, step);
                model.insert(key, step);
            }
        }
        assert!(map.iter().eq(model.iter().map(|((_, grain), step)| (grain, step))));
    }
}

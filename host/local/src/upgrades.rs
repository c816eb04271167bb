//! Upgrades grains before their next turn would, and replaces their states.

use std::collections::BTreeMap;
use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainKey, GrainName, GrainType};
use granary_core::message::{MemoryWork, Work};
use granary_core::system::Tasks;
use granary_grain::activation::Activation;

use crate::local::Local;
use crate::world::Slot;

impl Local {
    /// Upgrades all grains of a type, and returns why some stay on their revision.
    pub fn upgrade_all(&self, kind: &GrainType) -> BTreeMap<GrainKey, CallFailure> {
        let failure = |grain: GrainName| self.upgrade(&grain).err().map(|failure| (grain.key, failure));
        self.grains(kind).into_iter().filter_map(failure).collect()
    }

    /// Upgrades the grains that no task holds back any more, and returns the result for each.
    pub fn upgrade_released(&self) -> Vec<(GrainName, Result<(), CallFailure>)> {
        let is_pinned = |slot: &Slot| {
            let effects = slot.stored.system.effects.as_ref();
            effects.is_some_and(|it| it.tasks().is_some_and(Tasks::is_pinned))
        };
        let released = {
            let mut world = self.shared.lock();
            let mut held_back = std::mem::take(&mut world.held_back);
            held_back.retain(|grain| world.slot(grain).is_held_back());
            let released = Vec::from_iter(held_back.extract_if(.., |grain| !is_pinned(world.slot(grain))));
            world.held_back = held_back;
            released
        };
        let upgrade = |grain| {
            let result = self.upgrade(&grain);
            (grain, result)
        };
        released.into_iter().map(upgrade).collect()
    }

    /// Gives a grain the current revision, and a state that was saved in this `version`. That kills its tasks.
    pub fn replace(&self, grain: &GrainName, version: u32, state: &[u8]) -> Result<(), CallFailure> {
        let work = MemoryWork::Replace {
            image: [&version.to_le_bytes(), state].concat().into(),
            overwrites: true,
        };
        self.request(grain, Work::Memory(Arc::new(work))).map(drop)
    }

    /// Fails with the cause itself, which a caller on a host does not get.
    fn upgrade(&self, grain: &GrainName) -> Result<(), CallFailure> {
        self.request(grain, Work::Upgrade).map(drop).map_err(|told| {
            let mut world = self.shared.lock();
            let cause = world.slot(grain).activation.as_ref().and_then(Activation::refusal);
            cause
                .filter(|_| told.code == Code::UpgradeFailed)
                .cloned()
                .unwrap_or(told)
        })
    }
}

//! Follows unique values through the dry run of a restore, which changes no index.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use granary_core::api::CallFailure;
use granary_core::id::{GrainKey, GrainName};
use granary_core::system::UniqueValue;
use granary_runtime::activation::GrainImage;

use super::HistoryService;

/// What the dry run of one page would have done to unique values so far.
#[derive(Debug, Default)]
pub(super) struct Rehearsal {
    /// These grains no longer have the values that lookups find.
    restored: BTreeSet<GrainKey>,
    taken: BTreeMap<UniqueValue, GrainKey>,
}

impl HistoryService {
    /// Fails as replacing the grain's state would, or without an image as deleting it would.
    pub(super) async fn try_restore(
        &self,
        grain: &GrainName,
        image: Option<GrainImage>,
        rehearsal: &Mutex<Rehearsal>,
    ) -> Result<(), CallFailure> {
        let lock = || rehearsal.lock().expect("no panic under this lock");
        let Some(image) = image else {
            lock().restored.insert(grain.key.clone());
            return Ok(());
        };
        let image = self.upgrade_image(grain, image).await?;
        let (target, values) = (image.deployment.clone(), self.try_row(grain, image, true).await?);
        let (mut so_far, mut passed) = (lock(), Vec::new());
        for mut wanted in values.into_iter().flatten() {
            if wanted.holder.as_ref() != Some(&grain.key) {
                let present = wanted.holder.filter(|holder| !so_far.restored.contains(holder));
                wanted.holder = so_far.taken.get(&wanted.value).cloned().or(present);
            }
            if wanted.holder.as_ref().is_some_and(|holder| *holder != grain.key) {
                return Err(wanted.refusal(&target));
            }
            passed.push((wanted.value, grain.key.clone()));
        }
        so_far.taken.extend(passed);
        so_far.restored.insert(grain.key.clone());
        Ok(())
    }
}

//! Follows unique values through the dry run of a restore, which changes no index.
//!
//! Any host may get any page, so only the client knows what earlier pages have taken. If a page takes one of those values
//! for another grain, the client repeats it and names the first one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use granary_core::api::CallFailure;
use granary_core::id::{GrainKey, GrainName};
use granary_runtime::activation::GrainImage;

use super::HistoryService;

/// The digests of unique values, each with the grain that a dry run gives it to and that does not have it now.
pub type TakenValues = BTreeMap<String, GrainKey>;

/// What the dry run of one page would have done to unique values so far.
#[derive(Debug, Default)]
pub(super) struct Rehearsal {
    /// These grains no longer have the values that lookups find.
    restored: BTreeSet<GrainKey>,
    /// The values that they have both now and afterwards.
    kept: BTreeMap<String, GrainKey>,
    pub(super) taken: TakenValues,
}

impl Rehearsal {
    pub(super) fn after(taken: TakenValues) -> Rehearsal {
        Rehearsal {
            taken,
            ..Rehearsal::default()
        }
    }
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
        let (mut so_far, mut kept, mut taken) = (lock(), Vec::new(), Vec::new());
        for mut wanted in values.into_iter().flatten() {
            let digest = wanted.digest();
            if wanted.holder.as_ref() == Some(&grain.key) {
                kept.push((digest, grain.key.clone()));
                continue;
            }
            let present = wanted.holder.filter(|holder| !so_far.restored.contains(holder));
            let rehearsed = so_far.taken.get(&digest).or(so_far.kept.get(&digest));
            wanted.holder = rehearsed.cloned().or(present);
            if wanted.holder.as_ref().is_some_and(|holder| *holder != grain.key) {
                return Err(wanted.refusal(&target));
            }
            taken.push((digest, grain.key.clone()));
        }
        so_far.kept.extend(kept);
        so_far.taken.extend(taken);
        so_far.restored.insert(grain.key.clone());
        Ok(())
    }
}

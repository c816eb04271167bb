//! Copies a grain's memory, stores it again, or swaps its instance for one with another memory.
//!
//! **Not here:** when that may happen and when the reply leaves (the machine), running guest code on images
//! (`jobs::image`).

use std::collections::BTreeSet;
use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::commit::Delta;
use granary_core::image::Image;
use granary_core::message::{MemoryWork, Request, Work};
use granary_core::page::Patches;
use granary_core::system::{BlobSet, Row};
use granary_grain::activation::{Input, UpgradeEnd, Upgraded};

use super::Driver;
use crate::activation::grain::Grain;
use crate::activation::jobs::admission::admit;
use crate::activation::memory::reservation;
use crate::activation::resident_instance::ResidentInstance;

impl Driver {
    pub(super) async fn memory_work(self: &Arc<Self>, request: Box<Request>) {
        let Work::Memory(work) = &request.work else {
            unreachable!("other requests run as turns");
        };
        let (resident, exists, effects) = {
            let mut state = self.lock();
            (
                state.resident.take(),
                state.machine.exists(),
                state.machine.effects().cloned(),
            )
        };
        let blobs = effects.and_then(|effects| effects.blobs.clone());
        let mut old = resident.expect("a request runs on an instance that was loaded");
        let result = match &**work {
            MemoryWork::Snapshot if exists && !self.revisions().was_deleted(old.deployment.revision) => {
                let blobs = blobs.map(|it| Arc::new(BlobSet::of(&self.grain.name, Some(&it))));
                snapshot(&self.grain, &mut old, blobs).await
            }
            MemoryWork::Snapshot => Ok(Vec::new()),
            MemoryWork::Rewrite if exists && self.grain.parts.storage.damage().has(&self.grain.name) => {
                let room = reservation::of_bytes(&self.grain.parts.budget, old.memory_bytes()).await;
                match (room, self.grain.commits.has_room(&self.grain.parts)) {
                    (Ok(_room), Ok(())) => return self.rewrite(old),
                    (Err(failure), _) => Err(failure),
                    (_, Err(error)) => Err(CallFailure::before(Code::Overloaded, error.to_string())),
                }
            }
            MemoryWork::Rewrite => Ok(Vec::new()),
            MemoryWork::Replace { image, .. } => match instantiate(&self.grain, image).await {
                Ok((_, image)) if let Some(Err(failure)) = self.check_blobs(&image) => Err(failure),
                Ok((mut new, image)) => match self.new_row(&mut new, false).await {
                    Ok(row) => return self.swap(exists.then_some(old), new, (image, row)),
                    Err(failure) => Err(failure),
                },
                Err(failure) => Err(failure),
            },
        };
        let mut state = self.lock();
        state.put_back(old);
        self.step(state, Input::Upgraded(UpgradeEnd::Unchanged(result)));
    }

    fn check_blobs(&self, image: &Image) -> Option<Result<(), CallFailure>> {
        image.blobs.as_ref().map(|it| self.lock().machine.check_blobs(it))
    }

    /// Commits what reads have changed, so that the memory is exactly that of the last commit, and then stores it whole.
    fn rewrite(self: &Arc<Self>, mut resident: Box<ResidentInstance>) {
        let copied = resident.take_delta().and_then(|delta| Ok((delta, resident.image()?)));
        let mut state = self.lock();
        let end = match copied {
            Ok((delta, image)) => {
                let upgraded = Upgraded::to(&resident.deployment);
                state.put_back(resident);
                match &mut state.unsaved_changes {
                    Some(unsaved) => unsaved.add(delta),
                    None => state.changes = Some(delta),
                }
                state.rewrite = Some(Box::new(image));
                UpgradeEnd::Rewritten(upgraded)
            }
            Err(error) => UpgradeEnd::Postponed {
                failure: CallFailure::before(Code::Internal, format!("cannot copy the grain's memory: {error}")),
                has_instance: false,
            },
        };
        self.step(state, Input::Upgraded(end));
    }

    /// Commits `image`, which is the memory of `new`. `old` is `None` if the grain has no state.
    fn swap(
        self: &Arc<Self>,
        old: Option<Box<ResidentInstance>>,
        new: Box<ResidentInstance>,
        (image, row): (Image, Option<Row>),
    ) {
        let target = new.deployment.clone();
        let switches_module = old.as_ref().is_some_and(|old| old.deployment.module != target.module);
        let mut changed = BTreeSet::new();
        if let Some(old) = &old {
            self.note("the state was replaced by an import, a restore or a fork".to_owned());
            if !switches_module {
                changed.extend(old.changed_pages());
                // Storage may still have other content in pages that a volatile grain has changed back.
                let unsaved = self.lock().unsaved();
                changed.extend(
                    unsaved
                        .iter()
                        .flat_map(|(_, delta)| delta.patches.iter().map(|patch| patch.index)),
                );
            }
        }
        drop(old);
        let blobs = image.blobs.clone();
        let delta = image.replacing(changed, |index| target.code().base().page(index));
        let upgraded = Upgraded::to(&target);
        let mut state = self.lock();
        state.memory_bytes = new.memory_bytes();
        state.adopt(&self.grain, new, target);
        state.machine.stage_row(row);
        blobs.iter().for_each(|blobs| state.machine.stage_blobs(blobs));
        state.unsaved_changes = None;
        state.changes = Some(if switches_module {
            // The first commit takes the unsaved changes, and the second one this empty delta.
            let empty = Delta {
                memory_len: delta.memory_len,
                globals: delta.globals.clone(),
                patches: Patches::new(),
            };
            state.unsaved_changes.get_or_insert_default().add(delta);
            empty
        } else {
            delta
        });
        let end = UpgradeEnd::Replaced {
            upgraded,
            switches_module,
        };
        self.step(state, Input::Upgraded(end));
    }
}

async fn snapshot(
    grain: &Grain,
    resident: &mut ResidentInstance,
    blobs: Option<Arc<BlobSet>>,
) -> Result<Vec<u8>, CallFailure> {
    let _room = reservation::of_bytes(&grain.parts.budget, resident.memory_bytes()).await?;
    let memory = resident.image().map_err(|error| {
        tracing::error!(grain = %grain.name, %error, "cannot copy a grain's memory");
        CallFailure::before(Code::Internal, "cannot copy the grain's memory; see the host's log")
    })?;
    let image = Image {
        revision: resident.deployment.revision,
        module: resident.deployment.module,
        memory,
        blobs,
    };
    let mut encoded = Vec::new();
    image.encode(&mut encoded);
    Ok(encoded)
}

/// Makes an instance of the current revision from an encoded image, if its commit will be accepted.
async fn instantiate(grain: &Grain, encoded: &[u8]) -> Result<(Box<ResidentInstance>, Image), CallFailure> {
    // The decoded image, the instance and the commit.
    let _room = reservation::of_bytes(&grain.parts.budget, 3 * encoded.len() as u64).await?;
    let invalid = |error| CallFailure::before(Code::Internal, format!("invalid memory image: {error}"));
    let image = Image::decode(encoded).map_err(invalid)?;
    let target = grain.revisions.deployed()?;
    if target.module != image.module {
        let detail = "the type's current revision is changing: retry the request";
        return Err(CallFailure::before(Code::Overloaded, detail));
    }
    admit(grain, true)?;
    let new = ResidentInstance::start(&grain.parts, &grain.name, target, std::slice::from_ref(&image.memory))?;
    Ok((Box::new(new), image))
}

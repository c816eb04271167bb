//! Makes an image of the current module from a serialized state or from an image of another module, by the steps of an
//! upgrade. No grain is touched.

use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainName;
use granary_wasm::TurnHost;

use super::floats::Floats;
use super::trial::{Silent, dropped_fields};
use super::{REQUEST, UpgradeOutcome, convert_in_time, failed, guest_host, older_sdks, refused};
use crate::activation::Parts;
use crate::activation::jobs::image::{CPU_TURNS, GrainImage, SavedState};
use crate::activation::memory::reservation;
use crate::activation::resident_instance::ResidentInstance;
use crate::modules::Deployment;

/// Loads a state into `target`, with its migration and its check. Refuses a state whose data would be dropped in part.
pub async fn load_image(
    parts: &Parts,
    grain: &GrainName,
    target: &Arc<Deployment>,
    state: SavedState,
) -> Result<GrainImage, CallFailure> {
    let _one_of_few = parts.upgrades.acquire().await;
    let _room = reservation::of_bytes(&parts.budget, state.bytes.len() as u64).await?;
    let mut new = Box::new(ResidentInstance::start(parts, grain, target.clone(), &[])?);
    new.instance.extend_cpu_limit(CPU_TURNS);
    image_of(load(parts, grain, new, state).await)
}

/// Upgrades an image to `target`, unless it is of that module already.
pub async fn upgrade_image(
    parts: &Parts,
    grain: &GrainName,
    target: &Arc<Deployment>,
    image: GrainImage,
) -> Result<GrainImage, CallFailure> {
    if image.deployment.module == target.module {
        return Ok(image);
    }
    let room = reservation::of_bytes(&parts.budget, image.memory.memory_len).await?;
    let old = Box::new(ResidentInstance::start(
        parts,
        grain,
        image.deployment.clone(),
        image.parts(),
    )?);
    drop((image, room));
    let outcome = convert_in_time(parts, grain, &|| guest_host(parts, grain), target, old).await;
    image_of(match outcome {
        UpgradeOutcome::Failed(failure) => {
            let detail = format!(
                "the state cannot be upgraded to the current revision: {}",
                failure.detail
            );
            UpgradeOutcome::Failed(CallFailure::before(Code::UpgradeFailed, detail))
        }
        outcome => outcome,
    })
}

async fn load(parts: &Parts, grain: &GrainName, mut new: Box<ResidentInstance>, state: SavedState) -> UpgradeOutcome {
    // What a guest logs here speaks of an upgrade, and the state may never be committed.
    let host: Arc<dyn TurnHost> = Arc::new(Silent(guest_host(parts, grain)));
    let (key, request, revision) = (grain.key.as_str(), REQUEST.to_string(), new.deployment.revision.0);
    let may_round = !new.deployment.code().saves_exactly() && Floats::bytes_for(&state.bytes) > 0;
    let floats = may_round.then(|| Floats::of(&state.bytes));
    let is_own_version = state.version == new.deployment.contract.description.version;
    match new
        .instance
        .load(host.clone(), key, &request, state.version, state.bytes)
        .await
    {
        Ok(Ok(())) => {}
        Ok(Err(fault)) => {
            return match mismatch(&fault.message).filter(|_| is_own_version) {
                Some(cause) => {
                    let detail = format!(
                        "the state does not fit `{}`: {cause}; correct it in the input",
                        grain.kind
                    );
                    UpgradeOutcome::Failed(CallFailure::before(Code::GuestError, detail))
                }
                None => refused(("load", revision), &fault),
            };
        }
        Err(failure) => return failed(("load", revision), &failure),
    }
    match new.instance.check(host.clone(), key, &request).await {
        Ok(Ok(())) => {}
        Ok(Err(fault)) => return refused(("check", revision), &fault),
        Err(failure) => return failed(("check", revision), &failure),
    }
    // Taken first: the instance is of no use if one of the checks below traps.
    let delta = match new.take_delta() {
        Ok(delta) => delta,
        Err(error) => {
            let detail = format!("cannot capture the loaded state: {error}");
            return UpgradeOutcome::Failed(CallFailure::before(Code::Internal, detail));
        }
    };
    if let Some(outcome) = older_sdks::verify(&mut new, host.clone(), floats).await {
        return outcome;
    }
    match dropped_fields(&mut new, host, grain).await {
        Some((_, undeclared)) if !undeclared.is_empty() => {
            let detail = format!(
                "revision {revision} would drop the data in `{}`: correct or remove the field",
                undeclared.join("`, `")
            );
            UpgradeOutcome::Failed(CallFailure::before(Code::BadArguments, detail))
        }
        _ => UpgradeOutcome::Done(new, delta),
    }
}

/// Why the Rust SDK could not deserialize a state, without its advice. The SDK cannot tell an import from an upgrade, so
/// it advises changing the code.
fn mismatch(message: &str) -> Option<&str> {
    let (_, rest) = message.split_once(" cannot load a state of version ")?;
    let (_, rest) = rest.split_once(": ")?;
    Some(rest.rsplit_once("; the state type has changed")?.0)
}

fn image_of(outcome: UpgradeOutcome) -> Result<GrainImage, CallFailure> {
    match outcome {
        UpgradeOutcome::Done(new, memory) => Ok(GrainImage {
            deployment: new.deployment.clone(),
            memory,
        }),
        UpgradeOutcome::Failed(failure) | UpgradeOutcome::Postponed(failure, _) => Err(failure),
        UpgradeOutcome::Unwritten(_) => unreachable!("loading a state always writes memory"),
    }
}

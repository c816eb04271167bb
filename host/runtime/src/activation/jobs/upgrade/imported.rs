//! Makes an image of the current module from a serialized state or from an image of another module, by the steps of an
//! upgrade. No grain is touched.

use std::sync::Arc;

use granary_base::boxed;
use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainName;

use super::floats::Floats;
use super::limits::copy_cpu;
use super::loading::{Loader, StepError};
use super::{convert_in_time, earlier};
use crate::activation::Parts;
use crate::activation::jobs::image::{GrainImage, SavedState};
use crate::activation::memory::reservation;
use crate::activation::resident_instance::ResidentInstance;
use crate::modules::Deployment;

/// Loads a state into `target`, with its migration and its check. Refuses a state whose data would be dropped in part.
#[boxed]
pub async fn load_image(
    parts: &Parts,
    grain: &GrainName,
    target: &Arc<Deployment>,
    state: SavedState,
) -> Result<GrainImage, CallFailure> {
    // A script that commits failed deliveries saves this after a failed `activate`. Elsewhere it is a mistake, which would reset the grain.
    if state.bytes == b"null" && !target.contract.rules().commits_failed_deliveries() && !target.code().saves_exactly()
    {
        let detail = "the state is null: correct it in the input, or remove its line";
        return Err(CallFailure::before(Code::BadArguments, detail));
    }
    let _one_of_few = parts.upgrades.acquire().await;
    let _room = reservation::of_bytes(&parts.budget, state.bytes.len() as u64).await?;
    let is_own_version = state.version == target.contract.description.version;
    let loader = Loader {
        // The Rust SDK would speak of an upgrade. The oldest scripts report a mismatched type only in the log.
        is_silent: target.code().saves_exactly(),
        ..Loader::of_copy(parts, grain, &state.bytes)
    };
    load(loader, target, state).await.map_err(|error| {
        if let StepError::Refused(("load", _), fault) = &error
            && let Some(cause) = mismatch(&fault.message).filter(|_| is_own_version)
        {
            let detail = format!(
                "the state does not fit `{}`: {cause}; correct it in the input",
                grain.kind
            );
            return CallFailure::before(Code::GuestError, detail);
        }
        error.into_failure()
    })
}

/// Upgrades an image to `target`, unless it is of that module already.
#[boxed]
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
    let blobs = image.blobs.clone();
    drop((image, room));
    let loader = Loader {
        parts,
        grain,
        cpu: copy_cpu(parts, old.memory_bytes()),
        is_silent: false,
        is_import: false,
    };
    // Nothing is stripped: the image may come from another cluster, whose revision numbers mean nothing here.
    match convert_in_time(loader, None, target, old).await {
        Ok(converted) => Ok(GrainImage {
            deployment: target.clone(),
            memory: converted.delta,
            blobs,
        }),
        Err((failure, _)) if failure.code == Code::Overloaded => Err(failure),
        Err((failure, _)) => {
            let detail = format!(
                "the state cannot be upgraded to the current revision: {}",
                failure.detail
            );
            Err(CallFailure::before(Code::UpgradeFailed, detail))
        }
    }
}

async fn load(loader: Loader<'_>, target: &Arc<Deployment>, state: SavedState) -> Result<GrainImage, StepError> {
    let refusal = |code, detail: String| StepError::Host(CallFailure::before(code, detail));
    let may_round = !target.code().saves_exactly() && Floats::bytes_for(&state.bytes) > 0;
    let floats = may_round.then(|| Floats::of(&state.bytes));
    let mut loaded = loader.load(target, state.version, state.bytes.into()).await?;
    // Taken first, because the checks below grow the memory.
    let memory = loaded.resident.take_delta();
    let memory =
        memory.map_err(|error| refusal(Code::Internal, format!("cannot capture the loaded state: {error}")))?;
    earlier::verify(&mut loaded.resident, loader.host(), floats).await?;
    if let Some((_, undeclared)) = loader.drops(loaded).await?
        && !undeclared.is_empty()
    {
        let detail = format!(
            "revision {} would drop the data in `{}`: correct or remove the field",
            target.revision.0,
            undeclared.join("`, `")
        );
        return Err(refusal(Code::BadArguments, detail));
    }
    let deployment = target.clone();
    Ok(GrainImage {
        deployment,
        memory,
        blobs: None,
    })
}

/// Why the Rust SDK could not deserialize a state, without its advice. The SDK cannot tell an import from an upgrade, so
/// it advises changing the code.
fn mismatch(message: &str) -> Option<&str> {
    let (_, rest) = message.split_once(" cannot load a state of version ")?;
    let (_, rest) = rest.split_once(": ")?;
    Some(rest.rsplit_once("; the state type has changed")?.0)
}

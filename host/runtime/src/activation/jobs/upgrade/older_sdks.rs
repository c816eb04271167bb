//! Works around defects in modules compiled with earlier releases of the Rust SDK.

use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_wasm::{Fault, TurnFailure};

use super::floats::Floats;
use super::{Deployment, LogOnly, ResidentInstance, UpgradeOutcome, failed, refused};

/// How the SDK of release 8bdc53f reports that it cannot decode its own binary format. Compiled modules contain this text.
const UNDECODABLE: &str = "can't be read from what its type writes";

/// The field name that marks a `RawValue` in the binary format.
const RAW_VALUE: &[u8] = b"$serde_json::private::RawValue";

/// Saves the state for `target`, as JSON if it contains a `RawValue`: the SDK of release 8bdc53f can neither save nor
/// load one in the binary format. This loses nothing, because the SDK refuses to save JSON that would change the state.
pub(super) async fn save(
    old: &mut ResidentInstance,
    host: &Arc<LogOnly>,
    target: &Deployment,
) -> Result<Result<Vec<u8>, Fault>, TurnFailure> {
    let saved = old.instance.save(host.clone(), target.code()).await?;
    let prefers_json = match &saved {
        Ok(state) => state.starts_with(&[0xff]) && state.windows(RAW_VALUE.len()).any(|name| name == RAW_VALUE),
        Err(fault) => fault.message.contains(UNDECODABLE),
    };
    if prefers_json && let Ok(Ok(json)) = old.instance.save_readably(host.clone()).await {
        return Ok(Ok(json));
    }
    Ok(saved)
}

/// The host memory needed to verify the floats in `state`; zero if they need no verification.
///
/// Upgrades between two modules without `exact` are not verified: they have always been allowed to round.
pub(super) fn verification_bytes(from: &Deployment, target: &Deployment, state: &[u8]) -> u64 {
    if from.code().saves_exactly() && !target.code().saves_exactly() {
        // The floats before, the floats after, and their difference.
        3 * Floats::bytes_for(state)
    } else {
        0
    }
}

/// Returns the upgrade's outcome unless `new` loaded `floats` exactly.
pub(super) async fn verify(
    new: &mut ResidentInstance,
    host: Arc<LogOnly>,
    floats: Option<Floats>,
) -> Option<UpgradeOutcome> {
    let floats = floats?;
    let revision = new.deployment.revision.0;
    match new.instance.save_readably(host).await {
        Ok(Ok(state)) => floats.misread_in(Floats::of(&state)).then(|| {
            let detail = format!(
                "revision {revision} would change a float in the state because its JSON parser rounds incorrectly: \
                 rebuild it with the current SDK and deploy it"
            );
            UpgradeOutcome::Failed(CallFailure::before(Code::GuestError, detail))
        }),
        Ok(Err(fault)) => Some(refused(("save", revision), &fault)),
        Err(failure) => Some(failed(("save", revision), &failure)),
    }
}

//! Works around defects in modules compiled with the Rust SDKs of releases 2f1b95c and 8bdc53f.
//!
//! Stored grains that are still on such a module need this: only that module can save their memories for an upgrade.

use std::sync::Arc;
use std::time::{Duration, Instant};

use granary_core::api::{CallFailure, Code};
use granary_core::guest::{Answer, TurnFailure, TurnHost};
use granary_wasm::{FAILED_SAVE_CHECK, Instance};

use super::floats::Floats;
use super::loading::{StepError, ended};
use super::{Deployment, ResidentInstance};

/// How the SDK of release 8bdc53f reports that it cannot decode its own binary format. Compiled modules contain this text.
const UNDECODABLE: &str = "can't be read from what its type writes";

/// The field name that marks a `RawValue` in the binary format.
const RAW_VALUE: &[u8] = b"$serde_json::private::RawValue";

/// How often to repeat a save that failed the round-trip check of release 8bdc53f.
const SAVE_ATTEMPTS: usize = 32;
/// How long to keep repeating it.
const SAVE_ATTEMPTS_TIME: Duration = Duration::from_secs(1);

/// Whether the SDK of release 8bdc53f found that the state changes in a round trip.
pub(super) fn failed_save_check(saved: &Result<Answer, TurnFailure>) -> bool {
    matches!(saved, Ok(Err(fault)) if fault.message.contains(FAILED_SAVE_CHECK))
}

/// Saves the state for `target`.
///
/// The round-trip check of release 8bdc53f depends on the order of hash maps, which differs in each attempt, so a small
/// state passes when it is repeated.
///
/// A state with a `RawValue` is saved as JSON: that SDK can neither save nor load one in the binary format. This loses
/// nothing, because the SDK refuses to save JSON that would change the state.
pub(super) async fn save(
    old: &mut Instance,
    host: &Arc<dyn TurnHost>,
    target: &Deployment,
) -> Result<Answer, TurnFailure> {
    let began = Instant::now();
    let mut saved = old.save(host.clone(), target.code()).await;
    for _ in 1..SAVE_ATTEMPTS {
        if !failed_save_check(&saved) || began.elapsed() > SAVE_ATTEMPTS_TIME {
            break;
        }
        saved = old.save(host.clone(), target.code()).await;
    }
    let saved = saved?;
    let prefers_json = match &saved {
        Ok(state) => state.starts_with(&[0xff]) && memchr::memmem::find(state, RAW_VALUE).is_some(),
        Err(fault) => fault.message.contains(UNDECODABLE),
    };
    if prefers_json && let Ok(Ok(json)) = old.save_readably(host.clone()).await {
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

/// Fails unless `new` loaded `floats` exactly.
pub(super) async fn verify(
    new: &mut ResidentInstance,
    host: Arc<dyn TurnHost>,
    floats: Option<Floats>,
) -> Result<(), StepError> {
    let Some(floats) = floats else { return Ok(()) };
    let saved = new.instance.save_readably(host).await;
    if !floats.misread_in(Floats::of(&ended(("save", &new.deployment), saved)?)) {
        return Ok(());
    }
    let detail = format!(
        "revision {} would change a float in the state because its JSON parser rounds incorrectly: rebuild it with the \
         current SDK and deploy it",
        new.deployment.revision.0
    );
    Err(StepError::Host(CallFailure::before(Code::GuestError, detail)))
}

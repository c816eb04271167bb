//! Works around defects in modules compiled with the Rust SDKs of releases 2f1b95c and 8bdc53f.
//!
//! Stored grains that are still on such a module need this: only that module can save their memories for an upgrade.

use std::sync::Arc;
use std::time::{Duration, Instant};

use granary_core::api::{CallFailure, Code};
use granary_core::guest::{Answer, Fault, TurnFailure, TurnHost};
use granary_wasm::{FAILED_SAVE_CHECK, Instance};

use super::floats::Floats;
use super::loading::{StepError, ended};
use super::{Deployment, ResidentInstance};
use crate::activation::Parts;

/// How the SDK of release 8bdc53f reports that it cannot decode its own binary format. Compiled modules contain this text.
const UNDECODABLE: &str = "can't be read from what its type writes";

/// The field name that marks a `RawValue` in the binary format.
const RAW_VALUE: &[u8] = b"$serde_json::private::RawValue";

/// How often to repeat a save that failed the round-trip check of release 8bdc53f.
const SAVE_ATTEMPTS: usize = 32;
/// How long to keep repeating it.
const SAVE_ATTEMPTS_TIME: Duration = Duration::from_secs(1);
/// How often JSON may fail while the lossless format passes before JSON is taken to be the cause.
const INSPECT_ATTEMPTS: usize = 12;

pub(super) type Saved = Result<Answer, TurnFailure>;

/// Whether the SDK of release 8bdc53f found that the state changes in a round trip.
fn failed_save_check(saved: &Saved) -> bool {
    matches!(saved, Ok(Err(fault)) if fault.message.contains(FAILED_SAVE_CHECK))
}

/// Saves the state of `old`, an instance of `from`, for `target`.
///
/// The SDK of release 8bdc53f does not return a state that fails its round-trip check. If `target` skips the check, the
/// memory is moved to a copy of the module in which it is disabled.
pub(super) async fn save(
    parts: &Parts,
    (mut old, from): (Instance, &Deployment),
    host: &Arc<dyn TurnHost>,
    target: &Deployment,
) -> Saved {
    let saved = save_repeatedly(&mut old, host, target).await;
    if !failed_save_check(&saved) {
        return saved;
    }
    if !target.contract.description.skip_save_check {
        let advice = "Its SDK also rejects a value that has several encodings, such as a CRDT document. To accept what \
                      is serialized, deploy a revision with `#[grain(skip_save_check)]`";
        return advised(saved, advice);
    }
    let saved = match unchecked(parts, old, from).await {
        Some(mut old) => save_repeatedly(&mut old, host, target).await,
        None => saved,
    };
    if !failed_save_check(&saved) {
        return saved;
    }
    let advice = "`skip_save_check` cannot disable the check in this module: copy the data out through the grain's \
                  methods, or change the value that fails";
    advised(saved, advice)
}

/// Saves the state as JSON, without the check of release 8bdc53f unless JSON is what fails it.
pub(super) async fn save_readably(
    parts: &Parts,
    (mut copy, from): (Instance, &Deployment),
    host: &Arc<dyn TurnHost>,
) -> Saved {
    let mut saved = copy.save_readably(host.clone()).await;
    // The SDK of release 8bdc53f blames JSON for every difference. JSON is innocent if the lossless format fails too.
    for _ in 0..INSPECT_ATTEMPTS {
        if !failed_save_check(&saved) {
            break;
        }
        let lossless = copy.save(host.clone(), from.code()).await?;
        if lossless.is_err() {
            return match unchecked(parts, copy, from).await {
                Some(mut copy) => copy.save_readably(host.clone()).await,
                None => Ok(lossless),
            };
        }
        saved = copy.save_readably(host.clone()).await;
    }
    saved
}

/// Saves the state as JSON, and repeats that while it fails the check of release 8bdc53f.
pub(super) async fn save_verified_json(copy: &mut Instance, host: &Arc<dyn TurnHost>) -> Saved {
    let mut saved = copy.save_readably(host.clone()).await;
    for _ in 0..INSPECT_ATTEMPTS {
        if failed_save_check(&saved) {
            saved = copy.save_readably(host.clone()).await;
        }
    }
    saved
}

fn advised(saved: Saved, advice: &str) -> Saved {
    Ok(saved?.map_err(|fault| Fault {
        message: format!("{}. {advice}", fault.message),
        ..fault
    }))
}

/// Moves an instance's memory to the module without the check, if there is one.
async fn unchecked(parts: &Parts, old: Instance, from: &Deployment) -> Option<Instance> {
    let module = parts.modules.without_save_check(from).await?;
    old.with_module(&module)
        .inspect_err(|error| tracing::error!(%error, "cannot instantiate a module without its save check"))
        .ok()
}

/// Saves the state for `target`.
///
/// The round-trip check of release 8bdc53f depends on the order of hash maps, which differs in each attempt, so a small
/// state passes when it is repeated.
///
/// A state with a `RawValue` is saved as JSON: that SDK can neither save nor load one in the binary format. This loses
/// nothing, because the SDK refuses to save JSON that would change the state.
async fn save_repeatedly(old: &mut Instance, host: &Arc<dyn TurnHost>, target: &Deployment) -> Saved {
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

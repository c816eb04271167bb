//! Upgrades a grain's state from one revision's code to another's.
//!
//! Old code saves the state as bytes, new code loads them into a fresh instance and checks them: pages never come under
//! other code. A grain that nothing was written to since its upgrade has a shorter way back: storage still has the
//! state from before the upgrade.
//!
//! A failure writes nothing here. The old state stays in storage (and in memory, as far as it's `volatile`).
//!
//! **Not here:** when a grain is upgraded and what a failure means (the machine), the commit (the driver).

pub(crate) mod floats;
pub(crate) mod imported;
mod older_sdks;
mod saving;
pub(crate) mod trial;

use std::sync::Arc;
use std::time::{Duration, Instant};

use granary_core::api::{CallFailure, Code};
use granary_core::commit::Delta;
use granary_core::id::{GrainName, RequestId};
use granary_wasm::{Fault, TurnFailure, TurnHost};

pub(super) use self::saving::{save_readably, save_verified};
use super::admission::admit;
use super::answer::turn_failure;
use super::log_only::LogOnly;
use crate::activation::Parts;
use crate::activation::grain::Grain;
use crate::activation::resident_instance::ResidentInstance;
use crate::modules::Deployment;

/// How long `save` and `load` may sleep: the grain's callers wait for it.
pub(super) const WAIT_LIMIT: Duration = Duration::from_secs(1);

/// The request ID that guests see during an upgrade.
const REQUEST: RequestId = RequestId([0; 16]);

/// How an upgrade went.
pub(in crate::activation) enum UpgradeOutcome {
    /// The new instance and its whole state, over its module's base image.
    Done(Box<ResidentInstance>, Delta),
    /// There was no state to upgrade, or it's the same module under another number.
    Unwritten(Box<ResidentInstance>),
    /// The code of a revision, or a limit, refuses the upgrade.
    Failed(CallFailure),
    /// There is no room now. Holds the old instance, if it's still there.
    Postponed(CallFailure, Option<Box<ResidentInstance>>),
}

/// Upgrades the state of `resident` to `target`. `unsaved`: some of the state is in memory only.
pub(in crate::activation) async fn upgrade(
    grain: &Grain,
    target: &Arc<Deployment>,
    mut resident: Box<ResidentInstance>,
    exists: bool,
    unsaved: bool,
) -> UpgradeOutcome {
    if resident.deployment.module == target.module {
        resident.deployment = target.clone();
        return UpgradeOutcome::Unwritten(resident);
    }
    if !exists {
        drop(resident);
        return match ResidentInstance::start(&grain.parts, &grain.name, target.clone(), &[]) {
            Ok(fresh) => UpgradeOutcome::Unwritten(Box::new(fresh)),
            Err(failure) => no_instance(failure),
        };
    }
    if let Err(failure) = admit(grain, true) {
        return UpgradeOutcome::Postponed(failure, Some(resident));
    }
    if !unsaved && let Some(parts) = before(grain, target).await {
        drop(resident);
        return go_back(grain, target, &parts);
    }
    let (parts, name) = (&grain.parts, &grain.name);
    convert_in_time(parts, name, &|| guest_host(parts, name), target, resident).await
}

/// Runs [`convert`] under the limits on concurrency and time. `host` is called when the guests are about to run.
async fn convert_in_time(
    parts: &Parts,
    grain: &GrainName,
    host: &(dyn Fn() -> Arc<dyn TurnHost> + Sync),
    target: &Arc<Deployment>,
    old: Box<ResidentInstance>,
) -> UpgradeOutcome {
    // The limit is for the upgrade itself, not for compiling or for others that go first.
    if target.contract.description.skip_save_check {
        parts.modules.without_save_check(&old.deployment).await;
    }
    let _one_of_few = parts.upgrades.acquire().await;
    let limit = parts.upgrade_timeout;
    let (from, to) = (old.deployment.revision.0, target.revision.0);
    let convert = convert(parts, grain, host(), target, old);
    match tokio::time::timeout(limit, convert).await {
        Ok(outcome) => outcome,
        Err(_) => {
            let detail = format!(
                "upgrading from revision {from} to {to} exceeded the time limit of {} ms",
                limit.as_millis()
            );
            UpgradeOutcome::Failed(CallFailure::before(Code::Deadline, detail))
        }
    }
}

/// The state that the grain had under `target` before it came here, when nothing was written since.
async fn before(grain: &Grain, target: &Deployment) -> Option<Vec<Delta>> {
    let name = grain.name.clone();
    match grain.parts.read_grains(move |grains| grains.load_before(&name)).await {
        Ok(Some(before)) if before.module == target.module && !before.parts.is_empty() => Some(before.parts),
        Ok(_) => None,
        Err(error) => {
            // Saving and loading gives the same values, if the code can do it.
            tracing::error!(grain = %grain.name, %error, "cannot read a grain's pre-upgrade state");
            None
        }
    }
}

fn go_back(grain: &Grain, target: &Arc<Deployment>, parts: &[Delta]) -> UpgradeOutcome {
    let delta = Delta::merge(parts).expect("there is at least one part");
    match ResidentInstance::start(&grain.parts, &grain.name, target.clone(), parts) {
        Ok(resident) => UpgradeOutcome::Done(Box::new(resident), delta),
        Err(failure) => no_instance(failure),
    }
}

pub(super) fn guest_host(parts: &Parts, grain: &GrainName) -> Arc<dyn TurnHost> {
    Arc::new(LogOnly {
        grain: grain.clone(),
        id: REQUEST,
        records: parts.records.clone(),
        config: parts.configs.of(&grain.kind),
        until: Instant::now() + WAIT_LIMIT,
        refusal: (
            Code::Forbidden,
            "a grain cannot call other grains while it is being upgraded",
        ),
    })
}

/// Upgrades the state by `save` and `load`.
async fn convert(
    parts: &Parts,
    grain: &GrainName,
    host: Arc<dyn TurnHost>,
    target: &Arc<Deployment>,
    old: Box<ResidentInstance>,
) -> UpgradeOutcome {
    let key = grain.key.as_str();
    let request = REQUEST.to_string();
    let from = old.deployment.clone();
    let budget = &parts.budget;
    // The saved state is kept here until it's loaded. The states of many grains at a time would take the host's memory.
    let bytes = old.memory_bytes();
    let until = tokio::time::Instant::now() + budget.patience();
    let Some(mut room) = budget.reserve(bytes, until).await else {
        return UpgradeOutcome::Postponed(budget.overloaded(bytes), Some(old));
    };
    // This drops the old instance, whose room the new one may need.
    let saved = saving::save(parts, (old.into_instance(), &from), &host, target).await;
    let step = |name: &'static str, of: &Deployment| (name, of.revision.0);
    let state = match saved {
        Ok(Ok(state)) => state,
        Ok(Err(fault)) => return refused(step("save", &from), &fault),
        Err(failure) => return failed(step("save", &from), &failure),
    };
    let extra = older_sdks::verification_bytes(&from, target, &state);
    if !room.raise(state.len() as u64 + extra) {
        return UpgradeOutcome::Postponed(budget.overloaded(state.len() as u64 + extra), None);
    }
    let mut new = match ResidentInstance::start(parts, grain, target.clone(), &[]) {
        Ok(new) => Box::new(new),
        Err(failure) => return no_instance(failure),
    };
    let version = from.contract.description.version;
    let floats = (extra > 0).then(|| floats::Floats::of(&state));
    let instance = &mut new.instance;
    match instance.load(host.clone(), key, &request, version, state).await {
        Ok(Ok(())) => {}
        Ok(Err(fault)) => return refused(step("load", target), &fault),
        Err(failure) => return failed(step("load", target), &failure),
    }
    match instance.check(host.clone(), key, &request).await {
        Ok(Ok(())) => {}
        Ok(Err(fault)) => return refused(step("check", target), &fault),
        Err(failure) => return failed(step("check", target), &failure),
    }
    if let Some(outcome) = older_sdks::verify(&mut new, host, floats).await {
        return outcome;
    }
    match new.take_delta() {
        Ok(delta) => UpgradeOutcome::Done(new, delta),
        Err(error) => {
            tracing::error!(%grain, %error, "cannot capture an upgraded grain's changes");
            UpgradeOutcome::Failed(CallFailure::before(
                Code::Internal,
                "the upgrade could not be committed",
            ))
        }
    }
}

fn no_instance(failure: CallFailure) -> UpgradeOutcome {
    if failure.code == Code::Overloaded {
        UpgradeOutcome::Postponed(failure, None)
    } else {
        UpgradeOutcome::Failed(failure)
    }
}

/// The outcome when the guest itself refuses.
fn refused((step, revision): (&str, u32), fault: &Fault) -> UpgradeOutcome {
    let detail = format!("`{step}` of revision {revision} returned an error: {}", fault.message);
    UpgradeOutcome::Failed(CallFailure::before(Code::GuestError, detail))
}

fn failed((step, revision): (&str, u32), failure: &TurnFailure) -> UpgradeOutcome {
    // No room is no failure.
    if failure.did_not_run() || matches!(failure, TurnFailure::HostMemory { .. }) {
        return UpgradeOutcome::Postponed(CallFailure::before(Code::Overloaded, failure.to_string()), None);
    }
    let CallFailure { code, detail, .. } = turn_failure(failure);
    let detail = format!("`{step}` of revision {revision} failed: {detail}");
    UpgradeOutcome::Failed(CallFailure::before(code, detail))
}

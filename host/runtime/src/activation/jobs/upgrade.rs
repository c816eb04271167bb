//! Upgrades a grain's state from one revision's code to another's.
//!
//! Old code saves the state as bytes, new code loads them into a fresh instance and checks them: pages never come under
//! other code. A grain that nothing was written to since its upgrade has a shorter way back: storage still has the
//! state from before the upgrade.
//!
//! A failure writes nothing here. The old state stays in storage (and in memory, as far as it's `volatile`).
//!
//! **Not here:** when a grain is upgraded and what a failure means (the machine), the commit (the driver).

pub(in crate::activation) mod ahead;
mod earlier;
pub(super) mod exported;
pub(crate) mod floats;
pub(crate) mod imported;
pub(crate) mod limits;
mod loading;
mod refusals;
mod saving;
pub(crate) mod strip;
pub(crate) mod trial;
mod undo;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use granary_core::api::{CallFailure, Code};
use granary_core::commit::Delta;
use granary_core::guest::{LogLevel, TurnHost};
use granary_core::id::{GrainName, RequestId};
use granary_grain::upgrades::NO_CALLS;

use self::loading::{Loaded, Loader, StepError, ended};
pub(super) use self::saving::{save_readably, save_verified};
use super::admission::admit;
use super::log_only::log_only;
use crate::activation::Parts;
use crate::activation::grain::Grain;
use crate::activation::memory::budget::Charge;
use crate::activation::memory::{near_limit, reservation};
use crate::activation::resident_instance::ResidentInstance;
use crate::modules::{Deployment, TypeRevisions};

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

/// A state under its new code.
struct Converted {
    loaded: Loaded,
    /// The whole memory, over the module's base image.
    delta: Delta,
    /// The fields that were removed because a rollback undid the revision that added them.
    stripped: Vec<String>,
}

/// Why there is no [`Converted`] state, with the old instance if it is still there.
type Unconverted = (CallFailure, Option<Box<ResidentInstance>>);

/// Gives a grain without state an instance of `target`.
pub(in crate::activation) fn restart(grain: &Grain, target: &Arc<Deployment>) -> UpgradeOutcome {
    match ResidentInstance::start(&grain.parts, &grain.name, target.clone(), &[]) {
        Ok(fresh) => UpgradeOutcome::Unwritten(Box::new(fresh)),
        Err(failure) => no_instance(failure),
    }
}

/// Upgrades the state of `resident` to `target`. `unsaved`: some of the state is in memory only.
pub(in crate::activation) async fn upgrade(
    grain: &Grain,
    target: &Arc<Deployment>,
    resident: Box<ResidentInstance>,
    unsaved: bool,
) -> UpgradeOutcome {
    if let Err(failure) = admit(grain, true) {
        return UpgradeOutcome::Postponed(failure, Some(resident));
    }
    // Looking for the earlier memory costs as much as a load, with the grain's list of blobs and all its effects.
    let may_return = !unsaved
        && !grain
            .revisions
            .is_first_with_module(target, resident.deployment.revision);
    if may_return && let Some(parts) = before(&grain.parts, &grain.name, target).await {
        drop(resident);
        return go_back(grain, target, &parts);
    }
    let (parts, from, bytes) = (&*grain.parts, resident.deployment.revision.0, resident.memory_bytes());
    let loader = Loader {
        parts,
        grain: &grain.name,
        cpu: limits::step_cpu(parts, bytes),
        is_silent: false,
        is_import: false,
    };
    // Boxed, to keep the future of every grain's task small.
    match Box::pin(convert_in_time(loader, Some(&grain.revisions), target, resident)).await {
        Ok(Converted {
            loaded,
            delta,
            stripped,
        }) => {
            if !stripped.is_empty() {
                let fields = stripped.join("`, `");
                let message = format!("undoing revision {from} dropped the data in `{fields}`");
                grain.note(LogLevel::Warn, message);
                tracing::info!(grain = %grain.name, from, ?stripped, "a rollback dropped fields from a grain's state");
            }
            near_limit::note_growth(grain, bytes, delta.memory_len);
            UpgradeOutcome::Done(loaded.resident, delta)
        }
        Err((failure, old)) if failure.code == Code::Overloaded => UpgradeOutcome::Postponed(failure, old),
        Err((failure, _)) => UpgradeOutcome::Failed(failure),
    }
}

/// Runs [`convert`] under the limits on concurrency, memory and time. With the type's `revisions`, fields that an undone
/// revision added may be stripped.
async fn convert_in_time(
    loader: Loader<'_>,
    revisions: Option<&TypeRevisions>,
    target: &Arc<Deployment>,
    old: Box<ResidentInstance>,
) -> Result<Converted, Unconverted> {
    let parts = loader.parts;
    // The limit is for the upgrade itself, not for compiling or for others that go first.
    if target.contract.description.skip_save_check {
        parts.modules.without_save_check(&old.deployment).await;
    }
    let _one_of_few = parts.upgrades.acquire().await;
    // The saved state is kept here until it's loaded. The states of many grains at a time would take the host's memory.
    let room = match reservation::of_bytes(&parts.budget, old.memory_bytes()).await {
        Ok(room) => room,
        Err(failure) => return Err((failure, Some(old))),
    };
    let (from, to, limit) = (
        old.deployment.revision.0,
        target.revision.0,
        limits::elapsed_limit(loader.cpu),
    );
    match tokio::time::timeout(limit, convert(loader, revisions, target, old, room)).await {
        Ok(converted) => converted.map_err(|error| (error.into_failure(), None)),
        Err(_) => {
            let detail = format!(
                "upgrading from revision {from} to {to} exceeded the time limit of {} ms: raise --upgrade-timeout",
                limit.as_millis()
            );
            Err((CallFailure::before(Code::Deadline, detail), None))
        }
    }
}

/// The state that the grain had under `target` before it came here, when nothing was written since.
async fn before(parts: &Parts, grain: &GrainName, target: &Deployment) -> Option<Vec<Delta>> {
    let name = grain.clone();
    match parts.read_grains(move |grains| grains.load_before(&name)).await {
        Ok(Some(before)) if before.module == target.module && !before.parts.is_empty() => Some(before.parts),
        Ok(_) => None,
        Err(error) => {
            // Saving and loading gives the same values, if the code can do it.
            tracing::error!(%grain, %error, "cannot read a grain's pre-upgrade state");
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
    Arc::new(log_only(parts, grain, REQUEST, WAIT_LIMIT, NO_CALLS))
}

/// Upgrades the state by `save` and `load`.
async fn convert(
    loader: Loader<'_>,
    revisions: Option<&TypeRevisions>,
    target: &Arc<Deployment>,
    old: Box<ResidentInstance>,
    mut room: Charge,
) -> Result<Converted, StepError> {
    let (parts, from) = (loader.parts, old.deployment.clone());
    let old = limits::for_saving(parts, loader.grain, old.into_instance(), loader.cpu).map_err(StepError::Host)?;
    // This drops the old instance, whose room the new one may need.
    let saved = saving::save(parts, (old, &from), &loader.host(), target).await;
    let state = Bytes::from(ended(("save", &from), saved)?);
    let undone = revisions.and_then(|revisions| undo::Undone::of(revisions, &from, target));
    let extra = earlier::verification_bytes(&from, target, &state);
    // Stripping makes a copy, which is saved again.
    let copies = if undone.is_some() { 3 } else { 1 };
    let bytes = copies * state.len() as u64 + extra;
    if !room.raise(bytes) {
        return Err(StepError::Host(parts.budget.overloaded(bytes)));
    }
    let floats = (extra > 0).then(|| floats::Floats::of(&state));
    let (mut loaded, stripped) = match undone {
        Some(undone) => undone.load(loader, state).await?,
        None => (
            loader.load(target, from.contract.description.version, state).await?,
            Vec::new(),
        ),
    };
    earlier::verify(&mut loaded.resident, loader.host(), floats).await?;
    let delta = loaded.resident.take_delta().map_err(|error| {
        tracing::error!(grain = %loader.grain, %error, "cannot capture an upgraded grain's changes");
        StepError::Host(CallFailure::before(
            Code::Internal,
            "the upgrade could not be committed",
        ))
    })?;
    Ok(Converted {
        loaded,
        delta,
        stripped,
    })
}

fn no_instance(failure: CallFailure) -> UpgradeOutcome {
    if failure.code == Code::Overloaded {
        UpgradeOutcome::Postponed(failure, None)
    } else {
        UpgradeOutcome::Failed(failure)
    }
}

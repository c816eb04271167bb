//! Upgrades a copy of a grain and discards the result. The grain, its storage and its log are not touched.
//!
//! **Not here:** which grains are tried (`granary_services::upgrade`).

use std::sync::Arc;
use std::time::Duration;

use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainName, Revision};
use granary_storage::Stored;
use granary_wasm::{GuestCall, LogLevel, LogSource, Replies, TurnHost};

use super::{UpgradeOutcome, convert_in_time, guest_host};
use crate::activation::jobs::load::Before;
use crate::activation::memory::reservation;
use crate::activation::resident_instance::ResidentInstance;
use crate::activation::{Catalog, Parts};
use crate::modules::{Deployment, TypeRevisions};

/// The request ID with which `check` asks a guest for the fields that its `load` dropped.
const DROPS_REQUEST: &str = "dropped-fields";
/// The code of the fault that holds them.
const DROPS_RESPONSE: &str = "dropped_fields";

/// What an upgrade would do to a grain.
pub enum Trial {
    /// The grain has no state, or it already runs the module.
    Unneeded,
    /// Holds the declared and the undeclared fields that would be dropped, unless the module does not report them.
    Upgraded(Option<(Vec<String>, Vec<String>)>),
    /// The grain would stay on this revision.
    Failed(Revision, CallFailure),
}

/// Tries upgrading this host's copy of a grain to `target`. An error means that the grain could not be tried.
pub async fn try_upgrade(
    catalog: &Catalog,
    revisions: &TypeRevisions,
    grain: &GrainName,
    target: &Arc<Deployment>,
) -> Result<Trial, CallFailure> {
    let parts: &Parts = &catalog.parts;
    let mut room = reservation::of_instance(&parts.budget).await?;
    let stored = parts.stored_state(grain).await?.filter(Stored::exists);
    // Only a volatile grain's unsaved changes matter; another's may be committed while its state is being read.
    let driver = catalog.find(grain.id()).filter(|driver| driver.is_volatile());
    let (from, unsaved) = match (driver.and_then(|driver| driver.unsaved()), &stored) {
        (Some((from, unsaved)), _) => (from, Some(unsaved)),
        (None, Some(Stored { head, .. })) => {
            let from = parts.modules.revision(revisions, head.revision, head.module).await?;
            (from, None)
        }
        (None, None) => return Ok(Trial::Unneeded),
    };
    if from.module == target.module {
        return Ok(Trial::Unneeded);
    }
    let mut deltas = stored.map(|stored| stored.parts).unwrap_or_default();
    deltas.extend(unsaved);
    reservation::charge(&mut room, &deltas, 0)?;
    let old = Box::new(ResidentInstance::start(parts, grain, from.clone(), &deltas)?);
    drop((deltas, room));
    let host = || -> Arc<dyn TurnHost> { Arc::new(Silent(guest_host(parts, grain))) };
    match convert_in_time(parts, grain, &host, target, old).await {
        UpgradeOutcome::Done(mut new, _) | UpgradeOutcome::Unwritten(mut new) => {
            Ok(Trial::Upgraded(dropped_fields(&mut new, host(), grain).await))
        }
        UpgradeOutcome::Failed(failure) if failure.code != Code::Internal => Ok(Trial::Failed(from.revision, failure)),
        UpgradeOutcome::Failed(failure) | UpgradeOutcome::Postponed(failure, _) => Err(failure),
    }
}

/// The declared and the undeclared fields that the instance's `load` dropped, if its module reports them.
pub(super) async fn dropped_fields(
    loaded: &mut ResidentInstance,
    host: Arc<dyn TurnHost>,
    grain: &GrainName,
) -> Option<(Vec<String>, Vec<String>)> {
    let response = loaded.instance.check(host, grain.key.as_str(), DROPS_REQUEST).await;
    let fault = response.ok().and_then(Result::err);
    let json = fault.filter(|fault| fault.code.as_deref() == Some(DROPS_RESPONSE));
    json.and_then(|fault| serde_json::from_slice(&fault.error?).ok())
}

/// Discards a guest's log records, which would describe an upgrade that did not happen.
pub(super) struct Silent(pub(super) Arc<dyn TurnHost>);

impl TurnHost for Silent {
    fn invoke(self: Arc<Self>, calls: Vec<GuestCall>) -> Replies {
        self.0.clone().invoke(calls)
    }

    fn time_left(&self) -> Duration {
        self.0.time_left()
    }

    fn log(&self, _: LogLevel, _: LogSource, _: &str) {}
}

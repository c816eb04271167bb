//! Upgrades a copy of a grain and discards the result. The grain, its storage and its log are not touched.
//!
//! **Not here:** which grains are tried (`granary_services::upgrade`).

use std::sync::Arc;

use granary_base::boxed;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainName, Revision};
use granary_storage::Stored;

use super::limits::step_cpu;
use super::loading::{Loader, StepError, UNKNOWN_FIELDS};
use super::{Converted, before, convert_in_time};
use crate::activation::jobs::load::Before;
use crate::activation::jobs::row_trial::{TriedValues, row_of_copy};
use crate::activation::memory::reservation;
use crate::activation::resident_instance::ResidentInstance;
use crate::activation::{Catalog, Parts};
use crate::modules::{Deployment, TypeRevisions};

/// What an upgrade would do to a grain.
pub enum Trial {
    /// The grain has no state, already runs the module, or would get back the state that it had under it.
    Unneeded,
    /// Holds the declared and the undeclared fields that would be dropped, unless the module does not report them.
    /// Fields that a rollback strips count as declared. Then come the kept fields that the module's types do not know.
    Upgraded(Option<(Vec<String>, Vec<String>)>, Vec<String>),
    /// The grain would stay on this revision.
    Failed(Revision, CallFailure),
    /// A task would hold the upgrade back. Holds what would happen to the state as it is now.
    Held(Box<Trial>),
}

/// Tries upgrading this host's copy of a grain to `target`. An error means that the grain could not be tried.
#[boxed]
pub async fn try_upgrade(
    catalog: &Catalog,
    revisions: &TypeRevisions,
    grain: &GrainName,
    target: &Arc<Deployment>,
    values: &mut TriedValues,
) -> Result<Trial, CallFailure> {
    let mut is_pinned = false;
    let trial = try_state(catalog, revisions, (grain, &mut is_pinned), (target, values)).await?;
    Ok(if is_pinned { Trial::Held(Box::new(trial)) } else { trial })
}

async fn try_state(
    catalog: &Catalog,
    revisions: &TypeRevisions,
    (grain, is_pinned): (&GrainName, &mut bool),
    (target, values): (&Arc<Deployment>, &mut TriedValues),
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
    let effects = stored.as_ref().and_then(|stored| stored.system.effects.as_ref());
    *is_pinned = effects.and_then(|it| it.tasks()).is_some_and(|tasks| tasks.is_pinned());
    let has_run_before = || {
        parts
            .modules
            .history(&grain.kind)
            .iter()
            .any(|it| it.module == target.module)
    };
    if unsaved.is_none() && has_run_before() && before(parts, grain, target).await.is_some() {
        // The earlier state comes back whole, even if the older code could not load the newer one.
        return Ok(Trial::Unneeded);
    }
    let old_row = stored.as_ref().and_then(|stored| stored.system.row().cloned());
    let mut deltas = stored.map(|stored| stored.parts).unwrap_or_default();
    deltas.extend(unsaved);
    reservation::charge(&mut room, &deltas, 0)?;
    let old = Box::new(ResidentInstance::start(parts, grain, from.clone(), &deltas)?);
    drop((deltas, room));
    let loader = Loader {
        parts,
        grain,
        cpu: step_cpu(parts, old.memory_bytes()),
        is_silent: true,
        is_import: false,
    };
    let converted = async {
        let mut converted = convert_in_time(loader, Some(revisions), target, old)
            .await
            .map_err(|(failure, _)| failure)?;
        let row = row_of_copy(parts, grain, &mut converted.loaded.resident).await?;
        let rows = (old_row.as_deref(), row.as_ref());
        values
            .add(parts, (grain, from.revision, &target.contract), rows)
            .await?;
        Ok::<_, CallFailure>(converted)
    };
    let failure = match converted.await {
        // If a report fails, the upgrade itself would still succeed.
        Ok(converted) => return report(loader, converted).await.map_err(StepError::into_failure),
        Err(failure) => failure,
    };
    match failure.code {
        Code::Internal | Code::Overloaded => Err(failure),
        _ => Ok(Trial::Failed(from.revision, failure)),
    }
}

/// Asks the upgraded copy what has become of its fields.
async fn report(loader: Loader<'_>, converted: Converted) -> Result<Trial, StepError> {
    let Converted {
        mut loaded, stripped, ..
    } = converted;
    let of = loaded.resident.deployment.clone();
    let unknown = loader
        .report(&mut loaded.resident.instance, &of, UNKNOWN_FIELDS)
        .await?;
    let mut drops = loader.drops(loaded).await?;
    if !stripped.is_empty() {
        drops.get_or_insert_default().0.extend(stripped);
    }
    Ok(Trial::Upgraded(drops, unknown.unwrap_or_default()))
}

//! Has the current revision compute the row of a grain that stays on another one, from a copy of its memory.
//!
//! **Not here:** when that is needed, and the row's claims (`granary_grain::rows::ahead`).

use std::sync::Arc;

use granary_base::boxed;
use granary_core::api::{CallFailure, Code};
use granary_core::system::Row;
use granary_grain::environment::Environment;
use granary_grain::rows::ahead::of_copy;

use super::convert_in_time;
use super::limits::step_cpu;
use super::loading::Loader;
use crate::activation::grain::Grain;
use crate::activation::jobs::untracked::Untracked;
use crate::activation::memory::reservation;
use crate::activation::resident_instance::ResidentInstance;
use crate::modules::Deployment;

/// The row of `resident` under `current`. It is `None`, and the grain counts as stuck, if that cannot load the state.
#[boxed]
pub(in crate::activation) async fn row_ahead(
    grain: &Arc<Grain>,
    resident: &mut ResidentInstance,
    current: &Arc<Deployment>,
) -> Result<Option<Row>, CallFailure> {
    let running = resident.deployment.clone();
    let mut copy = match converted_copy(grain, resident, current).await {
        Ok(copy) => copy,
        Err(failure) if failure.code == Code::Overloaded => return Err(failure),
        Err(failure) => {
            grain.note_failed_upgrade((running.revision, current.revision), &failure);
            return Ok(None);
        }
    };
    let env: Arc<dyn Environment> = grain.clone();
    of_copy(&env, (&running, current), &mut Untracked(&mut copy.instance)).await
}

async fn converted_copy(
    grain: &Grain,
    resident: &mut ResidentInstance,
    current: &Arc<Deployment>,
) -> Result<Box<ResidentInstance>, CallFailure> {
    let (parts, bytes) = (&*grain.parts, resident.memory_bytes());
    let copy = {
        // The image and the instance that is made of it.
        let _room = reservation::of_bytes(&parts.budget, 2 * bytes).await?;
        let uncopied = |error| CallFailure::before(Code::Internal, format!("cannot copy the grain's memory: {error}"));
        let image = resident.image().map_err(uncopied)?;
        Box::new(ResidentInstance::start(
            parts,
            &grain.name,
            resident.deployment.clone(),
            &[image],
        )?)
    };
    if copy.deployment.module == current.module {
        return Ok(copy);
    }
    let loader = Loader {
        parts,
        grain: &grain.name,
        cpu: step_cpu(parts, bytes),
        is_silent: true,
        is_import: false,
    };
    let converted = convert_in_time(loader, Some(&grain.revisions), current, copy).await;
    converted.map(|it| it.loaded.resident).map_err(|(failure, _)| failure)
}

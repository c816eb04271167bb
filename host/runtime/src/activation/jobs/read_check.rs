//! Saves a grain's state around a read, on a host that checks that reads change nothing.
//!
//! `save` runs on a copy. In the grain's own instance it could grow the memory beyond its limit, and would leave garbage
//! for the next commit.
//!
//! **Not here:** which reads are checked, and the comparison (`granary_grain::turn`).

use granary_base::boxed;
use granary_core::api::{CallFailure, Code};

use super::upgrade::limits::{copy_cpu, for_saving, save_failure};
use super::upgrade::{guest_host, save_verified};
use crate::activation::grain::Grain;
use crate::activation::memory::reservation;
use crate::activation::resident_instance::{ResidentInstance, start_copy};

/// The state as an upgrade would get it, or `None` if there is none or it cannot be saved.
#[boxed]
pub(super) async fn saved_state(grain: &Grain, resident: &mut ResidentInstance) -> Option<Vec<u8>> {
    if !resident.instance.has_state() {
        return None;
    }
    match save_copy(grain, resident).await {
        Ok(state) => (!state.is_empty()).then_some(state),
        Err(failure) => {
            tracing::warn!(grain = %grain.name, %failure, "cannot check whether a read changes the state");
            None
        }
    }
}

async fn save_copy(grain: &Grain, resident: &mut ResidentInstance) -> Result<Vec<u8>, CallFailure> {
    let (parts, name, bytes) = (&*grain.parts, &grain.name, resident.memory_bytes());
    // The image and the instance that is made of it.
    let _room = reservation::of_bytes(&parts.budget, 2 * bytes).await?;
    let uncopied = |error| CallFailure::before(Code::Internal, format!("cannot copy the grain's memory: {error}"));
    let image = resident.image().map_err(uncopied)?;
    let copy = start_copy(parts, name, &resident.deployment, &[image])?;
    let copy = for_saving(parts, name, copy, copy_cpu(parts, bytes))?;
    let saved = save_verified(parts, (copy, &resident.deployment), &guest_host(parts, name), true).await;
    let answer = saved.map_err(|failure| save_failure(&failure))?;
    answer.map_err(|fault| CallFailure::before(Code::GuestError, fault.message))
}

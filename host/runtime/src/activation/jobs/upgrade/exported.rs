//! Verifies that an exported state can be imported.
//!
//! The TypeScript SDK writes a marker for a value that it cannot save, which only its `load` refuses.

use bytes::Bytes;
use granary_core::api::{CallFailure, Code};
use granary_core::guest::TurnFailure;
use granary_core::id::GrainName;

use super::loading::{Loader, StepError};
use crate::activation::Parts;
use crate::modules::Deployment;

/// Fails if the module that saved `state` for an export refuses to load it. The caller holds a permit for upgrades.
///
/// Running into a limit proves nothing about the state, and the host that imports it may have higher ones.
pub(in crate::activation) async fn verify_export(
    parts: &Parts,
    grain: &GrainName,
    of: &Deployment,
    state: &Bytes,
) -> Result<(), CallFailure> {
    // The Rust SDK's `save` has decoded the state already.
    if of.code().saves_exactly() {
        return Ok(());
    }
    let version = of.contract.description.version;
    let loader = Loader::of_copy(parts, grain, state);
    let reason = match loader.load_scratch(of, version, state.clone()).await.map(drop) {
        Ok(()) => return Ok(()),
        // The TypeScript SDK's advice is meant for an upgrade.
        Err(StepError::Refused(_, fault)) => match fault.message.rsplit_once(": increment `version`") {
            Some((cause, _)) => cause.to_owned(),
            None => fault.message,
        },
        Err(StepError::Failed(_, failure @ (TurnFailure::Trap { .. } | TurnFailure::Exit { .. }))) => {
            failure.to_string()
        }
        Err(error) => {
            let failure = error.into_failure();
            tracing::warn!(%grain, %failure, "cannot verify that an exported state can be imported");
            return Ok(());
        }
    };
    let detail = format!("the state could not be imported again: {reason}");
    Err(CallFailure::before(Code::GuestError, detail))
}

//! Gets a state out of an instance, including one that fails its module's round-trip check when that is wanted.
//!
//! The SDKs return such a state inside their error.
//!
//! **Not here:** the SDK of release 8bdc53f, which does not (`earlier`).

use std::sync::Arc;

use granary_core::guest::{Fault, TurnHost};
use granary_wasm::Instance;

use super::earlier::{self, Saved};
use crate::activation::Parts;
use crate::modules::Deployment;

/// The code of a fault whose `error` holds the state that failed the check.
const UNVERIFIED: &str = "unverified_state";

/// Saves the state of `old`, an instance of `from`, for `target`.
pub(super) async fn save(
    parts: &Parts,
    (old, from): (Instance, &Deployment),
    host: &Arc<dyn TurnHost>,
    target: &Deployment,
) -> Saved {
    let saved = earlier::save(parts, (old, from), host, target).await;
    if target.contract.description.skip_save_check {
        unverified(saved)
    } else {
        saved
    }
}

/// Saves the state for people to read. Whether it could be loaded again does not matter, but JSON must not falsify it.
pub(in crate::activation) async fn save_readably(
    parts: &Parts,
    (copy, from): (Instance, &Deployment),
    host: &Arc<dyn TurnHost>,
) -> Saved {
    unverified(earlier::save_readably(parts, (copy, from), host).await)
}

/// Saves the state so that loading it gives the same state, or fails.
pub(in crate::activation) async fn save_verified(
    parts: &Parts,
    (mut copy, from): (Instance, &Deployment),
    host: &Arc<dyn TurnHost>,
    is_binary: bool,
) -> Saved {
    if is_binary {
        return save(parts, (copy, from), host, from).await;
    }
    if from.contract.description.skip_save_check {
        return save_readably(parts, (copy, from), host).await;
    }
    earlier::save_verified_json(&mut copy, host).await
}

pub(super) fn unverified(saved: Saved) -> Saved {
    Ok(saved?.or_else(|fault| match fault {
        Fault {
            error: Some(state),
            code: Some(code),
            ..
        } if code == UNVERIFIED => Ok(state),
        fault => Err(fault),
    }))
}

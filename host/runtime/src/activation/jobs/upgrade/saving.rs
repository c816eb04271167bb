//! Gets a state out of an instance, including one that fails its module's round-trip check when that is wanted.
//!
//! A current SDK returns such a state inside its error. The SDK of release 8bdc53f does not, so its memory is moved to a
//! copy of the module in which the check is disabled.

use std::sync::Arc;

use granary_core::guest::{Answer, Fault, TurnFailure, TurnHost};
use granary_wasm::Instance;

use super::earlier::{self, failed_save_check};
use crate::activation::Parts;
use crate::modules::Deployment;

/// The code of a fault whose `error` holds the state that failed the check.
const UNVERIFIED: &str = "unverified_state";
/// How often JSON may fail while the lossless format passes before JSON is taken to be the cause.
const INSPECT_ATTEMPTS: usize = 12;

type Saved = Result<Answer, TurnFailure>;

/// Saves the state of `old`, an instance of `from`, for `target`.
pub(super) async fn save(
    parts: &Parts,
    (mut old, from): (Instance, &Deployment),
    host: &Arc<dyn TurnHost>,
    target: &Deployment,
) -> Saved {
    let saved = earlier::save(&mut old, host, target).await;
    let skips_check = target.contract.description.skip_save_check;
    if !failed_save_check(&saved) {
        return if skips_check { unverified(saved) } else { saved };
    }
    if !skips_check {
        let advice = "Its SDK also rejects a value that has several encodings, such as a CRDT document. To accept what \
                      is serialized, deploy a revision with `#[grain(skip_save_check)]`";
        return advised(saved, advice);
    }
    let saved = match unchecked(parts, old, from).await {
        Some(mut old) => earlier::save(&mut old, host, target).await,
        None => saved,
    };
    if !failed_save_check(&saved) {
        return saved;
    }
    let advice = "`skip_save_check` cannot disable the check in this module: copy the data out through the grain's \
                  methods, or change the value that fails";
    advised(saved, advice)
}

/// Saves the state for people to read. Whether it could be loaded again does not matter, but JSON must not falsify it.
pub(in crate::activation) async fn save_readably(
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
    unverified(saved)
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
    let mut saved = copy.save_readably(host.clone()).await;
    for _ in 0..INSPECT_ATTEMPTS {
        if failed_save_check(&saved) {
            saved = copy.save_readably(host.clone()).await;
        }
    }
    saved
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

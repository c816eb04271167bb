//! Fits requests that were made for another revision to the one that runs. A grain that could not be upgraded stays on
//! an older revision, and a deploy may come between a request and its turn.

use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::id::Revision;
use granary_core::message::{Caller, Principal, Request, Work};

use crate::arguments::{between, by_position, is_still_authorized};
use crate::deployed::Deployed;
use crate::environment::{Environment, Obstacle};

/// Whether [`translate`] would leave a request as it is.
pub(crate) fn is_native(request: &Request, running: &Deployed) -> bool {
    request.caller != Caller::Effect
        && matches!(request.work, Work::Call { revision, .. } if revision == running.revision)
}

/// The request in the form of the revision that runs, or the failure when that revision has no way to run it. Nothing
/// ran.
pub(crate) async fn translate(
    env: &dyn Environment,
    mut request: Box<Request>,
    running: &Deployed,
) -> Result<Box<Request>, CallFailure> {
    let Work::Call {
        method,
        args,
        read,
        revision,
    } = &mut request.work
    else {
        return Ok(request);
    };
    let is_delivery = request.caller == Caller::Effect;
    if *revision > running.revision && (is_delivery || !request.chain.is_empty()) && env.is_leaving(running.revision) {
        // The grain is not reported as held back, so new code must not find it on the old one.
        let detail = format!(
            "the grain is waiting for its upgrade from revision {}: retry later",
            running.revision.0
        );
        // A transaction runs again after `moved`, and would take `overloaded` to its caller.
        let code = if request.branch.is_some() {
            Code::Moved
        } else {
            Code::Overloaded
        };
        return Err(CallFailure::before(code, detail));
    }
    if is_delivery {
        if *revision != running.revision && running.contract.method(method).is_none() {
            Box::pin(rename_delivery(env, method, *revision, running)).await?;
        }
        let (_, found) = running.method_for(Principal::Host, method)?;
        *args = by_position(args, found).map_err(|what| CallFailure::before(Code::BadArguments, what))?;
        return Ok(request);
    }
    if *revision == running.revision {
        return Ok(request);
    }
    let meant = env.numbered(*revision).await?;
    if request.identity.user().is_some() && !is_still_authorized(&meant.contract, &running.contract, method) {
        let detail = format!(
            "this user was authorized by revision {}, but the grain runs revision {}, which has another rule for \
             `{method}`",
            revision.0, running.revision.0
        );
        return Err(CallFailure::before(Code::Forbidden, detail));
    }
    let wanted = (&**method, *read, &args[..]);
    let has_effects = request.rerun.as_ref().is_some_and(|rerun| !rerun.calls.is_empty());
    (*method, *args) = between(&meant, running, wanted).map_err(|(code, what)| match has_effects {
        true => {
            let detail =
                format!("the call changed other grains before its revision was replaced, and cannot run again: {what}");
            CallFailure::before(Code::PartlyApplied, detail)
        }
        false => CallFailure::before(code, format!("{what}; {}", why_here(env, running))),
    })?;
    *revision = running.revision;
    Ok(request)
}

/// Gives a delivery the former name of its method, for a grain that is on a revision from before the rename.
async fn rename_delivery(
    env: &dyn Environment,
    method: &mut Arc<str>,
    revision: Revision,
    running: &Deployed,
) -> Result<(), CallFailure> {
    let meant = match env.numbered(revision).await {
        Ok(meant) => meant,
        // Another attempt may find the description.
        Err(failure) if failure.code.is_retryable() => return Err(failure),
        Err(_) => return Ok(()),
    };
    let asked = meant.contract.method(method);
    if let Some((name, _)) = asked.and_then(|(_, asked)| running.contract.counterpart(method, asked)) {
        *method = name.clone();
    }
    Ok(())
}

fn why_here(env: &dyn Environment, running: &Deployed) -> String {
    let revision = running.revision.0;
    match env.obstacle() {
        Some(Obstacle::Failed(why)) => {
            format!("the grain is still on revision {revision} because its upgrade failed: {why}")
        }
        Some(Obstacle::HeldBack(why)) => format!("the grain is held back on revision {revision}: {why}"),
        None => format!("the grain is on revision {revision}"),
    }
}

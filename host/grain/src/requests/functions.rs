//! Checks a guest's HTTP requests against their callbacks and the type's configuration.

use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::guest::{GuestFetch, Refusal};
use granary_core::message::Principal;
use granary_core::system::Fetch;
use serde_json::value::RawValue;

use crate::events::functions::check_topic;
use crate::messages::functions::to_self;
use crate::staged::TurnEffects;
use crate::turn::scope::Scope;

pub(crate) fn fetch(scope: &Scope, effects: &mut TurnEffects, fetch: GuestFetch<'_>) -> Result<u64, Refusal> {
    let origin = check(scope, fetch.head, fetch.body, None)?;
    let (_, method) = scope.running.method_for(Principal::Grain, fetch.callback)?;
    let bad_arguments = |why| CallFailure::before(Code::BadArguments, format!("`{}`: {why}", fetch.callback));
    let mut args: Vec<&RawValue> = serde_json::from_slice(fetch.args)
        .map_err(|error| bad_arguments(format!("a callback's arguments must be a JSON array: {error}")))?;
    let result_param = method.params.get(args.len());
    let result_param = result_param.ok_or_else(|| bad_arguments("no parameter is left for the result".into()))?;
    args.push(RawValue::NULL);
    let args = serde_json::to_vec(&args).expect("raw JSON can be written");
    Ok(effects.fetch(Fetch {
        origin,
        head: fetch.head.into(),
        body: fetch.body.into(),
        callback: to_self(scope, fetch.callback, &args)?,
        result_param: result_param.name.as_str().into(),
    })?)
}

/// Returns the origin of a request that the turn may make. The sending host checks again, but only here can the guest's
/// caller be told. `retry_for_ms` is set for a task's request.
pub(crate) fn check(scope: &Scope, head: &[u8], body: &[u8], retry_for_ms: Option<u64>) -> Result<Arc<str>, Refusal> {
    scope.check_commits()?;
    scope.config().grant_request(head, body, &|options| {
        if options.is_at_most_once && retry_for_ms > Some(0) {
            return Err(
                CallFailure::before(Code::BadRequest, "`atMostOnce` and `retryFor` contradict each other").into(),
            );
        }
        if options.is_in_parts && retry_for_ms.is_none() {
            return Err(CallFailure::before(Code::BadRequest, "only a task can take a response in parts").into());
        }
        Ok(options.stream_to.map_or(Ok(()), |topic| check_topic(scope, topic))?)
    })
}

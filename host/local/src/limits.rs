//! The default limits that a real host's HTTP server and WebAssembly runtime put on requests and replies.
//!
//! **Not here:** the limits on effects, tasks and rows, which the engine applies.

use granary_core::api::{BODY_LIMIT, CallFailure, Code, REPLY_LIMIT};
use granary_core::guest::{Answer, TurnFailure};
use serde::Deserialize;

/// A handler's argument.
#[derive(Deserialize)]
struct Request {
    /// In Base64, which is how it counts towards the limit.
    body: String,
}

/// Refuses a call whose HTTP request would have too large a body.
pub(crate) fn check_request(method: &str, args: &[u8], is_mounted: bool) -> Result<(), CallFailure> {
    if args.len() <= BODY_LIMIT {
        return Ok(());
    }
    let limit = match is_mounted.then(|| serde_json::from_slice::<[Request; 1]>(args)) {
        Some(Ok([request])) if request.body.len() <= BODY_LIMIT => return Ok(()),
        Some(Ok(_)) => BODY_LIMIT / 4 * 3,
        // What is no request for a handler can only be sent as an ordinary call.
        Some(Err(_)) | None => BODY_LIMIT,
    };
    let why = format!("the request's body for `{method}` exceeds the limit of {limit} bytes: send less data");
    Err(CallFailure::before(Code::TooLarge, why))
}

/// Fails a turn whose result or error is too large.
pub(crate) fn check_answer(answer: &Answer) -> Result<(), TurnFailure> {
    let (what, bytes) = match answer {
        Ok(value) => ("result", value.len()),
        Err(fault) => ("error", fault.error.as_ref().map_or(0, Vec::len)),
    };
    if bytes > REPLY_LIMIT {
        let why = format!("the {what} has {bytes} bytes, and the limit is {REPLY_LIMIT}: return less data");
        return Err(TurnFailure::TooLarge(why));
    }
    Ok(())
}

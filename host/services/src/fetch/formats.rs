//! What a request looks like to its server, its subscribers and its callback.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::display::Base64Display;
use base64::prelude::BASE64_STANDARD;
use granary_core::system::{ClaimFetch, FetchId, Message};
use granary_outgoing::{Chunk, Failure, Part, Response};
use serde::{Serialize, Serializer};
use serde_json::json;
use serde_json::value::RawValue;

/// A chunk as subscribers get it. `attempt` includes the claim, because each host counts its attempts from one.
pub(super) fn chunk_event(claim: ClaimFetch, (attempt, index): (u32, u64), chunk: Chunk) -> Arc<str> {
    let attempt = format!("{:08x}-{attempt}", claim.claim.nonce as u32);
    let mut event = json!({ "request": claim.id.number, "attempt": attempt, "index": index });
    match chunk {
        Chunk::Text(text) => event["text"] = text.into(),
        Chunk::Event { name: None, data } => event["data"] = data.into(),
        Chunk::Event { name, data } => (event["event"], event["data"]) = (name.into(), data.into()),
    }
    event.to_string().into()
}

#[derive(Serialize)]
#[serde(untagged)]
enum Argument<'a> {
    Given(&'a RawValue),
    Result(FetchResult<'a>),
}

/// The JSON format of `wit/http.wit`.
#[derive(Serialize)]
enum FetchResult<'a> {
    Ok {
        status: u16,
        headers: &'a [(String, String)],
        #[serde(serialize_with = "as_base64")]
        body: &'a [u8],
        /// Only for a task.
        #[serde(skip_serializing_if = "Option::is_none")]
        reason: Option<&'a str>,
        /// The request's number, if another part follows.
        #[serde(skip_serializing_if = "Option::is_none")]
        more: Option<u64>,
    },
    Err {
        code: &'a str,
        message: &'a str,
    },
}

impl FetchResult<'_> {
    fn of(response: &Response, is_for_task: bool, more: Option<u64>) -> FetchResult<'_> {
        FetchResult::Ok {
            status: response.status,
            headers: &response.headers,
            body: &response.body,
            reason: is_for_task.then(|| response.reason()),
            more,
        }
    }
}

/// The value of the wait that a part ends.
pub(super) fn part_value(id: FetchId, part: &Part) -> Box<[u8]> {
    let result = FetchResult::of(&part.response, true, (!part.is_last).then_some(id.number));
    serde_json::to_vec(&result)
        .expect("JSON can be written to memory")
        .into()
}

/// The callback with the result as its argument `param`, or for a task in place of its arguments. The body
/// is encoded in place, without an intermediate copy.
pub(super) fn with_result(callback: Message, param: &str, result: Result<Response, Failure>) -> Message {
    let body_bytes = result.as_ref().map_or(0, |response| response.body.len());
    let result = match &result {
        Ok(response) => FetchResult::of(response, callback.reply_to.is_some(), None),
        Err(Failure { code, message }) => FetchResult::Err {
            code: code.as_str(),
            message,
        },
    };
    // The turn has checked the arguments. Were they invalid, the callback would become a dead letter.
    let given: BTreeMap<String, &RawValue> = serde_json::from_slice(&callback.args).unwrap_or_default();
    let given = given
        .iter()
        .map(|(name, value)| (name.as_str(), Argument::Given(value)));
    let mut args: BTreeMap<&str, Argument<'_>> = given.collect();
    args.insert(param, Argument::Result(result));
    // With room for common headers, so that a large buffer is not doubled for its last bytes.
    let mut encoded = Vec::with_capacity(callback.args.len() + body_bytes / 3 * 4 + (4 << 10));
    let written = match callback.reply_to {
        Some(_) => serde_json::to_writer(&mut encoded, &args[param]),
        None => serde_json::to_writer(&mut encoded, &args),
    };
    written.expect("JSON can be written to memory");
    Message {
        args: encoded.into(),
        ..callback
    }
}

fn as_base64<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&Base64Display::new(bytes, &BASE64_STANDARD))
}

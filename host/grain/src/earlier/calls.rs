//! Calls of the reserved types `#host` and `#rows`.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use granary_core::api::{CallFailure, Code};
use granary_core::guest::wit::sockets::{Message, Payload, Socket};
use granary_core::guest::wit::webhooks::Progress;
use granary_core::guest::wit::{Functions, sockets, tokens, urls, webhooks};
use granary_core::guest::{GuestCall, GuestCallError};
use granary_core::id::Lsn;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

use crate::rows::functions::{claim, find, invalid_claim};
use crate::rows::lookup::parse_lookup;
use crate::turn::scope::{Scope, invalid_arguments};

/// Its calls wait for other hosts, and may come in one batch with calls of grains.
pub(crate) const ROWS_TYPE: &str = "#rows";

/// The members of the arguments of all functions of `#host`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Arguments<'a> {
    id: String,
    offer: String,
    #[serde(borrow)]
    state: Option<&'a RawValue>,
    text: Option<String>,
    binary: Option<String>,
    to: Option<Vec<String>>,
    except: Vec<String>,
    code: u16,
    reason: String,
    keep_ms: u64,
    is_done: bool,
    subject: String,
    /// `null` is refused, unlike an absent member.
    #[serde(borrow, deserialize_with = "present")]
    claims: Option<&'a RawValue>,
    lifetime_ms: u64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Claim<'a> {
    index: String,
    #[serde(borrow)]
    values: Vec<&'a RawValue>,
}

/// Answers a call of `#host`. The outer error is that of a call which names no function, or does not fit it.
pub(crate) fn answer(
    host: &dyn Functions,
    name: &str,
    args: &[u8],
) -> Result<Result<Vec<u8>, GuestCallError>, CallFailure> {
    let args: Arguments<'_> = serde_json::from_slice(args).map_err(|error| invalid_arguments(name, error))?;
    let state = || args.state.map_or("null", RawValue::get).to_owned();
    Ok(match name {
        "socket.accept" => sockets::Host::accept(host, args.offer, state()).map(json),
        "socket.send" => {
            let (payload, to, except) = (payload(args.text, args.binary)?, args.to, args.except);
            sockets::Host::send(host, Message { payload, to, except }).map(json)
        }
        "socket.close" => sockets::Host::close(host, args.id, args.code, args.reason).map(json),
        "socket.set_state" => sockets::Host::set_state(host, args.id, state()).map(json),
        "socket.get" => sockets::Host::get(host, args.id).map(|found| found.map_or_else(|| json(()), socket_json)),
        "socket.list" => sockets::Host::list_open(host).map(json),
        "delivery.begin" => webhooks::Host::begin(host, args.id, args.keep_ms).map(|progress| match progress {
            Progress::Unseen => json("new"),
            Progress::Running | Progress::Done => json(progress),
        }),
        "delivery.end" => webhooks::Host::end(host, args.id, args.keep_ms, args.is_done).map(json),
        "url.create" => urls::Host::create(host).map(json),
        "token.issue" => {
            let grant = tokens::Grant {
                subject: args.subject,
                claims: args.claims.map_or("{}", RawValue::get).to_owned(),
                lifetime_ms: args.lifetime_ms,
            };
            tokens::Host::issue(host, grant).map(json)
        }
        _ => return Err(unknown("the host", name)),
    })
}

/// Answers a call of `#rows`, for a turn that has seen the log up to `seen`.
pub(crate) async fn answer_rows(scope: &Scope, call: GuestCall, seen: Lsn) -> Result<Vec<u8>, CallFailure> {
    match call.method.as_str() {
        "find" => find(scope, &call.key, parse_lookup(&call.args)?, seen).await.map(json),
        "claim" => {
            let Claim { index, values } = serde_json::from_slice(&call.args).map_err(invalid_claim)?;
            let values = Vec::from_iter(values.iter().map(|value| value.get().to_owned()));
            claim(scope, &call.key, &index, &values).await.map(json)
        }
        other => Err(unknown("`#rows`", other)),
    }
}

fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<&'de RawValue>, D::Error> {
    Deserialize::deserialize(deserializer).map(Some)
}

fn payload(text: Option<String>, binary: Option<String>) -> Result<Payload, CallFailure> {
    let payload = match (text, binary) {
        (Some(text), None) => Ok(Payload::Text(text)),
        (None, Some(base64)) => (BASE64_STANDARD.decode(base64).map(Payload::Binary)).or(Err("`binary` is not Base64")),
        _ => Err("expected either `text` or `binary`"),
    };
    payload.map_err(|why| invalid_arguments("socket.send", why))
}

fn socket_json(Socket { state, user, is_open }: Socket) -> Vec<u8> {
    // The state is JSON already, and keeps its numbers' digits this way.
    let user = serde_json::Value::from(user);
    format!(r#"{{"state":{state},"user":{user},"is_open":{is_open}}}"#).into_bytes()
}

fn json(value: impl Serialize) -> Vec<u8> {
    serde_json::to_vec(&value).expect("a result is made of texts and JSON")
}

fn unknown(owner: &str, name: &str) -> CallFailure {
    CallFailure::before(Code::UnknownMethod, format!("{owner} has no function `{name:.40}`"))
}

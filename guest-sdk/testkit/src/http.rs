//! Calls by HTTP, for typed clients.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use granary_sdk::log::Level;
use granary_sdk::serde_json::value::RawValue;
use granary_sdk::serde_json::{self, Value};
use granary_sdk::testing::Transport;
use granary_sdk::{AnyError, CallError, RawCall};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ureq::http::Response;
use ureq::{Agent, Body, Error};

/// The longest reply that is read. A host's own limits are below.
const REPLY_LIMIT: u64 = 256 << 20;
/// What a segment of a path can't have as it is.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// Calls at the same time. More of them wait for the first to end.
const AT_ONCE: usize = 64;

/// A way to a host whose address may change.
#[derive(Debug, Clone)]
pub(crate) struct Http {
    agent: Agent,
    url: Arc<Mutex<String>>,
    idempotency_key: Option<String>,
}

impl Default for Http {
    fn default() -> Self {
        let config = Agent::config_builder().http_status_as_error(false).proxy(None).build();
        Self {
            agent: config.into(),
            url: Arc::default(),
            idempotency_key: None,
        }
    }
}

impl Http {
    pub(crate) fn with_key(&self, key: &str) -> Self {
        Self {
            idempotency_key: Some(key.to_owned()),
            ..self.clone()
        }
    }

    pub(crate) fn url(&self) -> String {
        self.url.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set_url(&self, url: String) {
        *self.url.lock().unwrap_or_else(PoisonError::into_inner) = url;
    }

    /// The records that grains wrote, without the host's own.
    pub(crate) fn logs(&self) -> Vec<(Level, String)> {
        let sent = self.agent.get(format!("{}/v1/logs?limit=1000", self.url())).call();
        let read = sent.map_err(|error| error.to_string()).and_then(|mut response| {
            let text = body(&mut response).map_err(|error| error.to_string())?;
            serde_json::from_slice::<Value>(&text).map_err(|error| error.to_string())
        });
        let reply = read.unwrap_or_else(|error| panic!("the host doesn't tell what grains have logged: {error}"));
        let records = reply["records"].as_array().map(Vec::as_slice).unwrap_or_default();
        let of_grains = records.iter().filter(|record| record["source"] != "host");
        of_grains
            .filter_map(|record| {
                let level = record["level"].as_str()?.parse().ok()?;
                Some((level, record["message"].as_str()?.to_owned()))
            })
            .collect()
    }
}

impl Transport for Http {
    fn call(&self, call: &RawCall) -> Result<Vec<u8>, CallError> {
        let (path, args) = lookup_request(call).unwrap_or_else(|| {
            let path = [&call.grain_type, &call.key, &call.method].map(|part| segment(part));
            (format!("grains/{}", path.join("/")), call.args.clone())
        });
        let mut request = self.agent.post(format!("{}/v1/{path}", self.url()));
        if let Some(key) = &self.idempotency_key {
            request = request.header("idempotency-key", key);
        }
        let failed = |error| no_answer(&error, self.idempotency_key.is_some());
        let mut response = request.send(&args[..]).map_err(failed)?;
        let reply = body(&mut response).map_err(failed)?;
        if response.status().is_success() {
            Ok(reply)
        } else {
            Err(problem(&reply))
        }
    }

    fn call_all(&self, calls: &[RawCall]) -> Vec<Result<Vec<u8>, CallError>> {
        let next = AtomicUsize::new(0);
        let replies: Vec<_> = calls.iter().map(|_| Mutex::new(None)).collect();
        thread::scope(|scope| {
            for _ in 0..calls.len().min(AT_ONCE) {
                scope.spawn(|| {
                    loop {
                        let at = next.fetch_add(1, Ordering::Relaxed);
                        let (Some(call), Some(reply)) = (calls.get(at), replies.get(at)) else {
                            return;
                        };
                        let answer = self.call(call);
                        *reply.lock().unwrap_or_else(PoisonError::into_inner) = Some(answer);
                    }
                });
            }
        });
        let replies = replies
            .into_iter()
            .map(|reply| reply.into_inner().unwrap_or_else(PoisonError::into_inner));
        replies
            .map(|reply| reply.expect("each call has a reply when all threads have ended"))
            .collect()
    }
}

/// The path and body for a lookup or a count. Only guests can call the reserved type, so a client uses the route.
fn lookup_request(call: &RawCall) -> Option<(String, Vec<u8>)> {
    if call.grain_type != "#rows" || call.method != "find" {
        return None;
    }
    let mut lookup: BTreeMap<String, &RawValue> = serde_json::from_slice(&call.args).ok()?;
    let index: String = serde_json::from_str(lookup.remove("index")?.get()).ok()?;
    let is_count = lookup.remove("count").is_some_and(|count| count.get() == "true");
    let route = if is_count { "count" } else { "find" };
    let path = format!("{route}/{}/{}", segment(&call.key), segment(&index));
    Some((path, serde_json::to_vec(&lookup).ok()?))
}

fn body(response: &mut Response<Body>) -> Result<Vec<u8>, Error> {
    response.body_mut().with_config().limit(REPLY_LIMIT).read_to_vec()
}

/// A call without an answer, by the codes that a grain would get for another host that is gone.
fn no_answer(error: &Error, may_be_a_repeat: bool) -> CallError {
    let refused = match error {
        Error::ConnectionFailed | Error::HostNotFound => true,
        Error::Io(error) => error.kind() == std::io::ErrorKind::ConnectionRefused,
        _ => false,
    };
    CallError::Failed {
        code: if refused && !may_be_a_repeat {
            "no_quorum"
        } else {
            "deadline"
        }
        .to_owned(),
        message: format!("no answer from the host: {error}"),
    }
}

/// A host's problem document.
fn problem(reply: &[u8]) -> CallError {
    let document: Value = serde_json::from_slice(reply).unwrap_or_default();
    let text = |name: &str| document[name].as_str().unwrap_or_default().to_owned();
    let (code, message) = (text("code"), text("detail"));
    if code == "guest_error" {
        let value = document["error"].clone();
        return CallError::Guest(AnyError { value, message });
    }
    let failure = CallError::Failed { code, message };
    if document["committed"] == "unknown" && !failure.is_in_doubt() {
        // As a host tells a calling grain.
        let (code, message) = ("deadline".to_owned(), format!("the outcome is unknown after {failure}"));
        return CallError::Failed { code, message };
    }
    failure
}

/// Any text as one segment of a path.
fn segment(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_key_is_one_segment() {
        assert_eq!(segment("a/b ü%.~"), "a%2Fb%20%C3%BC%25.~");
    }

    #[test]
    fn a_lookup_goes_to_its_own_route_with_all_its_digits() {
        let call = |grain_type: &str| RawCall {
            grain_type: grain_type.to_owned(),
            key: "ticket".to_owned(),
            method: "find".to_owned(),
            args: br#"{"index":"by_price","gt":0.10000000000000000001}"#.to_vec(),
        };
        let (path, body) = lookup_request(&call("#rows")).unwrap();
        assert_eq!(path, "find/ticket/by_price");
        assert_eq!(body, br#"{"gt":0.10000000000000000001}"#);
        assert_eq!(lookup_request(&call("rows")), None);
        let count = RawCall {
            args: br#"{"index":"by_price","count":true}"#.to_vec(),
            ..call("#rows")
        };
        let request = ("count/ticket/by_price".to_owned(), b"{}".to_vec());
        assert_eq!(lookup_request(&count), Some(request));
    }

    #[test]
    fn a_problem_is_a_call_s_failure() {
        let failure = problem(br#"{"code": "trap", "detail": "it fell"}"#);
        assert_eq!(failure.to_string(), "trap: it fell");
        let unknown = problem(br#"{"code": "no_quorum", "detail": "two are down", "committed": "unknown"}"#);
        assert_eq!(unknown.committed(), granary_sdk::Committed::Unknown);
        let own = problem(br#"{"code": "guest_error", "detail": "no shelf", "error": {"Missing": 12}}"#);
        let CallError::Guest(own) = own else { panic!("{own:?}") };
        assert_eq!(
            (&own.value["Missing"], &own.message[..]),
            (&Value::from(12), "no shelf")
        );
    }
}

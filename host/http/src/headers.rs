//! The headers that Granary reads and writes.

use std::cell::Cell;
use std::net::IpAddr;
use std::time::Duration;

use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use granary_base::spans::TraceParent;
use granary_core::api::{CallFailure, Code};
use granary_core::id::RequestId;
use granary_core::idempotency::{KEY_LIMIT, address_scope, is_valid_key};
use granary_core::identity::Identity;
use granary_core::message::Reply;
use granary_core::system::TaskId;
use granary_runtime::calls::{Freshness, IdempotencyKey};

use super::config::HttpConfig;

/// Names a request that may be sent again.
pub(super) const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
/// How long the caller waits.
pub(super) const TIMEOUT: HeaderName = HeaderName::from_static("granary-timeout");
/// `stale`: a read may be answered by a copy, `fresh`: by no earlier reply. In a reply: it may be old, and why.
pub(super) const READ: HeaderName = HeaderName::from_static("granary-read");
/// W3C trace context.
pub(super) const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
/// Vendors' additions to the W3C trace context.
const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");
/// The request's id, in every reply.
pub(super) const REQUEST_ID: HeaderName = HeaderName::from_static("granary-request-id");
/// The grain's last commit that the reply could see.
pub(super) const SEQ: HeaderName = HeaderName::from_static("granary-seq");
/// The revision that answered.
pub(super) const REVISION: HeaderName = HeaderName::from_static("granary-revision");
/// The durability that holds for the reply.
pub(super) const DURABILITY: HeaderName = HeaderName::from_static("granary-durability");
/// The task that a call has started, or whose result a response is.
pub(super) const TASK: HeaderName = HeaderName::from_static("granary-task");
/// RFC 7240. With `respond-async`, a caller does not wait for the task that it starts.
pub(super) const PREFER: HeaderName = HeaderName::from_static("prefer");
/// The host that answered, in every reply.
pub(super) const HOST: HeaderName = HeaderName::from_static("granary-host");
/// The host that a call was forwarded to. A client that sends the grain's next calls there saves that hop.
pub(super) const GRAIN_HOST: HeaderName = HeaderName::from_static("granary-grain-host");
/// The only host that may serve the request.
const EXPECTED_HOST: HeaderName = HeaderName::from_static("granary-expected-host");

/// Where the data folder's owner gets in without a token: in the refusal of a request from the same machine.
/// Percent-encoded.
pub(super) const OWNER_SOCKET: HeaderName = HeaderName::from_static("granary-owner-socket");

/// The length of `tracestate` that the standard asks to keep. Every span of the request carries it.
const TRACESTATE_LIMIT: usize = 512;

/// The largest map that a thread keeps, in headers. A client must not make it hold on to a large one.
const SPARE_CAPACITY: usize = 32;

thread_local! {
    /// The library reads each request into the map of the response before it. This closes the cycle.
    static SPARE: Cell<Option<HeaderMap>> = const { Cell::new(None) };
}

/// The caller: a user, a token's name, or the peer's address where no tokens are asked for.
#[derive(Clone, Debug)]
pub(super) struct Client {
    pub(super) identity: Identity,
    pub(super) address: IpAddr,
}

impl Client {
    /// The scope of the client's idempotency keys: its user or token, or everybody where no tokens are asked for. The address
    /// only serves to find replies of release 2f1b95c: a phone changes it, and proxies have several.
    fn key_scope(&self) -> String {
        match &self.identity {
            Identity::User(user) => format!("user:{}", user.subject),
            Identity::Service(Some(name)) => format!("token:{name}"),
            _ => address_scope(self.address),
        }
    }
}

/// Keeps the allocations of a map for [`empty`].
pub(super) fn recycle(mut headers: HeaderMap) {
    if headers.capacity() <= SPARE_CAPACITY {
        headers.clear();
        SPARE.set(Some(headers));
    }
}

/// An empty map for a response.
pub(super) fn empty() -> HeaderMap {
    SPARE.take().unwrap_or_default()
}

/// Whether the client waits to be asked for its body.
pub(super) fn expects_continue(headers: &HeaderMap) -> bool {
    headers
        .get(header::EXPECT)
        .is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"100-continue"))
}

/// Refuses compressed bodies. Bodies are read as they come: a compressed one would be told that it is no JSON.
pub(super) fn refuse_compressed(headers: &HeaderMap) -> Result<(), CallFailure> {
    let plain = |value: &HeaderValue| value.as_bytes().trim_ascii().eq_ignore_ascii_case(b"identity");
    if headers.get_all(header::CONTENT_ENCODING).iter().all(plain) {
        Ok(())
    } else {
        Err(bad(
            "compressed bodies are not supported: send the body without content-encoding".into(),
        ))
    }
}

/// Refuses a direct call to an address that has passed to this host, which may belong to another cluster.
pub(super) fn check_expected_host(headers: &HeaderMap, own: &HeaderValue) -> Result<(), CallFailure> {
    match single(headers, &EXPECTED_HOST)? {
        Some(expected) if expected != own => Err(CallFailure::before(
            Code::WrongHost,
            "this is not the host that the header granary-expected-host names: use the cluster's URL",
        )),
        _ => Ok(()),
    }
}

/// Reads `idempotency-key`.
pub(super) fn idempotency(headers: &HeaderMap, client: &Client) -> Result<Option<IdempotencyKey>, CallFailure> {
    let Some(value) = single(headers, &IDEMPOTENCY_KEY)? else {
        return Ok(None);
    };
    match value.to_str() {
        Ok(key) if is_valid_key(key) => Ok(Some(IdempotencyKey {
            scope: client.key_scope(),
            key: key.to_owned(),
        })),
        _ => Err(bad(format!(
            "the header idempotency-key must be 1 to {KEY_LIMIT} visible ASCII characters, in double quotes if \
             it has spaces"
        ))),
    }
}

/// Reads `granary-read`.
pub(super) fn freshness(headers: &HeaderMap) -> Result<Freshness, CallFailure> {
    match single(headers, &READ)?.map(HeaderValue::as_bytes) {
        None => Ok(Freshness::ByMethod),
        Some(b"fresh") => Ok(Freshness::Newest),
        Some(b"stale") => Ok(Freshness::AnyCopy),
        Some(_) => Err(bad(
            "the header granary-read must be `stale` (the reply may be out of date) or `fresh` (the reply \
             reflects every acknowledged write, even if the method allows stale reads)"
                .into(),
        )),
    }
}

/// Marks a reply that may be old: `stale` when it was asked for so, `kept` when it's an earlier read's.
pub(super) fn mark_old(headers: &mut HeaderMap, why: &'static str) {
    headers.insert(READ, HeaderValue::from_static(why));
}

/// Reads `granary-timeout`.
pub(super) fn timeout(headers: &HeaderMap, config: &HttpConfig) -> Result<Duration, CallFailure> {
    let Some(value) = single(headers, &TIMEOUT)? else {
        return Ok(config.default_deadline);
    };
    let limit = config.deadline_limit;
    let wrong = |cause: &str| {
        bad(format!(
            "invalid header granary-timeout: {cause}. Send, for example, `500ms`, and at most {limit:?}"
        ))
    };
    let wanted = granary_base::duration::parse(value.to_str().unwrap_or_default()).map_err(wrong)?;
    if wanted.is_zero() || wanted > limit {
        Err(wrong("out of range"))
    } else {
        Ok(wanted)
    }
}

/// Reads a duration such as `500ms`, `1.5s` or `1h30m`.
pub(super) fn duration(text: &str) -> Option<Duration> {
    granary_base::duration::parse(text).ok()
}

/// Reads a valid `traceparent`. An invalid one starts a new trace, as the standard wants, and is no error.
pub(super) fn trace_parent(headers: &HeaderMap) -> Option<TraceParent> {
    let text = headers.get(&TRACEPARENT)?.to_str().ok()?;
    let hex = |text: &str, length: usize| {
        text.len() == length && text.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b))
    };
    let mut parts = text.split('-');
    let (version, trace, parent, flags) = (parts.next()?, parts.next()?, parts.next()?, parts.next()?);
    let last = parts.next().is_none();
    let shape = hex(version, 2) && hex(trace, 32) && hex(parent, 16) && hex(flags, 2);
    let known = version != "ff" && (last || version != "00");
    let zero = trace.bytes().all(|b| b == b'0') || parent.bytes().all(|b| b == b'0');
    if !shape || !known || zero {
        return None;
    }
    Some(TraceParent {
        trace: trace.parse().ok()?,
        span: parent.parse().ok()?,
        is_sampled: u8::from_str_radix(flags, 16).ok()? & 1 == 1,
    })
}

/// Reads `tracestate`, which may be split over several headers. Entries that exceed the limit are dropped whole.
pub(super) fn trace_state(headers: &HeaderMap) -> Option<String> {
    let values = headers
        .get_all(&TRACESTATE)
        .iter()
        .filter_map(|value| value.to_str().ok());
    let mut state = String::new();
    for entry in values.flat_map(|value| value.split(',')).map(str::trim) {
        let separator = if state.is_empty() { "" } else { "," };
        if !entry.is_empty() && state.len() + separator.len() + entry.len() <= TRACESTATE_LIMIT {
            state.extend([separator, entry]);
        }
    }
    (!state.is_empty()).then_some(state)
}

/// Adds the last commit, the revision and the durability that a grain's reply names.
pub(super) fn stamp(headers: &mut HeaderMap, reply: &Reply) {
    headers.insert(SEQ, number(reply.seq.0));
    headers.insert(REVISION, number(reply.revision.0.into()));
    headers.insert(DURABILITY, HeaderValue::from_static(reply.durability.as_str()));
    if let Some(by) = reply.by {
        let host = HeaderValue::try_from(by.host.to_string()).expect("hex digits are a header value");
        headers.insert(GRAIN_HOST, host);
    }
}

/// A number as a header, in one allocation: the library's own way takes two.
pub(super) fn task(id: TaskId) -> HeaderValue {
    HeaderValue::try_from(id.to_string()).expect("digits are a header value")
}

pub(super) fn prefers_async(headers: &HeaderMap) -> bool {
    let values = headers
        .get_all(PREFER)
        .into_iter()
        .filter_map(|value| value.to_str().ok());
    let mut names = values
        .flat_map(|value| value.split(','))
        .filter_map(|it| it.split(';').next());
    names.any(|name| name.trim().eq_ignore_ascii_case("respond-async"))
}

fn number(number: u64) -> HeaderValue {
    HeaderValue::from_str(itoa::Buffer::new().format(number)).expect("digits are a header value")
}

/// A request's id as a header.
pub(super) fn request_id(id: RequestId) -> HeaderValue {
    HeaderValue::from_str(id.to_hex(&mut [0; 32])).expect("hex digits are a header value")
}

/// Forbids caches to keep a reply: a GET shows the state of this moment only.
pub(super) fn not_cached(headers: &mut HeaderMap) {
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
}

/// `content-type: application/json`.
pub(super) fn json(headers: &mut HeaderMap) {
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
}

/// A header that may come only once.
fn single<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Result<Option<&'a HeaderValue>, CallFailure> {
    let mut values = headers.get_all(name).iter();
    match (values.next(), values.next()) {
        (value, None) => Ok(value),
        _ => Err(bad(format!("the header {name} is given twice"))),
    }
}

fn bad(detail: String) -> CallFailure {
    CallFailure::before(Code::BadArguments, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(name: HeaderName, value: &[u8]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(name, HeaderValue::from_bytes(value).unwrap());
        headers
    }

    fn client() -> Client {
        Client {
            identity: Identity::default(),
            address: "::ffff:10.0.0.7".parse().unwrap(),
        }
    }

    #[test]
    fn a_read_is_stale_when_it_says_so() {
        assert_eq!(freshness(&HeaderMap::new()).ok(), Some(Freshness::ByMethod));
        assert_eq!(freshness(&one(READ, b"stale")).ok(), Some(Freshness::AnyCopy));
        assert_eq!(freshness(&one(READ, b"fresh")).ok(), Some(Freshness::Newest));
        assert!(freshness(&one(READ, b"old")).unwrap_err().detail.contains("`stale`"));
    }

    #[test]
    fn timeouts_have_a_unit_and_a_limit() {
        let config = HttpConfig::default();
        let read = |value: &str| timeout(&one(TIMEOUT, value.as_bytes()), &config).ok();
        for (text, ms) in [
            ("2s", 2_000),
            ("500ms", 500),
            ("1m", 60_000),
            ("60s", 60_000),
            ("1ms", 1),
            ("1.5s", 1_500),
            ("2 s", 2_000),
            ("1min", 60_000),
        ] {
            assert_eq!(read(text), Some(Duration::from_millis(ms)), "{text}");
        }
        for text in [
            "",
            "2",
            "s",
            "0s",
            "61s",
            "2m",
            "2h",
            "-1s",
            "1M",
            "18446744073709551615s1000ms",
            "99999999999999999999s",
            "18446744073709551615m",
        ] {
            assert_eq!(read(text), None, "{text}");
        }
        assert_eq!(timeout(&HeaderMap::new(), &config), Ok(config.default_deadline));
        let failure = timeout(&one(TIMEOUT, b"61s"), &config).unwrap_err();
        assert!(failure.detail.ends_with("at most 60s"), "{}", failure.detail);
    }

    #[test]
    fn compressed_bodies_are_refused() {
        for (value, fine) in [
            ("identity", true),
            ("gzip", false),
            ("br", false),
            ("", false),
            ("identity, gzip", false),
        ] {
            let headers = one(header::CONTENT_ENCODING, value.as_bytes());
            assert_eq!(refuse_compressed(&headers).is_ok(), fine, "{value}");
        }
        assert!(refuse_compressed(&HeaderMap::new()).is_ok());
    }

    #[test]
    fn idempotency_keys_are_visible_ascii() {
        let read = |value: &[u8]| idempotency(&one(IDEMPOTENCY_KEY, value), &client()).map(|key| key.unwrap().key);
        for good in ["k", "a-b_c.d:e/f", &"k".repeat(255), "\"quoted\"", "\"a b\""] {
            assert_eq!(read(good.as_bytes()).as_deref(), Ok(good));
        }
        for bad in ["", "a b", "a\tb", "ü", &"k".repeat(256)] {
            assert!(read(bad.as_bytes()).is_err(), "{bad}");
        }
        assert_eq!(idempotency(&HeaderMap::new(), &client()), Ok(None));
        let mut twice = one(IDEMPOTENCY_KEY, b"a");
        twice.append(IDEMPOTENCY_KEY, HeaderValue::from_static("b"));
        assert!(idempotency(&twice, &client()).is_err());
    }

    #[test]
    fn a_key_belongs_to_a_token_or_to_everybody() {
        let read = |client: &Client| idempotency(&one(IDEMPOTENCY_KEY, b"k"), client).unwrap().unwrap().scope;
        let call =
            |scope: &str| granary_core::idempotency::once(scope, "k", granary_core::id::GrainId([7; 16]), [0; 16]).call;
        assert_eq!(read(&client()), "address:10.0.0.7");
        assert_eq!(call(&read(&client())), call(""));
        let elsewhere = Client {
            address: IpAddr::from([10, 0, 0, 8]),
            ..client()
        };
        assert_eq!(call(&read(&elsewhere)), call(""), "it has changed its network");
        let named = Client {
            identity: Identity::Service(Some("ci".into())),
            ..client()
        };
        assert_eq!(read(&named), "token:ci");
    }

    #[test]
    fn trace_state_is_joined_and_bounded() {
        let mut headers = one(TRACESTATE, format!("a=1, ,long={}", "x".repeat(512)).as_bytes());
        headers.append(TRACESTATE, HeaderValue::from_static("b=2"));
        assert_eq!(trace_state(&headers).as_deref(), Some("a=1,b=2"));
        assert_eq!(trace_state(&HeaderMap::new()), None);
    }

    #[test]
    fn traces_are_read_from_valid_traceparents_only() {
        let trace = "4bf92f3577b34da6a3ce929d0e0e4736";
        let read = |value: &str| trace_parent(&one(TRACEPARENT, value.as_bytes()));
        let recorded = TraceParent {
            trace: trace.parse().unwrap(),
            span: "00f067aa0ba902b7".parse().unwrap(),
            is_sampled: true,
        };
        let unrecorded = TraceParent {
            is_sampled: false,
            ..recorded
        };
        assert_eq!(read(&format!("00-{trace}-00f067aa0ba902b7-01")), Some(recorded));
        assert_eq!(read(&format!("00-{trace}-00f067aa0ba902b7-02")), Some(unrecorded));
        assert_eq!(read(&format!("01-{trace}-00f067aa0ba902b7-01-more")), Some(recorded));
        for bad in [
            "".to_owned(),
            trace.to_owned(),
            format!("00-{trace}-00f067aa0ba902b7"),
            format!("00-{trace}-00f067aa0ba902b7-01-more"),
            format!("ff-{trace}-00f067aa0ba902b7-01"),
            format!("00-{trace}-0000000000000000-01"),
            format!("00-{}-00f067aa0ba902b7-01", "0".repeat(32)),
            format!("00-{}-00f067aa0ba902b7-01", trace.to_uppercase()),
        ] {
            assert_eq!(read(&bad), None, "{bad}");
        }
    }
}

//! Validates a guest's request: the JSON of `fetch` in `wit/http.wit`, and its body.

use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use hyper::header::{HeaderName, HeaderValue};
use hyper::{Method, Uri};
use serde::Deserialize;

use crate::failure::{Failure, FailureCode};
use crate::latin1;
use crate::origin::{Origin, literal_address, parse_url};
use crate::placeholders::{Message, PLACEHOLDER_LIMIT, Place, Placeholder};

/// The largest request or response body. Both are held in memory, and pass through a commit or the guest's memory.
pub(crate) const BODY_LIMIT: usize = 4 << 20;
/// The largest response that is published to a topic. Its callback gets all of it, and a model's events are mostly overhead.
pub(crate) const PUBLISHED_LIMIT: usize = 16 << 20;
/// The largest JSON of method, URL and headers. Common servers accept less.
const HEAD_LIMIT: usize = 64 << 10;
const DEFAULT_TIMEOUT_MS: u64 = 30_000;
const TIMEOUT_LIMIT_MS: u64 = 300_000;
/// Headers that would let a guest address another virtual host or break the framing of a pooled connection.
const RESERVED_HEADERS: [&str; 9] = [
    "connection",
    "content-length",
    "expect",
    "host",
    "keep-alive",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// A well-formed request. Whether it is allowed is a separate question.
#[derive(Clone, Debug)]
pub struct Request {
    pub(crate) method: Method,
    pub(crate) uri: Uri,
    origin: Origin,
    /// The URL's host if it is an address, which the connector does not pass to the resolver.
    pub(crate) literal_address: Option<IpAddr>,
    pub(crate) headers: Vec<Header>,
    pub(crate) placeholders: Vec<Placeholder>,
    pub(crate) body: Bytes,
    pub(crate) timeout: Duration,
    at_most_once: bool,
    stream_to: Option<String>,
    is_in_parts: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Header {
    pub(crate) name: HeaderName,
    pub(crate) value: HeaderValue,
    /// The name of a secret to append to the value.
    pub(crate) secret: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Head {
    method: String,
    url: String,
    #[serde(default)]
    headers: Vec<HeaderText>,
    timeout_ms: Option<u64>,
    at_most_once: Option<bool>,
    stream_to: Option<String>,
    #[serde(default)]
    stream: bool,
    #[serde(default)]
    placeholders: Vec<Placeholder>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HeaderText {
    name: String,
    #[serde(default)]
    value: String,
    secret: Option<String>,
}

impl Request {
    /// Fails with [`FailureCode::BadRequest`] or [`FailureCode::TooLarge`].
    pub fn parse(head: &[u8], body: Bytes) -> Result<Request, Failure> {
        for (part, len, limit) in [
            ("URL and headers", head.len(), HEAD_LIMIT),
            ("body", body.len(), BODY_LIMIT),
        ] {
            if len > limit {
                let message = format!("the request has {len} bytes of {part}, but the limit is {limit}");
                return Err(FailureCode::TooLarge.because(message));
            }
        }
        Request::validate(head, body).map_err(|message| FailureCode::BadRequest.because(message))
    }

    fn validate(head: &[u8], body: Bytes) -> Result<Request, String> {
        let head: Head = serde_json::from_slice(head).map_err(|error| format!("invalid request: {error}"))?;
        // CONNECT opens a tunnel, and TRACE returns the headers with their secrets.
        let method = Method::from_bytes(head.method.to_ascii_uppercase().as_bytes()).ok();
        let method = method.filter(|method| ![Method::CONNECT, Method::TRACE].contains(method));
        let mut url = parse_url(&head.url).map_err(|why| format!("invalid URL: {why}"))?;
        url.set_fragment(None);
        let timeout_ms = head.timeout_ms.unwrap_or(DEFAULT_TIMEOUT_MS);
        if !(1..=TIMEOUT_LIMIT_MS).contains(&timeout_ms) {
            return Err(format!(
                "the timeout must be from 1 to {TIMEOUT_LIMIT_MS} ms, not {timeout_ms}"
            ));
        }
        if head.stream && head.stream_to.is_some() {
            return Err("`stream` and `stream_to` cannot be combined".to_owned());
        }
        if head.placeholders.len() > PLACEHOLDER_LIMIT {
            return Err(format!("a request may have at most {PLACEHOLDER_LIMIT} placeholders"));
        }
        Ok(Request {
            is_in_parts: head.stream,
            placeholders: head.placeholders,
            method: method.ok_or_else(|| format!("the method {:?} is not allowed", head.method))?,
            uri: url.as_str().parse().map_err(|error| format!("invalid URL: {error}"))?,
            origin: Origin::of(&url),
            literal_address: literal_address(&url),
            headers: (head.headers.into_iter().map(|text| header(text, head.stream))).collect::<Result<_, _>>()?,
            body,
            timeout: Duration::from_millis(timeout_ms),
            at_most_once: head.at_most_once.unwrap_or(false),
            stream_to: head.stream_to,
        })
    }

    pub fn method(&self) -> &str {
        self.method.as_str()
    }

    pub fn origin(&self) -> &Origin {
        &self.origin
    }

    /// The names of the secrets that the request needs and their places, with whether each is only appended to a header.
    pub fn secrets(&self) -> impl Iterator<Item = (&str, Place, bool)> {
        let headers = self.headers.iter();
        let appended = headers.filter_map(|it| Some((it.secret.as_deref()?, Place::Header(it.name.clone()), true)));
        appended.chain(
            self.placeholders
                .iter()
                .map(|it| (&*it.secret, it.place.clone(), false)),
        )
    }

    /// The topic that gets the response's chunks while they arrive.
    pub fn stream_to(&self) -> Option<&str> {
        self.stream_to.as_deref()
    }

    /// Whether a task takes the response in parts. It then also does its own retries, and the timeout applies to each part.
    pub fn is_in_parts(&self) -> bool {
        self.is_in_parts
    }

    /// Whether the request must never be sent again once it may have reached the server.
    pub fn is_at_most_once(&self) -> bool {
        self.at_most_once
    }
}

fn header(HeaderText { name, value, secret }: HeaderText, is_latin1: bool) -> Result<Header, String> {
    let value = latin1::encode(&value)
        .filter(|_| is_latin1)
        .unwrap_or(value.into_bytes());
    let name = HeaderName::try_from(&name).map_err(|_| format!("invalid header name {name:?}"))?;
    if RESERVED_HEADERS.contains(&name.as_str()) {
        return Err(format!("the header `{name}` is set by the host"));
    }
    let value =
        HeaderValue::try_from(value).map_err(|_| format!("the header `{name}` contains a control character"))?;
    Ok(Header { name, value, secret })
}

/// Fuzz target: the host that hyper connects to is the one whose origin and address were checked.
#[doc(hidden)]
pub fn fuzz_request(bytes: &[u8]) {
    let Ok(mut request) = Request::parse(bytes, Bytes::copy_from_slice(bytes)) else {
        return;
    };
    let (uri, headers, body) = (&mut request.uri, &mut hyper::HeaderMap::new(), &mut request.body);
    headers.extend(request.headers.iter().map(|it| (it.name.clone(), it.value.clone())));
    for placeholder in &request.placeholders {
        placeholder.replace(&mut Message { uri, headers, body }, "//b.example/?#@");
    }
    let uri = &request.uri;
    let (scheme, host) = uri.scheme_str().zip(uri.host()).expect("the URL is absolute");
    let port = uri.port().map(|port| format!(":{port}")).unwrap_or_default();
    assert_eq!(format!("{scheme}://{host}{port}"), request.origin.as_str());
    assert_eq!(host.trim_matches(['[', ']']).parse().ok(), request.literal_address);
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn parse(change: Value) -> Result<Request, Failure> {
        let mut head = json!({"method": "post", "url": "https://a.example/x y?q=ü#part"});
        head.as_object_mut()
            .unwrap()
            .extend(change.as_object().unwrap().clone());
        fuzz_request(head.to_string().as_bytes());
        Request::parse(head.to_string().as_bytes(), Bytes::new())
    }

    #[test]
    fn a_request_is_normalized() {
        let request = parse(json!({})).unwrap();
        assert_eq!(request.method(), "POST");
        assert_eq!(request.uri, "https://a.example/x%20y?q=%C3%BC");
        assert_eq!(request.timeout, Duration::from_secs(30));
        for (url, origin) in [
            (r"https://a.example\@b.example/", "https://a.example"),
            ("https://a.example.b.example/", "https://a.example.b.example"),
            ("http://0x7f000001/", "http://127.0.0.1"),
            ("http://[::ffff:127.0.0.1]/", "http://[::ffff:7f00:1]"),
        ] {
            assert_eq!(parse(json!({ "url": url })).unwrap().origin().as_str(), origin);
        }
    }

    #[test]
    fn a_malformed_request_is_explained() {
        let header = |name, value| json!({"headers": [{"name": name, "value": value}]});
        for (change, says) in [
            (json!({"method": "connect"}), "not allowed"),
            (json!({"method": "TRACE"}), "not allowed"),
            (json!({"method": "GET /"}), "not allowed"),
            (json!({"url": "/relative"}), "invalid URL"),
            (json!({"url": "file:///x"}), "invalid URL"),
            (json!({"url": "https://u:p@a.example"}), "credentials"),
            (json!({"timeout_ms": 0}), "from 1 to 300000"),
            (json!({"timeout_ms": 300_001}), "from 1 to 300000"),
            (json!({"timeout": 1}), "unknown field"),
            (header("Host", "b.example"), "set by the host"),
            (header("a b", ""), "invalid header name"),
            (header("a", "1\r\nb: 2"), "control character"),
        ] {
            let failure = parse(change.clone()).unwrap_err();
            assert_eq!(failure.code, FailureCode::BadRequest);
            assert!(failure.message.contains(says), "{change}: {failure}");
        }
    }

    #[test]
    fn sizes_are_bounded() {
        let head = br#"{"method": "PUT", "url": "https://a.example"}"#;
        assert!(Request::parse(head, vec![0; BODY_LIMIT].into()).is_ok());
        let body = Request::parse(head, vec![0; BODY_LIMIT + 1].into());
        let url = parse(json!({"url": format!("https://a.example/{}", "x".repeat(HEAD_LIMIT))}));
        assert_eq!(
            [body, url].map(|refused| refused.unwrap_err().code),
            [FailureCode::TooLarge; 2]
        );
    }
}

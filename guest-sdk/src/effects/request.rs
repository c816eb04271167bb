//! Builds an outgoing HTTP request. The host validates it.

use std::time::Duration;

use serde::Serialize;

use crate::finite;

use super::{EffectError, millis};

/// An HTTP request for [`Task::fetch`](crate::tasks::Task::fetch) or [`Task::fetch_stream`](crate::tasks::Task::fetch_stream).
///
/// ```
/// # use granary_sdk::effects::Request;
/// # use granary_sdk::serde_json::json;
/// let request = Request::post("https://payments.example/charges")
///     .bearer_secret("payment-token")
///     .json(&json!({"cents": 500}));
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[must_use = "a request does nothing until passed to `task.fetch`"]
pub struct Request {
    /// The HTTP method.
    pub method: String,
    /// An absolute `http` or `https` URL, whose origin the operator has allowed for this grain's type.
    pub url: String,
    /// The headers, in order.
    pub headers: Vec<Header>,
    /// The body.
    #[serde(skip)]
    pub body: Vec<u8>,
    /// The timeout in milliseconds, if it is not the host's default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// Whether the host must never repeat the request.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub at_most_once: bool,
    /// Whether the task reads the response in parts.
    #[serde(rename = "stream", skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_streamed: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) placeholders: Vec<Placeholder>,
    /// Why [`Request::json`] failed. Reported by `fetch`, so that the builder needs no `?`.
    #[serde(skip)]
    json_error: Option<String>,
}

/// A header of a [`Request`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Header {
    /// The header's name.
    pub name: String,
    /// The header's value, or its prefix if there is a secret.
    pub value: String,
    /// The name of a secret that the host appends to the value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
}

/// Text in a request that the host replaces with a secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Placeholder {
    secret: String,
    text: &'static str,
    place: String,
}

impl Request {
    /// Creates a request with any HTTP method.
    pub fn new(method: impl Into<String>, url: impl Into<String>) -> Self {
        Self {
            method: method.into(),
            url: url.into(),
            headers: Vec::new(),
            body: Vec::new(),
            timeout_ms: None,
            at_most_once: false,
            is_streamed: false,
            placeholders: Vec::new(),
            json_error: None,
        }
    }

    /// Creates a `GET` request.
    pub fn get(url: impl Into<String>) -> Self {
        Self::new("GET", url)
    }

    /// Creates a `POST` request.
    pub fn post(url: impl Into<String>) -> Self {
        Self::new("POST", url)
    }

    /// Creates a `PUT` request.
    pub fn put(url: impl Into<String>) -> Self {
        Self::new("PUT", url)
    }

    /// Creates a `PATCH` request.
    pub fn patch(url: impl Into<String>) -> Self {
        Self::new("PATCH", url)
    }

    /// Creates a `DELETE` request.
    pub fn delete(url: impl Into<String>) -> Self {
        Self::new("DELETE", url)
    }

    /// Adds a header.
    pub fn header(self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.with_header(name.into(), value.into(), None)
    }

    /// Adds a header whose value is `prefix` followed by a secret that `granary secret` set. The host inserts the secret
    /// when it sends the request, so it never enters the grain's memory.
    pub fn secret_header(self, name: impl Into<String>, prefix: impl Into<String>, secret: impl Into<String>) -> Self {
        self.with_header(name.into(), prefix.into(), Some(secret.into()))
    }

    /// Adds `Authorization: Bearer` with the secret of this name.
    pub fn bearer_secret(self, secret: impl Into<String>) -> Self {
        self.secret_header("authorization", "Bearer ", secret)
    }

    /// Appends a parameter to the URL's query, whose value is a secret that was set with `--in query:NAME`.
    pub fn secret_query(mut self, name: &str, secret: impl Into<String>) -> Self {
        let (secret, text, place) = (secret.into(), "granary-secret", format!("query:{name}"));
        let base = self.url.split('#').next().unwrap_or_default();
        let separator = if base.contains('?') { '&' } else { '?' };
        self.url = format!("{base}{separator}{}={text}", percent_encode(name.as_bytes()));
        self.placeholders.push(Placeholder { secret, text, place });
        self
    }

    /// Sets the body.
    pub fn body(mut self, body: impl Into<Vec<u8>>) -> Self {
        (self.body, self.json_error) = (body.into(), None);
        self
    }

    /// Sets a JSON body, and `Content-Type: application/json` unless the request has a content type.
    pub fn json(mut self, value: &(impl Serialize + ?Sized)) -> Self {
        let what = format_args!("the request body");
        (self.body, self.json_error) = finite::to_json_or_reason(value, what);
        let mut names = self.headers.iter().map(|header| &header.name);
        if names.any(|name| name.eq_ignore_ascii_case("content-type")) {
            return self;
        }
        self.header("content-type", "application/json")
    }

    /// Sets the timeout for all attempts together: 30 s by default, and at most 300 s. For a streamed response, it
    /// applies to the head and to each chunk.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout_ms = Some(millis(timeout));
        self
    }

    /// Disables retries, for a server that ignores `Idempotency-Key`. If the host fails after it may have sent the
    /// request, the task gets the error `unknown`.
    pub fn at_most_once(mut self) -> Self {
        self.at_most_once = true;
        self
    }

    pub(crate) fn check(&self) -> Result<(), EffectError> {
        (self.json_error.as_ref()).map_or(Ok(()), |why| Err(EffectError::new("bad_request", why)))
    }

    fn with_header(mut self, name: String, value: String, secret: Option<String>) -> Self {
        self.headers.push(Header { name, value, secret });
        self
    }
}

/// Escapes all but the unreserved characters of RFC 3986.
pub(crate) fn percent_encode(bytes: &[u8]) -> String {
    let encode = |byte: &u8| match byte.is_ascii_alphanumeric() || b"-._~".contains(byte) {
        true => char::from(*byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    bytes.iter().map(encode).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{json, to_value};

    use super::*;

    #[test]
    fn a_request_has_the_json_form_of_the_wit_interface() {
        let plain = json!({"method": "GET", "url": "https://a.example/", "headers": []});
        assert_eq!(to_value(Request::get("https://a.example/")).unwrap(), plain);
        let request = Request::post("https://a.example/")
            .bearer_secret("token")
            .json(&[1])
            .timeout(Duration::from_micros(1500))
            .at_most_once();
        assert_eq!(request.body, b"[1]");
        let headers = json!([
            {"name": "authorization", "value": "Bearer ", "secret": "token"},
            {"name": "content-type", "value": "application/json"},
        ]);
        assert_eq!(
            to_value(request).unwrap(),
            json!({"method": "POST", "url": "https://a.example/", "headers": headers, "timeout_ms": 2, "at_most_once": true})
        );
    }

    #[test]
    fn json_keeps_an_explicit_content_type() {
        let request = Request::patch("/").header("Content-Type", "application/merge-patch+json");
        assert_eq!(request.json(&1).headers.len(), 1);
    }

    #[test]
    fn a_body_without_a_json_form_is_refused() {
        let body = std::collections::BTreeMap::from([((1, 2), 3)]);
        let checked = Request::post("/").json(&body).check();
        assert_eq!(checked.unwrap_err().code, "bad_request");
    }
}

//! The result of an outgoing HTTP request.

use std::borrow::Cow;
use std::fmt;

use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::Bytes;

/// The result of an HTTP request, as a test's mock server returns it. Every response is `Ok`, whatever its status.
pub type FetchResult = Result<Response, FetchError>;

/// An HTTP response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Response {
    /// The status code. Redirects are not followed.
    pub status: u16,
    /// The names and values of the headers, in order.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub body: Bytes,
}

impl Response {
    /// Creates a response without headers, for a mock server in a test.
    ///
    /// ```
    /// use granary_sdk::effects::Response;
    ///
    /// let response = Response::new(200, "[1, 2]");
    /// assert!(response.is_success());
    /// assert_eq!(response.json::<Vec<u8>>().unwrap(), [1, 2]);
    /// ```
    pub fn new(status: u16, body: impl Into<Vec<u8>>) -> Self {
        Self {
            status,
            headers: Vec::new(),
            body: Bytes(body.into()),
        }
    }

    /// Returns whether the status is 2xx.
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// Returns the value of the first header with this name, ignoring case.
    pub fn header(&self, name: &str) -> Option<&str> {
        find_header(&self.headers, name)
    }

    /// Returns the body as text, with invalid UTF-8 replaced.
    pub fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.body)
    }

    /// Parses the body as JSON.
    ///
    /// # Errors
    /// If the body is not valid JSON for a `T`.
    pub fn json<T: DeserializeOwned>(&self) -> serde_json::Result<T> {
        serde_json::from_slice(&self.body)
    }
}

pub(crate) fn find_header<'h>(headers: &'h [(String, String)], name: &str) -> Option<&'h str> {
    let found = headers.iter().find(|(own, _)| own.eq_ignore_ascii_case(name));
    found.map(|(_, value)| value.as_str())
}

/// The error of an HTTP request that got no response. The server may still have processed the request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FetchError {
    /// The error code: `timeout`, `connect_failed`, `response_too_large`, `origin_not_allowed`, `address_not_allowed`,
    /// `unknown_secret` or `unknown`.
    pub code: String,
    /// Human-readable message.
    pub message: String,
}

impl FetchError {
    /// Creates an error, for a mock server in a test.
    pub fn new(code: impl Into<String>, message: impl Into<String>) -> Self {
        Self {
            code: code.into(),
            message: message.into(),
        }
    }
}

impl fmt::Display for FetchError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.code, self.message)
    }
}

impl std::error::Error for FetchError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_is_read_from_the_json_form_of_the_wit_interface() {
        let json = r#"{"Ok": {"status": 201, "headers": [["etag", "1"]], "body": "WzFd"}}"#;
        let response = serde_json::from_str::<FetchResult>(json).unwrap().unwrap();
        assert!(response.is_success());
        assert_eq!(response.header("ETag"), Some("1"));
        assert_eq!(response.json::<Vec<u8>>().unwrap(), [1]);
        let failed: FetchResult = serde_json::from_str(r#"{"Err": {"code": "timeout", "message": "30 s"}}"#).unwrap();
        assert_eq!(failed, Err(FetchError::new("timeout", "30 s")));
    }
}

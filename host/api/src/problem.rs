//! The body of every error response.

use std::borrow::Cow;

use serde_json::value::RawValue;

responses! {
    /// A problem document (RFC 9457). It borrows its strings, because an overloaded host writes little else.
    pub struct Problem<'a> {
        pub r#type: Cow<'a, str>,
        pub title: Cow<'a, str>,
        pub status: u16,
        pub code: Cow<'a, str>,
        pub detail: Cow<'a, str>,
        pub request_id: String,
        pub committed: Cow<'a, str>,
        pub retryable: bool,
        /// A guest's own error, or the list of a module's breaking changes.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub error: Option<Box<RawValue>>,
    }
}

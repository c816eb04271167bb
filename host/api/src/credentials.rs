//! `POST /v1/dev/token`: tokens for end users, under `granary dev`.

use serde_json::{Map, Value};

responses! {
    pub struct UserToken {
        pub token: String,
        /// In seconds.
        pub expires_in: u64,
    }
}

requests! {
    pub struct UserTokenRequest {
        pub subject: String,
        #[serde(default)]
        pub claims: Map<String, Value>,
        /// A duration such as `10m`.
        pub valid: Option<String>,
    }
}

//! `/v1/config/{type}`: a type's configuration values, secrets and allowed origins.

use std::collections::BTreeMap;

responses! {
    pub struct TypeConfig {
        pub r#type: String,
        pub values: BTreeMap<String, String>,
        pub secrets: BTreeMap<String, Secret>,
        pub origins: BTreeMap<String, AllowedOrigin>,
    }

    pub struct Secret {
        pub origin: String,
        /// The only part of a request that it is sent in.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub place: Option<String>,
        /// How the text of a key is decoded.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub encoding: Option<String>,
        /// Why the secret cannot be decrypted.
        pub problem: Option<String>,
    }

    pub struct AllowedOrigin {
        /// Whether it may resolve to a private address.
        pub private: bool,
    }
}

requests! {
    pub struct ValueRequest {
        pub value: String,
    }

    pub struct SecretRequest {
        pub value: String,
        pub origin: String,
        /// `header:NAME`, `basic`, `path`, `query:NAME` or `form:NAME`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub place: Option<String>,
        /// `base64` or `hex`, for a binary key.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub encoding: Option<String>,
        #[serde(default)]
        pub new_key: bool,
    }

    pub struct OriginRequest {
        #[serde(default)]
        pub private: bool,
    }
}

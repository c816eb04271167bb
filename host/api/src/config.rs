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
        #[serde(default)]
        pub new_key: bool,
    }

    pub struct OriginRequest {
        #[serde(default)]
        pub private: bool,
    }
}

//! The types' configuration, which the test keeps. Every origin is allowed.

use std::future::ready;
use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::guest::Refusal;
use granary_core::guest::wit::tokens::{Grant, Revocation};
use granary_core::id::GrainType;
use granary_grain::environment::{Config, Pending, RequestOptions};
use granary_local::Configs;
use granary_outgoing::Request;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::pipe;

pub(crate) struct AllTypes;

struct OneType(GrainType);

#[derive(Deserialize)]
#[serde(untagged)]
enum Granted<T> {
    Value(T),
    Refused { code: Code, message: String },
}

impl Configs for AllTypes {
    fn of(&self, kind: &GrainType, _wall_ms: u64) -> Arc<dyn Config> {
        Arc::new(OneType(kind.clone()))
    }
}

impl OneType {
    fn ask<T: DeserializeOwned>(&self, about: &str, args: impl Serialize) -> T {
        pipe::send(&json!({ "is": "ask", "type": self.0.as_str(), "about": about, "args": args }));
        pipe::receive()
    }

    fn ask_for_tokens<T: DeserializeOwned>(&self, about: &str, args: impl Serialize) -> Result<T, CallFailure> {
        match self.ask(about, args) {
            Granted::Value(value) => Ok(value),
            Granted::Refused { code, message } => Err(CallFailure::before(code, message)),
        }
    }
}

impl Config for OneType {
    fn value(&self, name: &str) -> Option<String> {
        self.ask("value", name)
    }

    fn secret_key(&self, _: &str) -> Result<Vec<u8>, String> {
        Err("the test's process has the secrets, and does all cryptography".to_owned())
    }

    fn issue_token(&self, grant: Grant) -> Result<String, CallFailure> {
        self.ask_for_tokens("issue", grant)
    }

    fn revoke_tokens(&self, revocation: Revocation) -> Pending<'_, Result<(), CallFailure>> {
        Box::pin(ready(self.ask_for_tokens("revoke", revocation)))
    }

    fn grant_request(
        &self,
        head: &[u8],
        body: &[u8],
        check: &dyn Fn(RequestOptions<'_>) -> Result<(), Refusal>,
    ) -> Result<Arc<str>, Refusal> {
        let request = Request::parse(head, body.to_vec().into()).map_err(|failure| Refusal {
            code: failure.code.as_str(),
            message: failure.message,
        })?;
        check(RequestOptions {
            is_in_parts: request.is_in_parts(),
            stream_to: request.stream_to(),
        })?;
        Ok(request.origin().as_str().into())
    }
}

//! The types' configuration, which the test keeps. Every origin is allowed.

use std::future::ready;
use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::guest::Refusal;
use granary_core::id::GrainType;
use granary_grain::environment::{Config, Pending, RequestOptions};
use granary_local::Configs;
use granary_outgoing::Request;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::pipe;
use crate::values::text;

pub(crate) struct AllTypes;

struct OneType(GrainType);

#[derive(Deserialize)]
#[serde(untagged)]
enum Granted {
    Json(String),
    Refused { code: Code, message: String },
}

impl Configs for AllTypes {
    fn of(&self, kind: &GrainType, _wall_ms: u64) -> Arc<dyn Config> {
        Arc::new(OneType(kind.clone()))
    }
}

impl OneType {
    fn ask<T: DeserializeOwned>(&self, about: &str, args: &str) -> T {
        pipe::send(&json!({ "is": "ask", "type": self.0.as_str(), "about": about, "args": args }));
        pipe::receive()
    }

    fn ask_for_tokens(&self, about: &str, args: &[u8]) -> Result<Vec<u8>, CallFailure> {
        match self.ask(about, &text(args)) {
            Granted::Json(json) => Ok(json.into_bytes()),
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

    fn issue_token(&self, args: &[u8]) -> Result<Vec<u8>, CallFailure> {
        self.ask_for_tokens("issue", args)
    }

    fn revoke_tokens<'a>(&'a self, args: &'a [u8]) -> Pending<'a, Result<Vec<u8>, CallFailure>> {
        Box::pin(ready(self.ask_for_tokens("revoke", args)))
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

//! The types' configuration, which the test keeps. Every origin is allowed.

use std::future::ready;
use std::sync::Arc;

use granary_core::api::CallFailure;
use granary_core::guest::Refusal;
use granary_core::guest::wit::tokens::{Grant, Revocation};
use granary_core::id::GrainType;
use granary_grain::environment::{Config, Pending, RequestOptions};
use granary_grain::sessions::Permissions;
use granary_local::Configs;
use granary_outgoing::Request;

use crate::sessions::{Configured, Tokens};

pub(crate) struct AllTypes(pub(crate) Arc<Tokens>);

struct OneType {
    kind: GrainType,
    tokens: Arc<Tokens>,
}

impl Configs for AllTypes {
    fn of(&self, kind: &GrainType, wall_ms: u64) -> Arc<dyn Config> {
        self.0.set_time(wall_ms);
        let (kind, tokens) = (kind.clone(), self.0.clone());
        Arc::new(OneType { kind, tokens })
    }
}

impl Config for OneType {
    fn value(&self, name: &str) -> Option<String> {
        Configured.value(&self.kind, name)
    }

    fn secret_key(&self, _: &str) -> Result<Vec<u8>, String> {
        Err("the test's process has the secrets".to_owned())
    }

    fn issue_token(&self, grant: Grant) -> Result<String, CallFailure> {
        self.tokens.issue(&self.kind, grant)
    }

    fn revoke_tokens(&self, revocation: Revocation) -> Pending<'_, Result<(), CallFailure>> {
        Box::pin(ready(self.tokens.revoke(&self.kind, &revocation)))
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
            is_at_most_once: request.is_at_most_once(),
            stream_to: request.stream_to(),
        })?;
        Ok(request.origin().as_str().into())
    }
}

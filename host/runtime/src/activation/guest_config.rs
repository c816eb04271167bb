//! A type's configuration, as one turn of its guest sees it.

use std::sync::Arc;

use bytes::Bytes;
use granary_core::api::CallFailure;
use granary_core::guest::Refusal;
use granary_core::guest::wit::tokens::{Grant, Revocation};
use granary_core::id::GrainType;
use granary_grain::environment::{Config, Pending, RequestOptions};
use granary_outgoing::{Failure, Request};

use super::Parts;
use crate::type_config::{TypeConfig, TypeConfigs};

struct GuestConfig {
    configs: Arc<TypeConfigs>,
    kind: GrainType,
    config: Arc<TypeConfig>,
}

pub(super) fn of(parts: &Parts, kind: &GrainType) -> Arc<dyn Config> {
    Arc::new(GuestConfig {
        configs: parts.configs.clone(),
        kind: kind.clone(),
        config: parts.configs.of(kind),
    })
}

impl Config for GuestConfig {
    fn value(&self, name: &str) -> Option<String> {
        self.config.values.get(name).cloned()
    }

    fn secret_key(&self, name: &str) -> Result<Vec<u8>, String> {
        self.configs.secret_key(&self.kind, &self.config, name)
    }

    fn issue_token(&self, grant: Grant) -> Result<String, CallFailure> {
        self.configs.issue_user_token(&self.kind, grant)
    }

    fn revoke_tokens(&self, revocation: Revocation) -> Pending<'_, Result<(), CallFailure>> {
        Box::pin(self.configs.revoke_for_guest(&self.kind, revocation))
    }

    fn grant_request(
        &self,
        head: &[u8],
        body: &[u8],
        check: &dyn Fn(RequestOptions<'_>) -> Result<(), Refusal>,
    ) -> Result<Arc<str>, Refusal> {
        let request = Request::parse(head, Bytes::copy_from_slice(body)).map_err(refusal)?;
        check(RequestOptions {
            is_in_parts: request.is_in_parts(),
            is_at_most_once: request.is_at_most_once(),
            stream_to: request.stream_to(),
        })?;
        self.configs
            .grant(&self.kind, &self.config, &request)
            .map_err(refusal)?;
        Ok(request.origin().as_str().into())
    }
}

fn refusal(failure: Failure) -> Refusal {
    Refusal {
        code: failure.code.as_str(),
        message: failure.message,
    }
}

//! The types' configuration and secrets, as the engine asks for them. Every origin is allowed.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::sync::Arc;

use granary_core::api::CallFailure;
use granary_core::guest::Refusal;
use granary_core::guest::wit::tokens::{Grant, Revocation};
use granary_core::id::GrainType;
use granary_grain::environment::{Config, Pending, RequestOptions};
use granary_grain::sessions::Permissions;
use granary_local::{Configs, Sessions};

use crate::Grain;

use super::notebook::Notebook;
use super::{Host, requests};

/// By type and name.
type ByName<T> = BTreeMap<(String, String), T>;

#[derive(Debug, Default)]
pub(super) struct Settings {
    pub(super) values: ByName<String>,
    pub(super) secrets: ByName<Vec<u8>>,
    /// The errors for secrets that were not set. A webhook's response hides them, so a failing test prints them.
    pub(super) missing_secrets: BTreeSet<String>,
    pub(super) sessions: Sessions,
}

impl Host {
    /// Sets a value for [`Context::config`](crate::Context::config) in grains of type `G`.
    pub fn set_config<G: Grain>(&self, name: &str, value: &str) {
        let values = &mut self.notes().settings.values;
        values.insert((G::NAME.to_owned(), name.to_owned()), value.to_owned());
    }
}

pub(super) struct AllTypes(pub(super) Arc<Notebook>);

impl Configs for AllTypes {
    fn of(&self, kind: &GrainType, _wall_ms: u64) -> Arc<dyn Config> {
        Arc::new(OneType(Arc::clone(&self.0), kind.clone()))
    }
}

struct OneType(Arc<Notebook>, GrainType);

impl Config for OneType {
    fn value(&self, name: &str) -> Option<String> {
        self.0.lock().settings.value(&self.1, name)
    }

    fn secret_key(&self, name: &str) -> Result<Vec<u8>, String> {
        let place = (self.1.as_str().to_owned(), name.to_owned());
        let key = self.0.lock().settings.secrets.get(&place).cloned();
        key.ok_or_else(|| {
            let why = format!("the secret `{name}` of `{}` is not set: call `host.set_secret`", self.1);
            self.0.lock().settings.missing_secrets.insert(why.clone());
            why
        })
    }

    fn issue_token(&self, grant: Grant) -> Result<String, CallFailure> {
        self.0.lock().issue_token(&self.1, grant)
    }

    fn revoke_tokens(&self, revocation: Revocation) -> Pending<'_, Result<(), CallFailure>> {
        Box::pin(ready(self.0.lock().revoke_tokens(&self.1, &revocation)))
    }

    fn grant_request(
        &self,
        head: &[u8],
        body: &[u8],
        check: &dyn Fn(RequestOptions<'_>) -> Result<(), Refusal>,
    ) -> Result<Arc<str>, Refusal> {
        let request = requests::decode(head, &[]);
        requests::check(&request, body)?;
        check(RequestOptions {
            is_in_parts: request.is_streamed,
            is_at_most_once: request.at_most_once,
            stream_to: None,
        })?;
        Ok(Vec::from_iter(request.url.split('/').take(3)).join("/").into())
    }
}

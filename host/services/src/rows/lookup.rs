//! Checks a caller's lookup against its type's current revision, and has the coordinator read its page or its count.
//!
//! **Not here:** which lookups are valid, and what their pages show ([`granary_grain::rows::lookup`]).

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use granary_api::rows::{Count, Lookup, Page};
use granary_base::boxed;
use granary_core::api::{CallFailure, Code, Committed};
use granary_core::id::GrainType;
use granary_core::identity::User;
use granary_grain::rows::filling::PAGE_BYTES;
use granary_grain::rows::footprint::Footprint;
use granary_grain::rows::gaps::MISSING_KEYS;
use granary_grain::rows::lookup::{Plan, without_type};
use granary_runtime::modules::Deployment;
use granary_storage::{LACKING_KEYS, RESPONSE_BYTES};
use tokio::time::Instant;

use super::RowService;

// One round of the replicas must be able to fill a page, and to name the grains that it lacks.
const _: () = assert!(RESPONSE_BYTES >= PAGE_BYTES && LACKING_KEYS >= MISSING_KEYS);

/// A lookup that its caller may make.
#[derive(Clone, Debug)]
pub struct Prepared {
    pub deployment: Arc<Deployment>,
    plan: Plan,
}

impl Deref for Prepared {
    type Target = Plan;

    fn deref(&self) -> &Plan {
        &self.plan
    }
}

impl Prepared {
    /// Equal for lookups that have the same results.
    pub(crate) fn identity(&self) -> Vec<u8> {
        let what = (self.deployment.revision, self.index.id, &self.range, &self.rest);
        granary_cluster::encode(&(what, self.limit, self.is_count, self.is_partial, &self.visible)).to_vec()
    }
}

impl RowService {
    /// Checks a lookup against the type's current revision.
    #[boxed]
    pub async fn prepare(
        &self,
        kind: &GrainType,
        name: &str,
        lookup: &Lookup,
        user: Option<&User>,
    ) -> Result<Prepared, CallFailure> {
        let revisions = self.modules.find(kind).await;
        let used = revisions.as_ref().ok().map(|it| it.current().revision);
        let failure = match revisions.and_then(|it| it.deployed()) {
            Ok(deployment) => match Plan::new(&deployment, name, lookup, user) {
                Ok(plan) => return Ok(Prepared { deployment, plan }),
                Err(failure) => failure,
            },
            Err(failure) => without_type(failure, kind, name, user),
        };
        // A deploy that this host has not heard of may allow the lookup. A user waits for that answer also if the type
        // does not exist, and so cannot tell which names do.
        if matches!(failure.code, Code::Forbidden | Code::UnknownIndex) {
            self.modules.confirm_current(kind, used).await?;
        }
        Err(failure)
    }

    /// Prepares a lookup and returns its page, both within `timeout`.
    pub async fn prepare_and_look_up<E: From<CallFailure>>(
        self: &Arc<Self>,
        prepare: impl Future<Output = Result<Prepared, E>>,
        timeout: Duration,
    ) -> Result<Page, E> {
        let (prepared, left) = prepare_within(prepare, timeout).await?;
        Ok(self.look_up(&prepared, left).await?.0)
    }

    /// Likewise for a count.
    pub async fn prepare_and_count<E: From<CallFailure>>(
        self: &Arc<Self>,
        prepare: impl Future<Output = Result<Prepared, E>>,
        timeout: Duration,
    ) -> Result<(Count, Footprint), E> {
        let (prepared, left) = prepare_within(prepare, timeout).await?;
        Ok(self.count_range(&prepared, left).await?)
    }

    /// Returns a lookup's page or count as JSON, whether that is complete, and what it depends on.
    pub(crate) async fn evaluate(
        self: &Arc<Self>,
        lookup: &Prepared,
        timeout: Duration,
    ) -> Result<(String, bool, Footprint), CallFailure> {
        if lookup.is_count {
            let (count, footprint) = self.count_range(lookup, timeout).await?;
            return Ok((granary_api::encode(&count), count.complete, footprint));
        }
        let (page, bound) = self.look_up(lookup, timeout).await?;
        Ok((
            granary_api::encode(&page),
            page.complete,
            Footprint::of_page(&page, bound),
        ))
    }

    /// Returns a count, and what it depends on.
    #[boxed]
    pub async fn count_range(
        self: &Arc<Self>,
        lookup: &Prepared,
        timeout: Duration,
    ) -> Result<(Count, Footprint), CallFailure> {
        self.host.metrics.lookups.inc();
        let counted = self.coordinator().count(&lookup.deployment.kind, lookup, timeout).await;
        counted.inspect_err(|_| self.host.metrics.failed_lookups.inc())
    }

    /// Returns a lookup's page, and the entry at which it ends unless it is the last.
    #[boxed]
    pub async fn look_up(
        self: &Arc<Self>,
        lookup: &Prepared,
        timeout: Duration,
    ) -> Result<(Page, Option<Vec<u8>>), CallFailure> {
        self.host.metrics.lookups.inc();
        let current = lookup.deployment.deployed();
        let found = self.coordinator().look_up(current, lookup, timeout).await;
        found.inspect_err(|_| self.host.metrics.failed_lookups.inc())
    }
}

/// Returns the prepared lookup, and what is left of `timeout`.
async fn prepare_within<E: From<CallFailure>>(
    prepare: impl Future<Output = Result<Prepared, E>>,
    timeout: Duration,
) -> Result<(Prepared, Duration), E> {
    let began = Instant::now();
    let prepared = tokio::time::timeout(timeout, prepare).await;
    let prepared = prepared.map_err(|_| CallFailure::deadline(Committed::No))??;
    Ok((prepared, timeout.saturating_sub(began.elapsed())))
}

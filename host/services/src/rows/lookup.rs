//! Reads the page of a caller's lookup from the replicas.
//!
//! **Not here:** which lookups are valid, and what their pages show ([`granary_grain::rows::lookup`]).

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use granary_api::rows::{Lookup, Page};
use granary_base::boxed;
use granary_core::api::{CallFailure, Code, Committed};
use granary_core::id::GrainType;
use granary_core::identity::User;
use granary_grain::rows::filling::{Filling, PAGE_BYTES};
use granary_grain::rows::gaps::{Gaps, MISSING_KEYS};
use granary_grain::rows::lookup::{Plan, without_type};
use granary_protocol::rows::check::Checks;
use granary_runtime::modules::Deployment;
use granary_storage::{LACKING_KEYS, RESPONSE_BYTES};
use tokio::time::Instant;

use super::doubts::Doubt;
use super::duplicates::first_doubled;
use super::{Reading, RowService};

// One round of the replicas must be able to fill a page, and to name the grains that it lacks.
const _: () = assert!(RESPONSE_BYTES >= PAGE_BYTES && LACKING_KEYS >= MISSING_KEYS);

/// How long a lookup waits for an index to become complete. Small ones are, that soon after their deploy.
const COMPLETION_WAIT: Duration = Duration::from_secs(2);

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
    /// Equal for lookups that have the same pages.
    pub(crate) fn identity(&self) -> Vec<u8> {
        let what = (self.deployment.revision, self.index.id, &self.range, &self.rest);
        granary_cluster::encode(&(what, self.limit, self.is_partial, &self.visible)).to_vec()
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
        let found = self.modules.find(kind).await.and_then(|it| it.deployed());
        let deployment = found.map_err(|failure| without_type(failure, kind, name, user))?;
        let failure = match Plan::new(&deployment, name, lookup, user) {
            Ok(plan) => return Ok(Prepared { deployment, plan }),
            Err(failure) => failure,
        };
        match failure.code {
            // No refusal of a user waits for other hosts, so that users cannot tell which names exist.
            Code::Forbidden => self.modules.refuse_if_behind(&deployment)?,
            Code::UnknownIndex => self.modules.confirm_current(&deployment).await?,
            _ => {}
        }
        Err(failure)
    }

    /// Prepares a lookup and returns its page, both within `timeout`.
    pub async fn prepare_and_look_up<E: From<CallFailure>>(
        self: &Arc<Self>,
        prepare: impl Future<Output = Result<Prepared, E>>,
        timeout: Duration,
    ) -> Result<Page, E> {
        let began = Instant::now();
        let prepared = tokio::time::timeout(timeout, prepare).await;
        let prepared = prepared.map_err(|_| CallFailure::deadline(Committed::No))??;
        let (page, _) = self.look_up(&prepared, timeout.saturating_sub(began.elapsed())).await?;
        Ok(page)
    }

    /// Returns a lookup's page, and the entry at which it ends unless it is the last.
    #[boxed]
    pub async fn look_up(
        self: &Arc<Self>,
        lookup: &Prepared,
        timeout: Duration,
    ) -> Result<(Page, Option<Vec<u8>>), CallFailure> {
        let (kind, now, metrics) = (&lookup.deployment.kind, Instant::now(), &self.host.metrics);
        metrics.lookups.inc();
        let mut reading = Reading {
            kind: kind.clone(),
            index: lookup.index.clone(),
            range: lookup.rest.clone(),
            limit: lookup.limit,
            wait_until: now
                + if lookup.is_partial {
                    COMPLETION_WAIT / 10
                } else {
                    COMPLETION_WAIT
                }
                .min(timeout / 2),
            waits_for_grains: !lookup.is_partial,
            deadline: now + timeout,
        };
        let (mut filling, mut gaps, mut checks) = (Filling::new(lookup.limit), Gaps::default(), Checks::default());
        let mut doubled = None;
        loop {
            let mut read = self.page(&reading).await?;
            doubled = doubled.or_else(|| first_doubled(&lookup.index, &read.page.rows));
            read.page.truncate(filling.room);
            lookup.fill(&mut filling, read.page.rows, read.page.bound);
            gaps.add(read.gaps);
            checks.add(read.checks);
            match filling.next_round(now.elapsed() < timeout / 2) {
                Some((bound, entries)) if gaps.is_empty() || lookup.is_partial => {
                    (reading.range, reading.limit) = (reading.range.after(bound), entries);
                }
                _ => break,
            }
        }
        if !gaps.is_empty() {
            metrics.incomplete_lookups.inc();
        }
        let mut missing = lookup.missing(kind, &gaps)?;
        if missing.is_empty() && lookup.index.is_unique {
            let mut doubt = self
                .doubt_uniqueness(&lookup.deployment, &lookup.index, checks, reading.wait_until)
                .await;
            // Other hosts may already run a revision without the index.
            if let Some(row) = doubled.filter(|_| doubt.is_none()) {
                let found = self.duplicate(kind, &lookup.index, &row).await?;
                doubt = found.map(|_| Doubt::Duplicates([row].into()));
            }
            missing.extend(doubt.map(|doubt| doubt.missing(kind, lookup.audience())));
        }
        Ok((lookup.page(&filling, &gaps, missing)?, filling.bound))
    }
}

//! The unique indexes that a new row has to respect. They are the cluster's, even on a host that lags behind a deploy.

use std::sync::{Arc, Weak};

use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainType;
use granary_grain::environment::Constraints;
use granary_protocol::rows::layout::IndexId;

use super::{ConsensusFuture, Deployment, Modules, Shared, TypeRevisions};

/// The results of the [checks](granary_protocol::rows::check) of unique indexes.
pub trait IndexChecks: Send + Sync {
    /// Makes sure that no lookup trusts a check of an index from before this version of the table, which lacks it.
    fn void(
        self: Arc<Self>,
        kind: GrainType,
        index: IndexId,
        version: u64,
    ) -> ConsensusFuture<'static, Result<(), CallFailure>>;
}

impl Shared {
    /// Prepares the unique indexes that `next` adds. An earlier revision may have had one, and a host that never ran the
    /// current one would still vouch for it.
    pub(super) async fn void_earlier_checks(&self, next: &Deployment) -> Result<(), CallFailure> {
        let checks = self.index_checks.get().and_then(Weak::upgrade);
        let Some((checks, revisions)) = checks.zip(self.revisions(&next.kind)) else {
            return Ok(());
        };
        let (version, current) = revisions.current_with_version();
        for (spec, index) in next.contract.indexes() {
            if index.is_unique && current.contract.index_by_id(index.id).is_none() {
                let voided = checks.clone().void(next.kind.clone(), index.id, version).await;
                voided.map_err(|failure| {
                    let detail = format!(
                        "cannot add the unique index `{}` to `{}`: {}",
                        spec.name, next.kind, failure.detail
                    );
                    CallFailure::before(failure.code, detail)
                })?;
            }
        }
        Ok(())
    }
}

impl Modules {
    /// Called once, before the first deploy.
    pub fn set_index_checks(&self, checks: Weak<dyn IndexChecks>) {
        self.shared.index_checks.get_or_init(|| checks);
    }

    /// Waits only on a host that has just started or joined, or lags.
    pub(crate) async fn constraints(&self, revisions: &Arc<TypeRevisions>) -> Result<Constraints, CallFailure> {
        // Checks do not wait for a host that is no member, and later replicas do not have their fences.
        let (newest, least) = self.shared.newest_since_absence().await?;
        let (table_version, current) = revisions.current_with_version();
        let mut constraints = Constraints {
            current: current.contract.clone(),
            awaited: None,
            table_version,
        };
        if table_version >= newest.version {
            return Ok(constraints);
        }
        if let Some(next) = newest
            .table
            .current(revisions.kind())
            .filter(|it| it.module != current.module)
        {
            let Some(awaited) = Box::pin(self.prompt_contract(revisions, next.revision)).await else {
                // Mostly no host runs the revision yet, and no check of its indexes can begin without this one.
                let unknown = || CallFailure::before(Code::Overloaded, "the grain's host is catching up with a deploy");
                return (table_version >= least).then_some(constraints).ok_or_else(unknown);
            };
            constraints.awaited = Some(awaited);
        }
        constraints.table_version = newest.version;
        Ok(constraints)
    }

    /// Why this host has last failed to switch to a type's current revision.
    pub(crate) fn switch_failure(&self, revisions: &TypeRevisions) -> Option<CallFailure> {
        let failed = self.shared.failed();
        failed.get(revisions.kind()).map(|(.., failure)| failure.clone())
    }
}

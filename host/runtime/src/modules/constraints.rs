//! The unique indexes that a new row has to respect. They are the cluster's, even on a host that lags behind a deploy.

use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_schema::description::Contract;

use super::{Modules, TypeRevisions};

/// A type's contracts as of one version of the table of revisions.
pub(crate) struct Constraints {
    /// Of the revision that is current on this host, whichever one the grain runs.
    pub(crate) current: Arc<Contract>,
    /// Of the revision that is current in the cluster, if that is another one.
    pub(crate) awaited: Option<Arc<Contract>>,
    /// See [`Row::table_version`](granary_core::system::Row::table_version).
    pub(crate) table_version: u64,
}

impl Modules {
    /// Waits only on a host that has just started or joined, or lags.
    pub(crate) async fn constraints(&self, revisions: &Arc<TypeRevisions>) -> Result<Constraints, CallFailure> {
        // Checks do not wait for a host that is no member, and its own replicas do not have their fences yet.
        let at_join = self.shared.version_at_join().await?;
        let (table_version, current) = revisions.current_with_version();
        let mut constraints = Constraints {
            current: current.contract.clone(),
            awaited: None,
            table_version,
        };
        let newest = self.shared.newest();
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
                return (table_version >= at_join).then_some(constraints).ok_or_else(unknown);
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

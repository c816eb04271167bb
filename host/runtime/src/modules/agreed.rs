//! Deploys and rollbacks in a cluster: revisions that are ready here become current when the hosts have agreed on them.
//!
//! **Not here:** how this host follows the others (`following`).

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use granary_base::boxed;
use granary_base::clock;
use granary_core::api::CallFailure;
use granary_core::id::{GrainType, ModuleHash, Revision};
use granary_protocol::format_level::FormatLevel;
use granary_storage::ModuleRecord;
use tokio::sync::MutexGuard;

use super::switching::DEPLOY_TRIES;
use super::table::{Consensus, EditTarget, Table, TypeEdit};
use super::{Modules, Shared};

impl Modules {
    /// Keeps deploys from running while the returned guard is held.
    #[boxed]
    pub async fn without_deploys(&self) -> MutexGuard<'_, ()> {
        self.shared.deploying.lock().await
    }

    /// Returns the format level that a restart's binary must support: the cluster's, or the newest on a standalone host.
    ///
    /// It is a lower bound, as another host may learn of a raise up to a second earlier.
    pub fn format_level(&self) -> FormatLevel {
        let cluster = self.shared.agreement.get();
        cluster.map_or(FormatLevel::NEWEST, |cluster| cluster.format_level())
    }

    /// All types' revisions and the current ones: the cluster's as far as this host knows, or from a quorum if
    /// `is_fresh`. They include old revisions that only other hosts keep.
    #[boxed]
    pub async fn agreed_revisions(
        &self,
        is_fresh: bool,
    ) -> Result<(Vec<ModuleRecord>, Vec<(GrainType, Revision)>), CallFailure> {
        if let Some(by) = self.shared.agreement.get().filter(|_| is_fresh || self.adopted() == 0) {
            self.shared.hear(by.read().await?);
        }
        let mut table = self.shared.newest().table.clone();
        if table.is_empty() {
            table = self.table()?;
        }
        let (mut records, mut currents) = (Vec::new(), Vec::new());
        for kind in table.kinds() {
            let (row, current) = table.row(&kind);
            records.extend(row);
            currents.push((kind, current));
        }
        Ok((records, currents))
    }

    /// A module's bytes, from another host if this one lacks them.
    #[boxed]
    pub async fn any_bytes(&self, module: ModuleHash) -> Result<Vec<u8>, CallFailure> {
        self.shared.pull(module).await
    }

    /// This host's revisions, as a table.
    pub fn table(&self) -> Result<Table, CallFailure> {
        self.shared.stored_table()
    }
}

impl Shared {
    /// Has the hosts agree on `edits`, under the lock on deploys. Returns the revisions that they have led to, or `None`
    /// if another change of one of the types came first. A deploy that was rolled back counts too, because it may have
    /// had an index checked: it has taken a revision number that was `unused`.
    pub(super) async fn edit_agreed(
        self: &Arc<Self>,
        by: &Arc<dyn Consensus>,
        edits: Vec<TypeEdit>,
        unused: Vec<(GrainType, Revision)>,
    ) -> Result<Option<Vec<ModuleRecord>>, CallFailure> {
        let mut forgotten = Vec::new();
        for edit in edits.iter().filter(|edit| matches!(edit.to, EditTarget::Module(_))) {
            forgotten.push((edit.kind.clone(), self.forgotten(by, &edit.kind).await));
        }
        let is_overtaken = move |table: &Table| unused.iter().any(|(kind, next)| table.has_revision(kind, *next));
        // Repeated only if a deploy of other types has taken the time.
        for _ in 0..DEPLOY_TRIES {
            let newest = self.newest();
            let at_ms = newest.table.next_time(clock::wall_millis());
            if newest.table.edited(&edits, at_ms).is_none() || is_overtaken(&newest.table) {
                break;
            }
            let (asked, forgotten, is_overtaken) = (edits.clone(), forgotten.clone(), is_overtaken.clone());
            let change = move |table: &Table| {
                let next = table.edited(&asked, at_ms).filter(|_| !is_overtaken(table))?;
                Some(
                    forgotten
                        .iter()
                        .fold(next, |next, (kind, forgotten)| next.without(kind, forgotten)),
                )
            };
            let agreed = by.edit(Arc::new(change)).await?;
            let results = agreed.table.results(&edits, at_ms);
            self.hear(agreed);
            for TypeEdit { kind, .. } in &edits {
                // The change is made whether or not this host can follow now. It keeps trying.
                if let Err(failure) = self.follow(kind).await {
                    tracing::warn!(%kind, %failure, "a revision is not ready on this host yet");
                }
            }
            if results.is_some() {
                return Ok(results);
            }
        }
        Ok(None)
    }

    /// Brings a type to the revision agreed on at this moment, with all that others have done. `upload` restores the
    /// current module if all hosts have lost it.
    pub(super) async fn meet(
        self: &Arc<Self>,
        by: &Arc<dyn Consensus>,
        kind: &GrainType,
        upload: Option<(ModuleHash, &Bytes)>,
    ) -> Result<(), CallFailure> {
        self.hear(by.edit(Arc::new(|_| None)).await?);
        let current = self.newest().table.current(kind).map(|record| record.module);
        if let Some((_, bytes)) = upload.filter(|(module, _)| Some(*module) == current) {
            self.put_module(bytes.clone()).await?;
        }
        // A missing module may be here by now.
        self.failed().remove(kind);
        self.follow(kind).await
    }

    /// Revisions in the table that no host keeps any more. Each host forgets old ones that none of its grains has, by
    /// storage's rule. As long as one host doesn't say, none is forgotten.
    async fn forgotten(self: &Arc<Self>, by: &Arc<dyn Consensus>, kind: &GrainType) -> BTreeSet<Revision> {
        let (records, _) = self.newest().table.row(kind);
        let mut forgotten: BTreeSet<Revision> = records.iter().map(|record| record.revision).collect();
        let Ok(kept) = self.kept(kind).await else {
            return BTreeSet::new();
        };
        forgotten.retain(|revision| !kept.contains(revision));
        if forgotten.is_empty() {
            return forgotten;
        }
        let Some(kept) = by.kept(kind).await else {
            return BTreeSet::new();
        };
        forgotten.retain(|revision| !kept.contains(revision));
        forgotten
    }
}

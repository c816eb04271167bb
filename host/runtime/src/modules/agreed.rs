//! Deploys and rollbacks in a cluster: a revision that is ready here becomes current when the hosts have agreed on it.
//!
//! **Not here:** how this host follows the others (`following`).

use std::collections::BTreeSet;
use std::sync::Arc;

use granary_base::clock;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainType, ModuleHash, Revision};
use granary_protocol::format_level::FormatLevel;
use granary_schema::description::Contract;
use granary_storage::{ModuleRecord, StorageError};
use tokio::sync::MutexGuard;

use super::table::{Consensus, Table};
use super::{Deployment, Modules, Shared, TypeRevisions, agree, tombstone};

/// How often a deploy is compared anew because another one came first.
const TRIES: usize = 5;

impl Modules {
    /// Keeps deploys from running while the returned guard is held.
    pub async fn without_deploys(&self) -> MutexGuard<'_, ()> {
        self.shared.deploying.lock().await
    }

    /// Returns the format level that new commits and deploys may use: the cluster's, or the newest on a standalone host.
    ///
    /// It is a lower bound. Another host may learn of a raise up to a second earlier, so state and modules of any level
    /// that this release supports must be accepted from peers.
    pub fn format_level(&self) -> FormatLevel {
        let cluster = self.shared.agreement.get();
        cluster.map_or(FormatLevel::NEWEST, |cluster| cluster.format_level())
    }

    /// All types' revisions and the current ones: the cluster's as far as this host knows, or from a quorum if
    /// `is_fresh`. They include old revisions that only other hosts keep.
    pub async fn agreed_revisions(
        &self,
        is_fresh: bool,
    ) -> Result<(Vec<ModuleRecord>, Vec<(GrainType, Revision)>), CallFailure> {
        if let Some(by) = self.shared.agreement.get().filter(|_| is_fresh || self.adopted() == 0) {
            self.shared.hear(by.read().await?);
        }
        let mut table = self.shared.newest().table.clone();
        if table.is_empty() {
            table = (self.table()).map_err(|error| CallFailure::before(Code::Internal, error.to_string()))?;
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
    pub async fn any_bytes(&self, module: ModuleHash) -> Result<Vec<u8>, CallFailure> {
        self.shared.pull(module).await
    }

    /// This host's revisions, as a table.
    pub fn table(&self) -> Result<Table, StorageError> {
        let storage = &self.shared.storage;
        Ok(Table::of(&storage.revisions()?, &storage.currents()?))
    }
}

impl Shared {
    /// [`Modules::deploy`] with the other hosts' agreement, under the lock on deploys.
    pub(super) async fn deploy_agreed(
        self: &Arc<Self>,
        by: &Arc<dyn Consensus>,
        kind: GrainType,
        bytes: Vec<u8>,
        allow_breaking: bool,
    ) -> Result<(Arc<Deployment>, bool), CallFailure> {
        let module = ModuleHash(*blake3::hash(&bytes).as_bytes());
        let (code, contract) = self.prepare(module, bytes.clone(), Contract::read_new).await?;
        // Older hosts cannot link the imports, and would not honour the rest.
        let description = &contract.description;
        let has_internal = description.methods.iter().any(|method| !method.visibility.is_public());
        if contract.undoes_failures() {
            let what = format!("a module of edition {}", description.edition);
            by.format_level()
                .require(FormatLevel::EDITIONS, Code::BadModule, &what)?;
        } else if code.imports_effects() || has_internal || description.has_topics_or_users() {
            let what = "a module that uses effects, configuration, unique IDs, topics, end users or internal methods";
            by.format_level().require_effects(Code::BadModule, what)?;
        } else if module == *tombstone::HASH {
            by.format_level()
                .require_effects(Code::EffectNotAllowed, "deleting a type")?;
        }
        by.publish(&bytes).await?;
        // Kept first: a current module that all hosts have lost is made good by deploying it again.
        let shared = self.clone();
        self.store(move || shared.storage.put_module(&bytes).map(drop)).await?;
        self.meet(by, &kind).await?;
        let at_ms = clock::wall_millis();
        for _ in 0..TRIES {
            let current = self.revisions(&kind).map(|revisions| revisions.current());
            if let Some(current) = current.as_ref().filter(|current| current.module == module) {
                return Ok((current.clone(), false));
            }
            if let Some(current) = current.as_ref().filter(|_| !allow_breaking) {
                agree(current, &contract)?;
            }
            let compared = current.map_or(Revision(0), |current| current.revision);
            let (of, forgotten) = (kind.clone(), self.forgotten(by, &kind).await);
            let change = move |table: &Table| {
                let next = table.deployed(&of, module, at_ms, compared)?;
                Some(next.without(&of, &forgotten))
            };
            let agreed = by.edit(Arc::new(change)).await?;
            let made = agreed.table.made(&kind, module, at_ms);
            self.hear(agreed);
            self.follow(&kind).await?;
            // Another host may have deployed the next one by now: this one is a revision all the same.
            if let Some(made) = made {
                let revisions = self.revisions(&kind).ok_or_else(|| self.missing(&kind))?;
                return Ok((self.revision(&revisions, made.revision, module).await?, true));
            }
        }
        let detail = format!("another deploy of `{kind}` is in progress: retry later");
        Err(CallFailure::before(Code::Overloaded, detail))
    }

    /// [`Modules::rollback`] with the other hosts' agreement, under the lock on deploys. `to` can run here.
    pub(super) async fn switch_agreed(
        self: &Arc<Self>,
        by: &Arc<dyn Consensus>,
        revisions: &TypeRevisions,
        (from, to): (Revision, &Arc<Deployment>),
    ) -> Result<(), CallFailure> {
        let (of, revision) = (revisions.kind().clone(), to.revision);
        let change = move |table: &Table| table.switched(&of, from, revision);
        let agreed = by.edit(Arc::new(change)).await?;
        let (_, current) = agreed.table.row(revisions.kind());
        self.hear(agreed);
        self.follow(revisions.kind()).await?;
        if current != to.revision {
            let kind = revisions.kind();
            let detail = format!("`{kind}` was changed concurrently: check its revisions and retry");
            return Err(CallFailure::before(Code::Overloaded, detail));
        }
        Ok(())
    }

    /// Brings a type to the revision agreed on at this moment, with all that others have done.
    pub(super) async fn meet(self: &Arc<Self>, by: &Arc<dyn Consensus>, kind: &GrainType) -> Result<(), CallFailure> {
        self.hear(by.edit(Arc::new(|_| None)).await?);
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

//! Deploys and rollbacks. Each type's [`Switch`] is planned first, which compiles its code and changes nothing. Then all
//! are applied in one step: one edit of the table, one storage batch, and one change of what calls see.
//!
//! **Not here:** the checks between planning and applying (`granary_services::deploy`).

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use granary_base::boxed;
use granary_base::clock;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainType, Revision};
use granary_storage::ModuleRecord;
use granary_wasm::unwrap_component;

use super::table::{EditTarget, Table, TypeEdit};
use super::{Deployment, Modules, Shared, TypeRevisions, refusal, tombstone};

/// How often a deploy is planned again because another one came first.
pub const DEPLOY_TRIES: usize = 5;

/// A planned change of one type's current revision.
#[derive(Clone, Debug)]
pub struct Switch {
    /// The revision that runs; `None` if the type is new, deleted or broken.
    pub from: Option<Arc<Deployment>>,
    /// The revision to run. A new one has no time yet, and its number is provisional.
    pub to: Arc<Deployment>,
    /// The module of a deploy; `None` in a rollback.
    pub module: Option<Bytes>,
    edit: TypeEdit,
}

impl Switch {
    /// False for a deploy of the module that is current already.
    pub fn is_change(&self) -> bool {
        self.edit.to != EditTarget::Revision(self.edit.from)
    }

    /// Whether the type has never had a revision.
    pub fn is_first(&self) -> bool {
        self.edit.from.0 == 0
    }
}

/// The refusal of a module because of its `differences` from the current revision.
pub fn breaking_change(current: &Deployment, differences: &[String]) -> CallFailure {
    let detail = format!(
        "the module would break callers of revision {} of `{}`: {}",
        current.revision.0,
        current.kind,
        differences.join("; ")
    );
    CallFailure {
        error: serde_json::to_vec(differences).ok(),
        ..CallFailure::before(Code::BreakingChange, detail)
    }
}

/// The failure when a plan is outdated.
pub fn changed_concurrently() -> CallFailure {
    let detail =
        "another deploy or rollback came first, and this one changed nothing: check `granary deploys` and retry";
    CallFailure::before(Code::Overloaded, detail)
}

impl Modules {
    /// Makes `bytes` the type's current module, without any check.
    #[boxed]
    pub async fn deploy(&self, kind: GrainType, bytes: Vec<u8>) -> Result<Arc<Deployment>, CallFailure> {
        let bytes = Bytes::from(bytes);
        for _ in 0..DEPLOY_TRIES {
            if let Some(mut made) = self.apply(vec![self.plan_deploy(&kind, bytes.clone()).await?]).await? {
                return Ok(made.remove(0));
            }
        }
        Err(changed_concurrently())
    }

    /// Makes the revision that the current one followed current again, without any check.
    #[boxed]
    pub async fn rollback(&self, kind: GrainType) -> Result<Arc<Deployment>, CallFailure> {
        let made = self.apply(vec![self.plan_rollback(&kind).await?]).await?;
        Ok(made.ok_or_else(changed_concurrently)?.remove(0))
    }

    /// Marks a type as deleted, unless it already is. Returns the revision that does so.
    #[boxed]
    pub async fn mark_deleted(&self, kind: &GrainType) -> Result<Revision, CallFailure> {
        self.find(kind).await?;
        Ok(self.deploy(kind.clone(), tombstone::module()).await?.revision)
    }

    /// Validates and compiles a module for a type.
    #[boxed]
    pub async fn plan_deploy(&self, kind: &GrainType, bytes: Bytes) -> Result<Switch, CallFailure> {
        self.plan_with_changes(kind, bytes, &BTreeSet::new()).await
    }

    /// The same for a module that has been seen to compute these properties of the row differently.
    #[boxed]
    pub async fn plan_with_changes(
        &self,
        kind: &GrainType,
        upload: Bytes,
        changed: &BTreeSet<String>,
    ) -> Result<Switch, CallFailure> {
        let (shared, upload) = (&self.shared, core_module(upload).await?);
        let (mut current, mut tries) = (self.current(kind), 0..DEPLOY_TRIES);
        let (bytes, candidate) = loop {
            tries.next().ok_or_else(changed_concurrently)?;
            let (bytes, candidate) = self.successor(kind, &upload, changed).await?;
            if let Some(by) = shared.agreement.get() {
                shared.meet(by, kind, Some((candidate.module, &bytes))).await?;
            }
            // Generations follow from the current revision, which another host may have replaced.
            let before = std::mem::replace(&mut current, self.current(kind));
            if candidate.contract.row.is_none() || before.map(|it| it.module) == current.as_ref().map(|it| it.module) {
                break (bytes, candidate);
            }
        };
        let module = candidate.module;
        let broken = shared.broken().get(kind).map(|broken| broken.current.revision);
        let from = current
            .as_ref()
            .map(|current| current.revision)
            .or(broken)
            .unwrap_or(Revision(0));
        let (to, target) = match current.clone().filter(|current| current.module == module) {
            Some(current) => (current, EditTarget::Revision(from)),
            None => {
                let revision = shared.revisions(kind).map_or(Revision(1), |revisions| revisions.next());
                (
                    candidate.renumbered(revision, candidate.at_ms),
                    EditTarget::Module(module),
                )
            }
        };
        Ok(Switch {
            from: current.filter(|current| !current.is_tombstone()),
            to,
            module: Some(bytes),
            edit: TypeEdit {
                kind: kind.clone(),
                from,
                to: target,
            },
        })
    }

    /// Loads the revision that a type's current one followed. A revision whose module is lost must not become current.
    #[boxed]
    pub async fn plan_rollback(&self, kind: &GrainType) -> Result<Switch, CallFailure> {
        if let Some(by) = self.shared.agreement.get() {
            self.shared.meet(by, kind, None).await?;
        }
        let revisions = self.revisions(kind)?;
        let current = revisions.deployed()?;
        let before = revisions.before(current.revision).ok_or_else(|| {
            let detail = format!(
                "revision {} of `{kind}` is the first: there is no earlier revision to roll back to",
                current.revision.0
            );
            CallFailure::before(Code::NoRevision, detail)
        })?;
        let code = self.revision(&revisions, before.revision, before.module).await?;
        Ok(Switch {
            to: code.as_revision(&before),
            module: None,
            edit: TypeEdit {
                kind: kind.clone(),
                from: current.revision,
                to: EditTarget::Revision(before.revision),
            },
            from: Some(current),
        })
    }

    /// Applies all switches or none, and returns their revisions. `None` if a type has changed since its plan.
    #[boxed]
    pub async fn apply(&self, switches: Vec<Switch>) -> Result<Option<Vec<Arc<Deployment>>>, CallFailure> {
        let shared = self.shared.clone();
        detached(async move {
            let _one = shared.deploying.lock().await;
            shared.apply(&switches).await
        })
        .await
    }
}

/// Runs a change in a task of its own, so that it does not stop half-way when its client hangs up.
async fn detached<T: Send + 'static>(
    change: impl Future<Output = Result<T, CallFailure>> + Send + 'static,
) -> Result<T, CallFailure> {
    let failed = |_| CallFailure::before(Code::Internal, "the change of revisions failed; see the host's log");
    tokio::spawn(change).await.map_err(failed)?
}

impl Shared {
    /// [`Modules::apply`] under the lock on deploys.
    async fn apply(self: &Arc<Self>, switches: &[Switch]) -> Result<Option<Vec<Arc<Deployment>>>, CallFailure> {
        // Deploying the current module again is how an operator repairs its file.
        let damaged = self.storage.damage().modules();
        for switch in switches
            .iter()
            .filter(|it| !it.is_change() && damaged.contains(&it.to.module))
        {
            if let Some(module) = switch.module.clone() {
                self.put_module(module).await?;
            }
        }
        if !switches.iter().any(Switch::is_change) {
            return Ok(Some(switches.iter().map(|switch| switch.to.clone()).collect()));
        }
        for module in switches
            .iter()
            .filter(|it| it.is_change())
            .filter_map(|it| it.module.clone())
        {
            self.put_module(module).await?;
        }
        let unused = |switch: &Switch| Some((switch.to.kind.clone(), self.revisions(&switch.to.kind)?.next()));
        let unused = switches.iter().filter_map(unused).collect();
        for switch in switches {
            self.void_earlier_checks(&switch.to).await?;
        }
        let edits: Vec<TypeEdit> = switches.iter().map(|switch| switch.edit.clone()).collect();
        let deployments = |records: Vec<ModuleRecord>| -> Vec<_> {
            let made = switches.iter().zip(&records);
            made.map(|(switch, record)| switch.to.as_revision(record)).collect()
        };
        if let Some(by) = self.agreement.get() {
            return Ok(self.edit_agreed(by, edits, unused).await?.map(deployments));
        }
        let table = self.stored_table()?;
        let at_ms = table.next_time(clock::wall_millis());
        let Some(table) = table.edited(&edits, at_ms) else {
            return Ok(None);
        };
        let made = deployments(table.results(&edits, at_ms).expect("the edits were just made"));
        self.install(&table, 0, &made).await?;
        Ok(Some(made))
    }

    /// Stores a module, also for the hosts that will ask for it.
    pub(super) async fn put_module(self: &Arc<Self>, bytes: Bytes) -> Result<(), CallFailure> {
        if let Some(by) = self.agreement.get() {
            by.publish(&bytes).await?;
        }
        self.store_module(bytes).await
    }

    pub(super) async fn store_module(self: &Arc<Self>, bytes: Bytes) -> Result<(), CallFailure> {
        let shared = self.clone();
        self.store(move || shared.storage.put_module(&bytes).map(drop)).await
    }

    /// Makes `ready`, which are current in this version of the table, current on this host: first on disk, then for calls.
    pub(super) async fn install(
        self: &Arc<Self>,
        table: &Table,
        version: u64,
        ready: &[Arc<Deployment>],
    ) -> Result<(), CallFailure> {
        let running = |next: &Deployment| {
            let current = self.revisions(&next.kind).map(|revisions| revisions.current());
            current.filter(|current| (current.revision, current.module) == (next.revision, next.module))
        };
        let ready: Vec<_> = ready.iter().map(|next| (next, running(next))).collect();
        let changed = ready.iter().filter(|(_, running)| running.is_none());
        let changed: Vec<ModuleRecord> = changed.filter_map(|(next, _)| table.current(&next.kind)).collect();
        if !changed.is_empty() {
            let (shared, records) = (self.clone(), changed.clone());
            self.store(move || shared.storage.put_revisions(&records)).await?;
        }
        // Every call looks its type up under this lock. So once a turn runs one new revision, it finds all the others.
        let mut by_type = self.by_type();
        for (next, running) in ready {
            let (next, (records, _)) = (running.unwrap_or_else(|| next.clone()), table.row(&next.kind));
            let first = || Arc::new(TypeRevisions::new(next.clone(), Vec::new()));
            let revisions = by_type.entry(next.kind.clone()).or_insert_with(first);
            self.broken().remove(&next.kind);
            revisions.follow(next, records, version);
        }
        drop(by_type);
        for ModuleRecord {
            kind, revision, module, ..
        } in changed
        {
            tracing::info!(%kind, revision = revision.0, %module, "switched to a revision");
        }
        Ok(())
    }
}

impl Deployment {
    /// The same code as another revision.
    fn as_revision(self: &Arc<Self>, record: &ModuleRecord) -> Arc<Deployment> {
        if (self.revision, self.at_ms) == (record.revision, record.at_ms) {
            return self.clone();
        }
        self.renumbered(record.revision, record.at_ms)
    }
}

/// A component is stored, hashed and sent to other hosts as the core module that it wraps, which every release can run.
async fn core_module(upload: Bytes) -> Result<Bytes, CallFailure> {
    let unwrap = move || Ok(unwrap_component(&upload)?.map_or(upload, Bytes::from));
    let unwrapped = tokio::task::spawn_blocking(unwrap).await;
    unwrapped
        .unwrap_or_else(|error| Err(granary_wasm::ModuleError::Host(error.to_string())))
        .map_err(refusal)
}

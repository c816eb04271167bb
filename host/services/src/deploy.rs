//! Deploys types, rolls them back, and deletes one with its grains.
//!
//! A tombstone revision marks the type as deleted (`modules/tombstone.rs` in the runtime). From then on, upgrading one of its older
//! grains deletes the grain, so a sweep only has to request upgrades. That makes any number of concurrent, repeated or
//! late sweeps safe: none can delete a grain of a later deploy.

mod apps;
mod change;
mod footprint;
mod pending;
mod pins;
mod rows;
mod survey;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use granary_base::boxed;
use granary_cluster::Router;
use granary_core::api::{CallFailure, Code, Committed};
use granary_core::backoff::Backoff;
use granary_core::id::{GrainName, GrainType, ModuleHash, RequestId, Revision};
use granary_core::message::Work;
use granary_runtime::activation::{Copies, GrainStore};
use granary_runtime::modules::{Deploy, Deployment, Modules, RevisionSummary};
use granary_schema::description::Contract;
use tokio::task::JoinSet;

pub use self::change::{Change, ChangeOptions, TypeChange};
pub(crate) use self::pending::CountMisfits;
pub(crate) use self::pins::FindPins;
use crate::apps::package::EMPTY_HASH;
use crate::apps::{AppService, Package};
use crate::blobs::BlobService;
use crate::inspect::InspectService;
use crate::local_host::LocalHost;
use crate::rows::RowService;
use crate::upgrade::UpgradeService;

/// How long a request sweeps before it reports that grains remain, well within the timeouts of clients and proxies.
const REQUEST_BUDGET: Duration = Duration::from_secs(5);
/// How many grains are deleted concurrently: enough to share syncs, and few enough to leave memory for other types.
const BATCH: usize = 32;
const GRAIN_TIMEOUT: Duration = Duration::from_secs(10);
const SWEEP_BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));
/// How often a host looks for unfinished deletions.
const INTERVAL: Duration = Duration::from_secs(5);

/// A revision of a type, without its code.
#[derive(Clone, Debug)]
pub struct Deployed {
    pub kind: GrainType,
    pub revision: Revision,
    pub module: ModuleHash,
    pub at_ms: u64,
    pub contract: Arc<Contract>,
}

/// The current name of a type's handler, or of its only one.
pub fn handler_of(kind: &GrainType, contract: &Contract, named: Option<&str>) -> Result<String, CallFailure> {
    let handlers = contract.description.methods.iter().filter(|method| method.http);
    let names = Vec::from_iter(handlers.map(|method| method.name.as_str()));
    let detail = match (named, &names[..]) {
        (Some(name), _) if contract.handler(name).is_some() => return Ok(contract.current_name(name).to_owned()),
        (None, [only]) => return Ok((*only).to_owned()),
        (_, []) => format!("`{kind}` has no HTTP handler: mark a method with `#[http]` or `@http`, and deploy it"),
        (Some(name), _) => format!(
            "`{kind}` has no HTTP handler `{name:.80}`; its handlers: {}",
            names.join(", ")
        ),
        (None, _) => format!(
            "`{kind}` has several HTTP handlers; name one of them: {}",
            names.join(", ")
        ),
    };
    Err(CallFailure::before(Code::UnknownMethod, detail))
}

/// Whose grains a sweep lists.
#[derive(Clone, Copy)]
enum Scope {
    Cluster,
    ThisHost,
}

#[derive(Debug)]
pub struct DeployService {
    host: Arc<LocalHost>,
    store: GrainStore,
    modules: Modules,
    apps: Arc<AppService>,
    copies: Copies,
    inspect: Arc<InspectService>,
    upgrade: Arc<UpgradeService>,
    rows: Arc<RowService>,
    blobs: Arc<BlobService>,
}

impl DeployService {
    pub(crate) fn new(
        host: &Arc<LocalHost>,
        store: &GrainStore,
        modules: &Modules,
        copies: &Copies,
        inspect: &Arc<InspectService>,
        (upgrade, rows, blobs, apps): (
            &Arc<UpgradeService>,
            &Arc<RowService>,
            &Arc<BlobService>,
            &Arc<AppService>,
        ),
    ) -> Arc<DeployService> {
        Arc::new(DeployService {
            host: host.clone(),
            store: store.clone(),
            modules: modules.clone(),
            apps: apps.clone(),
            copies: copies.clone(),
            inspect: inspect.clone(),
            upgrade: upgrade.clone(),
            rows: rows.clone(),
            blobs: blobs.clone(),
        })
    }

    pub(crate) fn register(self: &Arc<Self>, router: &mut Router) {
        router.add::<CountMisfits>(self);
        router.add::<FindPins>(self);
    }

    /// [`DeployService::deploy_all`] for one type, which checks only its interface. Also returns whether the revision is new.
    #[boxed]
    pub async fn deploy(
        self: &Arc<Self>,
        kind: GrainType,
        module: Vec<u8>,
        mut options: ChangeOptions,
    ) -> Result<(Deployed, bool), CallFailure> {
        if kind.app().is_some() || Package::is_one(&module) {
            let detail = "an application is deployed with `granary deploy`, or with `POST /v1/deploys`";
            return Err(CallFailure::before(Code::BadModule, detail));
        }
        options.is_interface_only = true;
        let mut change = self.deploy_all(&[(kind, module.into())], &options).await?;
        change.objection.map_or(Ok(()), Err)?;
        let changed = change.types.remove(0);
        Ok((changed.to, changed.is_changed))
    }

    /// The history of deploys, newest first.
    #[boxed]
    pub async fn deploys(&self) -> Result<Vec<Deploy>, CallFailure> {
        let mut deploys = self.modules.deploys().await?;
        deploys.retain(|deploy| deploy.revisions.iter().any(|(record, _)| record.module != *EMPTY_HASH));
        Ok(deploys)
    }

    /// A type's current revision.
    pub async fn find(&self, kind: &GrainType) -> Result<Deployed, CallFailure> {
        Ok(self.modules.find(kind).await?.deployed()?.into())
    }

    /// Whether this host knows the type as deleted.
    pub fn is_deleted(&self, kind: &GrainType) -> bool {
        let current = self.modules.current(kind);
        current.is_some_and(|current| current.is_tombstone())
    }

    /// The current revisions of all types.
    pub fn all(&self) -> Vec<Deployed> {
        let all = self.modules.all().into_iter();
        let types = all.filter(|current| !current.is_tombstone() && current.kind.app().is_none());
        types.map(Into::into).collect()
    }

    /// All revisions of a type, oldest first.
    pub fn history(&self, kind: &GrainType) -> Vec<RevisionSummary> {
        self.modules.history(kind)
    }

    /// Marks a type as deleted and deletes its grains for a few seconds. Returns whether all are gone; the rest are
    /// deleted in the background. Repeatable.
    #[boxed]
    pub async fn delete_type(self: &Arc<Self>, kind: &GrainType) -> Result<bool, CallFailure> {
        let tombstone = self.modules.mark_deleted(kind).await?;
        let swept = self.sweep(kind, tombstone, Scope::Cluster).await;
        if swept == Ok(true) {
            self.forget_revisions(kind, tombstone).await;
        }
        swept.map_err(|failure| CallFailure {
            committed: Committed::Yes,
            ..failure
        })
    }

    /// Finishes a type's deletion before its name is deployed again, so that listings and queries start empty too.
    async fn finish_deletion(self: &Arc<Self>, kind: &GrainType) -> Result<(), CallFailure> {
        let current = self.modules.current(kind);
        let Some(tombstone) = current.filter(|current| current.is_tombstone()) else {
            return Ok(());
        };
        if self.sweep(kind, tombstone.revision, Scope::Cluster).await? {
            return Ok(());
        }
        let detail = format!("the grains of the deleted type `{kind}` are still being deleted: retry later");
        Err(CallFailure::before(Code::Overloaded, detail))
    }

    /// Deletes what this host still stores of deleted types, after a crash or an absence, until the task is dropped.
    #[boxed]
    pub async fn sweep_deleted_types(self: Arc<Self>) {
        let mut swept = BTreeSet::new();
        loop {
            tokio::time::sleep(INTERVAL).await;
            for current in self.modules.all() {
                let deletion = (current.kind.clone(), current.revision);
                while current.is_tombstone() && !swept.contains(&deletion) {
                    match self.sweep(&current.kind, current.revision, Scope::ThisHost).await {
                        Ok(true) => {
                            // Another host may still need this one's module to delete a grain.
                            let rest = self.inspect.list(&current.kind, "", None, 1).await;
                            if !rest.is_ok_and(|page| page.keys.is_empty()) {
                                break;
                            }
                            self.forget_revisions(&current.kind, current.revision).await;
                            swept.insert(deletion.clone());
                        }
                        Ok(false) => {}
                        Err(failure) => {
                            tracing::warn!(kind = %current.kind, %failure, "postponed deleting a type's grains");
                            break;
                        }
                    }
                }
            }
        }
    }

    /// Frees the modules of a deleted type whose grains are gone.
    async fn forget_revisions(&self, kind: &GrainType, tombstone: Revision) {
        let name = kind.clone();
        let forgotten = self
            .store
            .read(move |storage| storage.forget_revisions(&name, tombstone));
        if let Err(error) = forgotten.await {
            tracing::warn!(%kind, %error, "cannot remove the modules of a deleted type");
        }
    }

    /// Deletes grains from before `tombstone` until none is left, which returns true, or the budget is spent.
    async fn sweep(self: &Arc<Self>, kind: &GrainType, tombstone: Revision, scope: Scope) -> Result<bool, CallFailure> {
        let (began, mut after) = (Instant::now(), None);
        while began.elapsed() < REQUEST_BUDGET {
            // After a later deploy the listing has new grains, and that deploy has swept the old ones.
            if self
                .modules
                .current(kind)
                .is_some_and(|current| current.revision > tombstone)
            {
                return Ok(true);
            }
            let page = match scope {
                Scope::Cluster => self.inspect.list(kind, "", after.as_ref(), BATCH).await?,
                Scope::ThisHost => self.inspect.list_local(kind, "", after.as_ref(), BATCH).await?,
            };
            let mut deleting = JoinSet::new();
            for key in page.keys {
                deleting.spawn(self.clone().sweep_grain(GrainName::new(kind.clone(), key), tombstone));
            }
            deleting.join_all().await.into_iter().collect::<Result<(), _>>()?;
            after = page.next;
            if after.is_none() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn sweep_grain(self: Arc<Self>, grain: GrainName, tombstone: Revision) -> Result<(), CallFailure> {
        let request = RequestId([0; 16]);
        let envelope = self
            .host
            .calls
            .envelope(request, grain.clone(), Work::Upgrade, None, GRAIN_TIMEOUT);
        let mut reply = self.host.calls.serve_discarding(envelope.clone()).await;
        // A grain whose tasks have callers stays until it has told them.
        for attempt in 0..8 {
            if !reply
                .result
                .as_ref()
                .is_err_and(|failure| failure.code == Code::Overloaded)
            {
                break;
            }
            tokio::time::sleep(SWEEP_BACKOFF.delay(attempt)).await;
            reply = self.host.calls.serve_discarding(envelope.clone()).await;
        }
        if let Some(driver) = self.host.catalog.find(grain.id()) {
            driver.evict();
        }
        let (code, cause) = match reply.result {
            Ok(_) if reply.revision >= tombstone => return Ok(()),
            Ok(_) => (Code::Overloaded, "its host has not learned of the deletion".to_owned()),
            Err(failure) => (failure.code, failure.detail),
        };
        let detail = format!("the type is deleted, but its grain `{grain}` could not be deleted yet: {cause}");
        Err(CallFailure::before(code, detail))
    }
}

impl From<Arc<Deployment>> for Deployed {
    fn from(deployment: Arc<Deployment>) -> Deployed {
        Deployed {
            kind: deployment.kind.clone(),
            revision: deployment.revision,
            module: deployment.module,
            at_ms: deployment.at_ms,
            contract: deployment.contract.clone(),
        }
    }
}

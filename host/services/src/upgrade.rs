//! Upgrading all grains of a type to its current revision, on all hosts: each upgrades its share, and the counts are
//! added up. A dry run tries the same on copies of the grains.

mod bulk_upgrade;
mod dry_run;
mod dry_run_report;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use granary_api::modules as body;
use granary_base::boxed;
use granary_cluster::{Handler, Router, RpcResult, rpc};
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainType, HostId, Revision};
use granary_runtime::activation::{Copies, GrainStore};
use granary_runtime::modules::{Modules, TypeRevisions, UpgradeFailure, UpgradeProgress, UpgradeStatus};
use serde::{Deserialize, Serialize};

use self::bulk_upgrade::Started;
pub(crate) use self::bulk_upgrade::{Division, Share};
pub(crate) use self::dry_run::{TryRollback, TryShare};
pub(crate) use self::dry_run_report::{DryRun, DryRunOptions};
use crate::local_host::LocalHost;

/// How long another host may take to begin: it may have to ask first which revision is current.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long another host may take to tell its progress.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct UpgradeService {
    host: Arc<LocalHost>,
    store: GrainStore,
    modules: Modules,
    copies: Copies,
    compile_timeout: Duration,
    /// The last bulk upgrade of each type.
    bulk_upgrades: Mutex<BTreeMap<GrainType, Started>>,
}

/// Asks for a host's progress towards these revisions, which are current in this version of the agreed table. The
/// response is in the same order, and `None` if the host has another division or revision.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct GetUpgrades {
    types: Vec<(GrainType, Revision)>,
    version: u64,
    division: Division,
    wish: Wish,
}
rpc!(GetUpgrades => Option<Vec<UpgradeProgress>>, Services(5, 6));

/// What a request does besides returning the progress.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Wish {
    /// Starts the upgrade, unless it is running.
    Begin,
    /// Keeps it alive, because the sender waits for its end.
    Watch,
    /// Nothing.
    Look,
}

impl UpgradeService {
    pub(crate) fn new(
        host: &Arc<LocalHost>,
        store: &GrainStore,
        modules: &Modules,
        copies: &Copies,
        compile_timeout: Duration,
    ) -> Arc<UpgradeService> {
        Arc::new(UpgradeService {
            host: host.clone(),
            store: store.clone(),
            modules: modules.clone(),
            copies: copies.clone(),
            compile_timeout,
            bulk_upgrades: Mutex::default(),
        })
    }

    pub(crate) fn register(self: &Arc<Self>, router: &mut Router) {
        router.add::<GetUpgrades>(self);
        router.add::<TryShare>(self);
        router.add::<TryRollback>(self);
    }

    /// Upgrades all grains of a type to its current revision in the background, not only those that are called. Joins
    /// the bulk upgrade that goes on already, if one does. Returns the progress. Repeatable: fails when a host doesn't
    /// respond, though the others have begun.
    #[boxed]
    pub async fn upgrade(self: &Arc<Self>, kind: &GrainType) -> Result<UpgradeStatus, CallFailure> {
        self.upgrade_of(kind, Wish::Begin).await
    }

    /// Returns the progress of a type's last bulk upgrade, and the grains that no bulk upgrade or call could upgrade.
    /// Fails when a host doesn't respond or sees the cluster otherwise, for grains would be missing or counted twice.
    #[boxed]
    pub async fn upgrade_status(self: &Arc<Self>, kind: &GrainType) -> Result<UpgradeStatus, CallFailure> {
        self.upgrade_of(kind, Wish::Watch).await
    }

    /// [`upgrade_status`](Self::upgrade_status) of several types, in their order, for a list.
    #[boxed]
    pub async fn upgrade_statuses(self: &Arc<Self>, kinds: &[GrainType]) -> Result<Vec<UpgradeStatus>, CallFailure> {
        let by_type = kinds.iter().map(|kind| self.modules.revisions(kind));
        self.upgrades_there(by_type.collect::<Result<_, _>>()?, Wish::Look)
            .await
    }

    async fn upgrade_of(self: &Arc<Self>, kind: &GrainType, wish: Wish) -> Result<UpgradeStatus, CallFailure> {
        let revisions = self.modules.revisions(kind)?;
        Ok(self.upgrades_there(vec![revisions], wish).await?.remove(0))
    }

    /// Adds up the progress that all hosts tell.
    async fn upgrades_there(
        self: &Arc<Self>,
        by_type: Vec<Arc<TypeRevisions>>,
        wish: Wish,
    ) -> Result<Vec<UpgradeStatus>, CallFailure> {
        let current = |revisions: &Arc<TypeRevisions>| (revisions.kind().clone(), revisions.revision());
        let request = GetUpgrades {
            types: by_type.iter().map(current).collect(),
            version: self.modules.adopted(),
            division: self.division(),
            wish,
        };
        let timeout = if wish == Wish::Begin {
            BEGIN_TIMEOUT
        } else {
            STATUS_TIMEOUT
        };
        // The others are asked first: they work while this host counts.
        let peers = request.division.others(self.host.id);
        let requests = self
            .host
            .cluster()
            .map(|cluster| cluster.request_all(peers, request.clone(), timeout));
        let status = |(revisions, (kind, revision))| UpgradeStatus {
            kind,
            revision,
            progress: self.local_progress(revisions, wish),
        };
        let mut all: Vec<_> = by_type.iter().zip(request.types).map(status).collect();
        let mut requests = requests.unwrap_or_default();
        while let Some(joined) = requests.join_next().await {
            let (host, response) = joined.expect("a request does not panic");
            let response = response.map_err(|_| is_silent(host))?;
            let response = response.filter(|response| response.len() == all.len());
            for (status, theirs) in all.iter_mut().zip(response.ok_or_else(|| differs(host))?) {
                status.progress.add(theirs);
            }
        }
        Ok(all)
    }

    fn local_progress(self: &Arc<Self>, revisions: &Arc<TypeRevisions>, wish: Wish) -> UpgradeProgress {
        match wish {
            Wish::Begin => self.start_bulk_upgrade(revisions),
            Wish::Watch => self.watch_bulk_upgrade(revisions.kind()),
            Wish::Look => {}
        }
        self.bulk_upgrade_progress(revisions)
    }
}

impl Handler<GetUpgrades> for UpgradeService {
    async fn handle(self: &Arc<Self>, _: HostId, request: GetUpgrades) -> RpcResult<GetUpgrades> {
        if self.division() != request.division {
            return Ok(None);
        }
        let mut all = Vec::with_capacity(request.types.len());
        for (kind, revision) in &request.types {
            match self.modules.find_as_of(kind, request.version).await {
                Ok(revisions) if revisions.revision() == *revision => {
                    all.push(self.local_progress(&revisions, request.wish))
                }
                _ => return Ok(None),
            }
        }
        Ok(Some(all))
    }
}

/// A failure as the API shows it.
pub fn upgrade_failure(failure: &UpgradeFailure) -> body::UpgradeFailure {
    body::UpgradeFailure {
        key: failure.key.as_str().into(),
        revision: failure.revision.0,
        code: failure.code.as_str().into(),
        reason: failure.reason.clone(),
    }
}

fn is_silent(host: HostId) -> CallFailure {
    let detail = format!("host {host}, which holds some of the grains, is not responding: retry later");
    CallFailure::before(Code::NoQuorum, detail)
}

fn differs(host: HostId) -> CallFailure {
    let detail =
        format!("host {host} does not yet agree with this host on the membership or the current revision: retry later");
    CallFailure::before(Code::NoQuorum, detail)
}

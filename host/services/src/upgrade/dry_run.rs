//! Tries a planned deploy or rollback: upgrades copies of a type's grains, and reports failures and dropped data.
//!
//! In a cluster, every live host compiles the module and tries the share that it would upgrade in a bulk upgrade.
//!
//! **Not here:** how one copy is upgraded (`activation`), and what follows from the report (`deploy`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use granary_cluster::{Handler, RpcError, RpcResult, rpc};
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainName, GrainType, HostId, Revision};
use granary_runtime::modules::{Deployment, Switch, TypeRevisions};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use super::UpgradeService;
use super::bulk_upgrade::{Division, Share, page};
use super::dry_run_report::{DryRun, DryRunOptions};

/// How many keys a host draws its sample from, so that a deploy does not list millions.
const SAMPLE_POOL: usize = 10_000;
/// How long after the timeout a grain may still take. A huge one must not hold up a deploy for its sample.
const GRACE: Duration = Duration::from_secs(20);

/// Asks a host to try its share.
#[derive(Serialize, Deserialize)]
pub(crate) struct TryShare {
    kind: GrainType,
    module: Vec<u8>,
    division: Division,
    options: DryRunOptions,
}
rpc!(TryShare => DryRun, Services(22, 23));

/// Asks a host to try its share for a rollback to this revision.
#[derive(Serialize, Deserialize)]
pub(crate) struct TryRollback {
    kind: GrainType,
    revision: Revision,
    division: Division,
    options: DryRunOptions,
}
rpc!(TryRollback => DryRun, Services(27, 28));

impl UpgradeService {
    /// Has every live host compile the code that `switch` leads to, and upgrades copies of the type's grains to it.
    /// Fails if a host refuses the code.
    pub(crate) async fn dry_run(
        self: &Arc<Self>,
        switch: &Switch,
        mut options: DryRunOptions,
    ) -> Result<DryRun, CallFailure> {
        let (target, share) = (&switch.to, self.share());
        let others: Vec<_> = share.division().others(self.host.id).collect();
        options.sample = options.sample.map(|sample| sample.div_ceil(others.len() + 1));
        let requests = self.host.cluster().map(|cluster| {
            let (kind, division, revision) = (target.kind.clone(), share.division().clone(), target.revision);
            // A peer compiles first, and finishes the grain that it has started on.
            let timeout = self.compile_timeout + options.timeout + GRACE;
            match switch.module.as_deref().map(Vec::from) {
                Some(module) => cluster.request_all(
                    others,
                    TryShare {
                        kind,
                        module,
                        division,
                        options,
                    },
                    timeout,
                ),
                None => cluster.request_all(
                    others,
                    TryRollback {
                        kind,
                        revision,
                        division,
                        options,
                    },
                    timeout,
                ),
            }
        });
        let mut report = self.try_division(target, share.division(), options).await?;
        if !share.covers_all_slots() {
            report.skip("too many replicas of some grains are unreachable");
        }
        let mut requests = requests.unwrap_or_default();
        while let Some(joined) = requests.join_next().await {
            match joined.expect("a request does not panic") {
                (_, Ok(theirs)) => report.add(theirs),
                (host, Err(RpcError::Refused(failure))) if matches!(failure.code, Code::BadModule | Code::TooLarge) => {
                    let detail = format!(
                        "host {host} refuses the module of `{}`: {}",
                        target.kind, failure.detail
                    );
                    return Err(CallFailure::before(failure.code, detail));
                }
                (host, Err(why @ RpcError::Refused(_))) => report.skip(&format!("host {host}: {why}")),
                (host, _) => report.skip(&format!("host {host} did not respond")),
            }
        }
        report.conclude(target);
        // A new type has no grains that could have been skipped.
        Ok(switch.from.as_ref().map_or_else(DryRun::default, |_| report))
    }

    /// Tries this host's share, if it divides the grains as the asking host does.
    async fn try_division(
        self: &Arc<Self>,
        target: &Arc<Deployment>,
        division: &Division,
        options: DryRunOptions,
    ) -> Result<DryRun, CallFailure> {
        let (share, mut report) = (self.share(), DryRun::default());
        match self.modules.find(&target.kind).await {
            Ok(revisions) if revisions.deployed().is_err() => {}
            Ok(_) if share.division() != division => report.skip("the cluster's membership is changing"),
            Ok(revisions) => return self.try_share(&revisions, target, &share, options).await,
            Err(failure) if failure.code == Code::UnknownType => {}
            Err(failure) => report.skip(&failure.detail),
        }
        Ok(report)
    }

    /// Tries one grain at a time, which leaves the other cores to calls.
    async fn try_share(
        self: &Arc<Self>,
        revisions: &TypeRevisions,
        target: &Arc<Deployment>,
        share: &Share,
        options: DryRunOptions,
    ) -> Result<DryRun, CallFailure> {
        let deadline = Instant::now() + options.timeout;
        let mut report = DryRun::default();
        let kind = revisions.kind();
        // Volatile grains may exist only in memory.
        let in_memory: BTreeSet<_> = self.host.catalog.uncommitted_keys(kind).into_iter().collect();
        let name = |key| GrainName::new(kind.clone(), key);
        let mut grains: Vec<GrainName> = in_memory.iter().cloned().map(name).collect();
        let mut after = None;
        loop {
            let stored = page(self, revisions, share, &mut after).await?;
            let is_last = stored.is_none();
            let stored = stored.into_iter().flatten();
            grains.extend(stored.filter(|grain| !in_memory.contains(&grain.key)));
            if let Some(sample) = options.sample {
                if !is_last && grains.len() <= SAMPLE_POOL.max(sample) {
                    continue;
                }
                if grains.len() > sample {
                    // IDs are hashes, so this spreads the sample over the keys.
                    grains.sort_by_cached_key(GrainName::id);
                    grains.truncate(sample);
                    report.sampled = true;
                }
            }
            for grain in grains.drain(..) {
                if Instant::now() >= deadline {
                    report.skip("the timeout expired");
                    return Ok(report);
                }
                let values = &mut report.values;
                let trial = Box::pin(self.copies.try_upgrade(revisions, &grain, target, values));
                match timeout_at(deadline + GRACE, trial).await {
                    Ok(Ok(trial)) => report.record(grain.key.as_str(), trial),
                    Ok(Err(failure)) => report.skip(&failure.detail),
                    Err(_) => report.skip("the timeout expired"),
                }
            }
            if is_last || options.sample.is_some() {
                return Ok(report);
            }
        }
    }
}

impl Handler<TryShare> for UpgradeService {
    async fn handle(self: &Arc<Self>, _: HostId, request: TryShare) -> RpcResult<TryShare> {
        let target = self.modules.candidate(&request.kind, request.module).await?;
        Ok(self.try_division(&target, &request.division, request.options).await?)
    }
}

impl Handler<TryRollback> for UpgradeService {
    async fn handle(self: &Arc<Self>, _: HostId, request: TryRollback) -> RpcResult<TryRollback> {
        let modules = &self.modules;
        let revisions = modules.find(&request.kind).await?;
        let target = modules.numbered(&revisions, request.revision).await?;
        Ok(self.try_division(&target, &request.division, request.options).await?)
    }
}

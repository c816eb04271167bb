//! A deploy that changes nothing: upgrades copies of a type's grains to a module, and reports failures and dropped data.
//!
//! In a cluster, every live host compiles the module and tries the share that it would upgrade in a bulk upgrade.
//!
//! **Not here:** how one copy is upgraded (`activation`).

use std::collections::BTreeSet;
use std::sync::Arc;

use granary_cluster::{Handler, RpcError, RpcResult, rpc};
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainName, GrainType, HostId};
use granary_runtime::activation::try_upgrade;
use granary_runtime::modules::{Deployment, TypeRevisions};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::UpgradeService;
use super::bulk_upgrade::{Division, Share, page};
use super::dry_run_report::{DryRun, DryRunOptions};

/// How many keys a host draws its sample from, so that a deploy does not list millions.
const SAMPLE_POOL: usize = 10_000;

/// Asks a host to try its share.
#[derive(Serialize, Deserialize)]
pub(crate) struct TryShare {
    kind: GrainType,
    module: Vec<u8>,
    division: Division,
    options: DryRunOptions,
}
rpc!(TryShare => DryRun, Services(22, 23), since V6);

impl UpgradeService {
    /// Checks a module as a deploy would, and upgrades copies of the type's grains to it.
    pub async fn dry_run(
        self: &Arc<Self>,
        kind: GrainType,
        module: Vec<u8>,
        mut options: DryRunOptions,
    ) -> Result<DryRun, CallFailure> {
        let parts = &self.host.parts;
        let revisions = match parts.modules.find(&kind).await {
            Err(failure) if failure.code == Code::UnknownType => None,
            found => Some(found?).filter(|revisions| revisions.deployed().is_ok()),
        };
        let target = parts.modules.candidate(&kind, module.clone(), options.allow_breaking);
        let (target, Some(revisions)) = (target.await?, revisions) else {
            return Ok(DryRun::default());
        };
        let share = self.share();
        let others: Vec<_> = share.division().others(parts.storage.host()).collect();
        options.sample = options.sample.map(|sample| sample.div_ceil(others.len() + 1));
        let requests = self.host.cluster().map(|cluster| {
            let request = TryShare {
                kind,
                module,
                division: share.division().clone(),
                options,
            };
            // A peer compiles first, and finishes the grain that it has started on.
            let timeout = parts.engine.config().compiler.deadline + options.timeout + parts.upgrade_timeout;
            cluster.request_all(others, request, timeout)
        });
        let mut report = self.try_share(&revisions, &target, &share, options).await?;
        if !share.covers_all_slots() {
            report.skip("too many replicas of some grains are unreachable");
        }
        let mut requests = requests.unwrap_or_default();
        while let Some(joined) = requests.join_next().await {
            match joined.expect("a request does not panic") {
                (_, Ok(theirs)) => report.add(theirs),
                (host, Err(why @ RpcError::Refused(_))) => report.skip(&format!("host {host}: {why}")),
                (host, _) => report.skip(&format!("host {host} did not respond, or runs an older release")),
            }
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
                match Box::pin(try_upgrade(&self.host.catalog, revisions, &grain, target)).await {
                    Ok(trial) => report.record(grain.key.as_str(), trial),
                    Err(failure) => report.skip(&failure.detail),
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
        let (modules, share) = (&self.host.parts.modules, self.share());
        if *share.division() != request.division {
            return Err(CallFailure::before(Code::NoQuorum, "the cluster's membership is changing").into());
        }
        let revisions = modules.find(&request.kind).await?;
        let target = modules.candidate(&request.kind, request.module, true).await?;
        Ok(self.try_share(&revisions, &target, &share, request.options).await?)
    }
}

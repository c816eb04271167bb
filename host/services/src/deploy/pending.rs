//! Counts the pending messages, schedules and callbacks that a deploy or a rollback would turn into dead letters.
//!
//! A message waits with its sender, which may be of any type. So this reads every grain that has work to do, but only for
//! a change that narrows a method. Each host reads its share of the replicas; a shared store is read by one host.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use granary_api::modules::PendingWork;
use granary_cluster::{Handler, RpcResult, rpc};
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainName, GrainType, HostId};
use granary_core::system::{Effects, WorkKind};
use granary_protocol::format_level::FormatLevel;
use granary_schema::compat::Narrowing;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use super::DeployService;
use crate::local_host::RPC_TIMEOUT;
use crate::scheduler::due_grains;
use crate::upgrade::{Division, Share};

/// How many grains are read at a time. Their states are not charged to the memory budget.
const READS: usize = 4;

/// The types that have a narrowed method, each with all its methods. Work under any other name counts as a misfit: it
/// may have relied on a former name in a revision that was rolled back.
pub(super) type Narrowings = BTreeMap<GrainType, BTreeMap<String, Narrowing>>;

/// The work that would no longer fit.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Misfits {
    /// By type and method.
    pub(super) work: BTreeMap<GrainType, BTreeMap<String, PendingWork>>,
    /// Why the count may be too low.
    pub(super) skipped: BTreeSet<String>,
}

/// Asks a host to count in its share of the grains.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct CountMisfits {
    narrowings: Narrowings,
    division: Division,
    timeout: Duration,
}
rpc!(CountMisfits => Misfits, Services(28, 29), since V7);

impl DeployService {
    pub(super) async fn count_misfits(self: &Arc<Self>, narrowings: Narrowings, timeout: Duration) -> Misfits {
        if narrowings.is_empty() || self.host.format_level() < FormatLevel::EFFECTS {
            return Misfits::default();
        }
        let share = Share::of(self.host.id, self.host.cluster());
        let request = CountMisfits {
            narrowings,
            division: share.division().clone(),
            timeout,
        };
        let cluster = self.host.cluster().filter(|cluster| cluster.shared_store().is_none());
        let peers = share.division().others(self.host.id);
        let requests = cluster.map(|cluster| cluster.request_all(peers, request.clone(), timeout + RPC_TIMEOUT));
        let mut misfits = self.count_share(&request, &share).await;
        if cluster.is_some() && !share.covers_all_slots() {
            misfits
                .skipped
                .insert("too many replicas of some grains are unreachable".to_owned());
        }
        for (host, response) in requests.unwrap_or_default().join_all().await {
            match response {
                Ok(theirs) => misfits.merge(theirs),
                Err(why) => drop(misfits.skipped.insert(format!("host {host}: {why}"))),
            }
        }
        misfits
    }

    async fn count_share(&self, request: &CountMisfits, share: &Share) -> Misfits {
        let (mut misfits, deadline) = (Misfits::default(), Instant::now() + request.timeout);
        let count = async {
            let share = share.clone();
            // Paused grains count, because they are due for a sweep.
            let mut grains = due_grains(&self.store, i64::MAX as u64, move |grain| share.has(grain)).await?;
            // Most misfits are a type's own schedules, which a count that is cut short should still find.
            grains.sort_by_key(|grain| !request.narrowings.contains_key(&grain.kind));
            let load = |grain: GrainName| async move { self.store.load(&grain).await };
            let mut states = stream::iter(grains).map(load).buffer_unordered(READS);
            while let Some(stored) = states.next().await {
                if let Some(effects) = stored?.and_then(|stored| stored.system.effects) {
                    misfits.count(&request.narrowings, &effects);
                }
            }
            Ok::<_, CallFailure>(())
        };
        let skipped = match timeout_at(deadline, count).await {
            Ok(counted) => counted.err().map(|failure| failure.detail),
            Err(_) => Some("the timeout expired".to_owned()),
        };
        misfits.skipped.extend(skipped);
        misfits
    }
}

impl Handler<CountMisfits> for DeployService {
    async fn handle(self: &Arc<Self>, _: HostId, request: CountMisfits) -> RpcResult<CountMisfits> {
        let share = Share::of(self.host.id, self.host.cluster());
        if *share.division() != request.division {
            return Err(CallFailure::before(Code::NoQuorum, "the cluster's membership is changing").into());
        }
        Ok(self.count_share(&request, &share).await)
    }
}

impl Misfits {
    fn count(&mut self, narrowings: &Narrowings, effects: &Effects) {
        for (kind, message) in effects.pending_work() {
            let Some(methods) = narrowings.get(&message.target.kind) else {
                continue;
            };
            if methods
                .get(&*message.method)
                .is_none_or(|narrowing| !narrowing.admits(&message.args))
            {
                let one = PendingWork {
                    method: message.method.to_string(),
                    messages: (kind == WorkKind::Message).into(),
                    schedules: (kind == WorkKind::Schedule).into(),
                    callbacks: (kind == WorkKind::Callback).into(),
                    example: message.target.key.as_str().to_owned(),
                };
                self.add(&message.target.kind, one);
            }
        }
    }

    fn add(&mut self, kind: &GrainType, more: PendingWork) {
        let methods = self.work.entry(kind.clone()).or_default();
        let Some(known) = methods.get_mut(&more.method) else {
            methods.insert(more.method.clone(), more);
            return;
        };
        known.messages += more.messages;
        known.schedules += more.schedules;
        known.callbacks += more.callbacks;
    }

    fn merge(&mut self, other: Misfits) {
        for (kind, methods) in other.work {
            methods.into_values().for_each(|more| self.add(&kind, more));
        }
        self.skipped.extend(other.skipped);
    }
}

//! Counts the pending messages, schedules and callbacks that a deploy or a rollback would turn into dead letters.
//!
//! A message waits with its sender, which may be of any type. So this reads every grain that has work to do, but only for
//! a change that narrows a method.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use granary_api::modules::PendingWork;
use granary_cluster::{Handler, RpcResult, rpc};
use granary_core::id::{GrainName, GrainType, HostId};
use granary_core::system::{Effects, WorkKind};
use granary_schema::compat::Narrowing;
use serde::{Deserialize, Serialize};

use super::DeployService;
use crate::upgrade::Division;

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
rpc!(CountMisfits => Misfits, Services(28, 29));

impl DeployService {
    pub(super) async fn count_misfits(self: &Arc<Self>, narrowings: Narrowings, timeout: Duration) -> Misfits {
        if narrowings.is_empty() {
            return Misfits::default();
        }
        let request = |division| CountMisfits {
            narrowings,
            division,
            timeout,
        };
        let (counts, skipped) = self.survey(request, timeout).await;
        let mut misfits = Misfits {
            skipped,
            ..Misfits::default()
        };
        counts.into_iter().for_each(|counted| misfits.merge(counted));
        misfits
    }
}

impl Handler<CountMisfits> for DeployService {
    async fn handle(self: &Arc<Self>, _: HostId, request: CountMisfits) -> RpcResult<CountMisfits> {
        let (mut misfits, narrowings) = (Misfits::default(), &request.narrowings);
        // Most misfits are a type's own schedules, which a count that is cut short should still find.
        let rank = |grain: &GrainName| Some(!narrowings.contains_key(&grain.kind));
        let count = |_: &GrainName, effects: &Effects| misfits.count(narrowings, effects);
        let skipped = self
            .visit_share(&request.division, request.timeout, rank, count)
            .await?;
        misfits.skipped.extend(skipped);
        Ok(misfits)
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

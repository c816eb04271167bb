//! What all hosts do now: how long their calls take, which grains have the most work, who waits for whom.
//!
//! **Not here:** what guests log (`logs`), metrics for a monitoring system (`telemetry`).

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use granary_base::boxed;
use granary_cluster::{Handler, RpcResult, rpc};
use granary_core::id::{GrainType, HostId};
use granary_runtime::activation::{Catalog, Driver, GrainActivity, HoldActivity};
use granary_runtime::calls::{CallCounts, Wait};
use serde::{Deserialize, Serialize};

use super::InspectService;

/// How long another host may take to respond.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Waits that a host tells of at most.
const WAITS_MOST: usize = 200;

/// A kind of work by which grains are compared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum WorkOrder {
    /// The time in which a grain's turns run.
    #[default]
    Cpu,
    /// The number of its turns.
    Turns,
    /// The bytes of its memory.
    Memory,
    /// The time that the longest of its last turns took.
    Slowest,
    /// How many of its last turns have failed.
    Failed,
    /// The time for which transactions hold it.
    Held,
}

/// Which grains somebody wants among those with the most work.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActivityFilter {
    /// The grains' type; all types if `None`.
    pub kind: Option<GrainType>,
    /// The kind of work.
    pub order: WorkOrder,
    /// How many grains.
    pub most: usize,
}
rpc!(ActivityFilter => HostActivity, Services(15, 15));

/// What all hosts do now.
#[derive(Clone, Debug, Default)]
pub struct Activity {
    /// The hosts that respond, by their ids.
    pub hosts: Vec<(HostId, HostActivity)>,
    /// Hosts of the cluster that do not respond.
    pub silent: Vec<HostId>,
}

/// What a host does now.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct HostActivity {
    /// Calls from outside since the host's start.
    pub calls: CallCounts,
    /// The host's grains with the most work, the busiest first.
    pub grains: Vec<BusyGrain>,
    /// Turns that wait for other grains.
    pub waits: Vec<Wait>,
}

/// One of the grains with the most work.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BusyGrain {
    /// The grain's type.
    pub kind: String,
    /// The grain's key.
    pub key: String,
    /// What it does.
    pub activity: GrainActivity,
    /// How much transactions hold it.
    pub held: Option<HoldActivity>,
}

impl InspectService {
    /// Returns what all hosts do now, with the `filter.most` grains that have the most work of a kind.
    #[boxed]
    pub async fn activity(self: &Arc<Self>, filter: &ActivityFilter) -> Activity {
        let (hosts, silent) = self.host.gather(self, |_| filter.clone(), TIMEOUT).await;
        Activity { hosts, silent }
    }
}

impl Handler<ActivityFilter> for InspectService {
    async fn handle(self: &Arc<Self>, _: HostId, filter: ActivityFilter) -> RpcResult<ActivityFilter> {
        let grains = match filter.most {
            0 => Vec::new(),
            _ => {
                // There may be very many grains, and calls don't wait for those who look on.
                let catalog = self.host.catalog.clone();
                let busiest = async move { busiest(&catalog, &filter).await };
                self.host.background.run(busiest).await.unwrap_or_default()
            }
        };
        Ok(HostActivity {
            calls: self.host.calls.call_times.counts(),
            grains,
            waits: self.host.calls.waits(WAITS_MOST),
        })
    }
}

/// The grains of this host with the most work, the busiest first.
async fn busiest(catalog: &Catalog, filter: &ActivityFilter) -> Vec<BusyGrain> {
    let mut busiest: Vec<(u64, Arc<Driver>, GrainActivity)> = Vec::new();
    for shard in 0..catalog.shard_count() {
        let drivers = catalog.shard_activations(shard).into_iter();
        let asked = drivers.filter(|driver| filter.kind.as_ref().is_none_or(|kind| driver.name().kind == *kind));
        busiest.extend(asked.map(|driver| {
            let activity = driver.activity();
            let held = (filter.order == WorkOrder::Held)
                .then(|| driver.hold_activity())
                .flatten();
            (filter.order.amount(&activity, held.as_ref()), driver, activity)
        }));
        busiest.retain(|(amount, ..)| *amount > 0);
        busiest.sort_unstable_by_key(|(amount, ..)| Reverse(*amount));
        busiest.truncate(filter.most);
        tokio::task::yield_now().await;
    }
    let named = |(_, driver, activity): (u64, Arc<Driver>, GrainActivity)| BusyGrain {
        kind: driver.name().kind.as_str().to_owned(),
        key: driver.name().key.as_str().to_owned(),
        activity,
        held: driver.hold_activity(),
    };
    busiest.into_iter().map(named).collect()
}

impl WorkOrder {
    /// Returns how much of this kind of work a grain has.
    fn amount(self, activity: &GrainActivity, held: Option<&HoldActivity>) -> u64 {
        match self {
            WorkOrder::Cpu => activity.running_us_per_s,
            WorkOrder::Turns => (activity.turns_per_s * 1000.0) as u64,
            WorkOrder::Memory => activity.memory_bytes,
            WorkOrder::Slowest => activity.slowest_us,
            WorkOrder::Failed => activity.failed,
            WorkOrder::Held => held.map_or(0, |held| held.us_per_s),
        }
    }
}

impl Activity {
    /// Returns the `most` grains of all hosts with the most work of this kind, each with its host.
    pub fn grains(&self, order: WorkOrder, most: usize) -> Vec<(HostId, &BusyGrain)> {
        let mut grains: Vec<(HostId, &BusyGrain)> = Vec::new();
        for (host, activity) in &self.hosts {
            grains.extend(activity.grains.iter().map(|grain| (*host, grain)));
        }
        grains.sort_by_key(|(_, grain)| Reverse(order.amount(&grain.activity, grain.held.as_ref())));
        grains.truncate(most);
        grains
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_busiest_of_all_hosts_come_first() {
        let busy = |key: &str, turns_per_s: f64, memory_bytes| BusyGrain {
            kind: "a".into(),
            key: key.into(),
            held: None,
            activity: GrainActivity {
                turns_per_s,
                memory_bytes,
                ..GrainActivity::default()
            },
        };
        let on = |host: u8, grains| {
            let activity = HostActivity {
                grains,
                ..HostActivity::default()
            };
            (HostId([host; 16]), activity)
        };
        let activity = Activity {
            hosts: vec![
                on(1, vec![busy("a", 0.5, 10), busy("b", 0.2, 40)]),
                on(2, vec![busy("c", 0.3, 20)]),
            ],
            silent: Vec::new(),
        };
        let keys = |order| -> Vec<String> {
            let grains = activity.grains(order, 2).into_iter();
            grains
                .map(|(host, grain)| format!("{}{}", grain.key, host.0[0]))
                .collect()
        };
        assert_eq!(keys(WorkOrder::Turns), ["a1", "c2"]);
        assert_eq!(keys(WorkOrder::Memory), ["b1", "c2"]);
    }
}

//! Balances load between hosts: measures, asks others for room, migrates grains. Brings grains together that call each
//! other.
//!
//! **Not here:** who gives what to whom (`granary_protocol::balance`).

pub(crate) mod drain;
pub(crate) mod migrate;
pub(crate) mod migrations;

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use granary_cluster::Handle;
use granary_core::id::{GrainId, HostId};
use granary_core::time::Time;
use granary_protocol::balance::{Amount, Balancer, GrainWork, Input, Offer, Output, Reason, Resource, Settings};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use crate::Operations;
use crate::balance::migrations::RecentMigrations;
use crate::local_host::ask_within;
use crate::views::Migration;
use crate::wire::{ViewRequest, ViewResponse};

/// Time between two comparisons with the other hosts.
const TICK: Duration = Duration::from_secs(1);
/// How long another host may take to say how much it takes.
const PATIENCE: Duration = Duration::from_secs(1);

/// Every how many ticks a host offers grains to one that they call.
const EXCHANGE_TICKS: u64 = 10;
/// While so many grains are on their way, no more are chosen.
const LEAVING_MOST: usize = 64;
/// How many grains leave at a time: with more, callers of each would wait for all.
const PARALLEL: usize = 16;

/// This host's part in balancing load.
#[derive(Debug)]
pub(crate) struct Balancing {
    balancer: Mutex<Balancer>,
    /// What was agreed on with hosts that have offered grains: to be done at the next tick.
    agreed: Mutex<Vec<Output>>,
    pub(crate) recent: RecentMigrations,
    departures: Semaphore,
}

impl Balancing {
    pub(crate) fn new(me: HostId) -> Balancing {
        let seed = u128::from_le_bytes(me.0) as u64;
        Balancing {
            balancer: Mutex::new(Balancer::new(me, Settings::default(), seed)),
            agreed: Mutex::default(),
            recent: RecentMigrations::default(),
            departures: Semaphore::new(PARALLEL),
        }
    }

    /// Notes that a grain has migrated to this host.
    pub(crate) fn note_arrival(&self, now: Time, grain: GrainId) {
        self.tell(now, Input::Arrived(grain));
    }

    fn tell(&self, now: Time, input: Input) -> Vec<Output> {
        let mut out = Vec::new();
        let mut balancer = self.balancer.lock().expect("no panic under this lock");
        balancer.handle(now, input, &mut out);
        out
    }

    fn agreed(&self) -> MutexGuard<'_, Vec<Output>> {
        self.agreed.lock().expect("no panic under this lock")
    }
}

impl Operations {
    /// Gives grains away while this host has more work than the others; never ends.
    pub async fn balance(self: Arc<Self>) {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut leaving = JoinSet::new();
        for tick in 1.. {
            ticks.tick().await;
            while leaving.try_join_next().is_some() {}
            let Some(cluster) = self.cluster() else { continue };
            let (load_reports, config) = (cluster.load_reports(PATIENCE).await, cluster.config());
            let Some(config) = config.filter(|config| config.members.len() > 1) else {
                continue;
            };
            let asks = self.balancing.tell(self.now(), Input::Tick { load_reports, config });
            if leaving.len() >= LEAVING_MOST {
                // Their last turns take long. More of them would only make callers wait.
                continue;
            }
            let agreed = std::mem::take(&mut *self.balancing.agreed());
            self.give(cluster, &agreed, &mut leaving);
            for ask in asks {
                let Output::Ask { to, resource, amount } = ask else {
                    continue;
                };
                let amount = room_at(cluster, to, resource, amount).await;
                if amount == 0 {
                    // Nothing can go there: no need to look at all grains.
                    continue;
                }
                let granted = Input::Granted {
                    by: to,
                    resource,
                    amount,
                    work: self.measure().await,
                };
                let chosen = self.balancing.tell(self.now(), granted);
                self.give(cluster, &chosen, &mut leaving);
            }
            if tick % EXCHANGE_TICKS == 0 {
                let chosen = self.offer(cluster).await;
                self.give(cluster, &chosen, &mut leaving);
            }
        }
    }

    /// Offers grains to a host that they call. Returns those that it takes.
    async fn offer(&self, cluster: &Handle) -> Vec<Output> {
        let (by, edges) = (self.parts().storage.host(), self.calls().edges());
        if edges.values().flatten().all(|edge| edge.at == by) {
            // Nothing to gain: no need to look at all grains.
            return Vec::new();
        }
        let work = self.measure().await;
        let mut chosen = Vec::new();
        for output in self.balancing.tell(self.now(), Input::Called { work, edges }) {
            let Output::Offer { to, offer } = output else { continue };
            let answer = ask_within(cluster, to, &ViewRequest::Exchange { by, offer }, PATIENCE).await;
            if let Some(ViewResponse::Exchanged(grains)) = answer {
                chosen.extend(self.balancing.tell(self.now(), Input::Accepted { by: to, grains }));
            }
        }
        chosen
    }

    /// Answers a host that offers grains: returns those that may come. Others may go there in return.
    pub(crate) async fn exchange(&self, by: HostId, offer: Offer) -> Vec<GrainId> {
        if !self.balancing.agreed().is_empty() {
            // One exchange after the other.
            return Vec::new();
        }
        let (work, edges) = (self.measure().await, self.calls().edges());
        let offered = Input::Offered { by, offer, work, edges };
        let mut accepted = Vec::new();
        for output in self.balancing.tell(self.now(), offered) {
            match output {
                Output::Accept(grains) => accepted = grains,
                chosen => self.balancing.agreed().push(chosen),
            }
        }
        accepted
    }

    /// Answers another host that would give grains to this one: sets room aside.
    pub(crate) fn make_room(&self, resource: Resource, amount: Amount) -> Amount {
        let granted = self.balancing.tell(self.now(), Input::Asked { resource, amount });
        let amounts = granted.into_iter().filter_map(|output| match output {
            Output::Grant(amount) => Some(amount),
            _ => None,
        });
        amounts.sum()
    }

    /// Returns the grains that would migrate for load now.
    pub(crate) async fn preview(&self, cluster: &Handle) -> Vec<Output> {
        let Some(config) = cluster.config() else {
            return Vec::new();
        };
        let (load_reports, work) = (cluster.load_reports(PATIENCE).await, self.measure().await);
        let balancer = self.balancing.balancer.lock().expect("no panic under this lock");
        balancer.preview(self.now(), &load_reports, &config, &work)
    }

    fn now(&self) -> Time {
        self.parts().clock.time()
    }

    /// What the grains that are called take of this host.
    async fn measure(&self) -> Vec<GrainWork> {
        let mut work = Vec::new();
        for shard in 0..self.catalog().shard_count() {
            let drivers = self.catalog().shard_activations(shard);
            work.extend(drivers.iter().filter_map(|driver| driver.measured_work()));
            // A host with very many grains has other things to do meanwhile.
            tokio::task::yield_now().await;
        }
        work
    }

    /// Begins to migrate the chosen grains.
    fn give(self: &Arc<Self>, cluster: &Handle, chosen: &[Output], leaving: &mut JoinSet<()>) {
        for output in chosen {
            let Output::Migrate { grain, to, why } = *output else {
                continue;
            };
            let Some(driver) = self.catalog().find(grain) else {
                continue;
            };
            tracing::debug!(grain = %driver.name(), %to, why = why.as_str(), "migrating a grain to balance load");
            let balanced = &self.parts().metrics.balanced;
            match why {
                Reason::Load(Resource::Cpu) => balanced.cpu.inc(),
                Reason::Load(Resource::Memory) => balanced.memory.inc(),
                Reason::Calls => balanced.calls.inc(),
            }
            let (operations, cluster) = (self.clone(), cluster.clone());
            leaving.spawn(async move {
                let _one = operations.balancing.departures.acquire().await;
                if operations.migrate_out_or_log(&cluster, &driver, to).await {
                    let migration = Migration::new(driver.name(), to, why.as_str());
                    operations.balancing.recent.note(operations.now(), migration);
                }
            });
        }
        if let Some(Output::Migrate { to, why, .. }) = chosen.first() {
            let (grains, why) = (chosen.len(), why.as_str());
            tracing::info!(grains, %to, why, "migrating grains to balance load");
        }
    }
}

/// Asks a host for room; 0 if it has none or is silent.
async fn room_at(cluster: &Handle, host: HostId, resource: Resource, amount: Amount) -> Amount {
    match ask_within(cluster, host, &ViewRequest::Room { resource, amount }, PATIENCE).await {
        Some(ViewResponse::Room(amount)) => amount,
        _ => 0,
    }
}

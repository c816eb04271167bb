//! Balances load between hosts: measures, asks others for room, migrates grains. Brings grains together that call each
//! other. Also migrates grains for operators (`migrate`), and all of them when the host leaves (`drain`).
//!
//! **Not here:** who gives what to whom (`granary_protocol::balance`).

mod drain;
mod migrate;
mod migrations;

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use granary_base::boxed;
use granary_cluster::{Handle, Handler, Router, RpcResult, rpc};
use granary_core::id::{GrainId, HostId};
use granary_protocol::balance::{Amount, Balancer, GrainWork, Input, Offer, Output, Reason, Resource, Settings};
use granary_runtime::modules::Modules;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

pub(crate) use self::migrate::{MigrateGrain, TakeGrain};
pub(crate) use self::migrations::ListMigrations;
use self::migrations::RecentMigrations;
pub use self::migrations::{Migration, MigrationList};
use crate::local_host::LocalHost;

/// Time between two comparisons with the other hosts.
const TICK: Duration = Duration::from_secs(1);
/// How long another host may take to say how much it takes.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Every how many ticks a host offers grains to one that they call.
const EXCHANGE_TICKS: u64 = 10;
/// While so many grains are on their way, no more are chosen.
const LEAVING_MOST: usize = 64;
/// How many grains leave at a time: with more, callers of each would wait for all.
const PARALLEL: usize = 16;
/// How many grains are measured before other tasks get the thread.
const GRAINS_PER_YIELD: usize = 16 << 10;

/// This host's part in balancing load.
#[derive(Debug)]
pub struct BalanceService {
    drain: drain::Drain,
    host: Arc<LocalHost>,
    modules: Modules,
    draining: Arc<AtomicBool>,
    balancer: Mutex<Balancer>,
    /// What was agreed on with hosts that have offered grains: to be done at the next tick.
    agreed: Mutex<Vec<Output>>,
    recent: RecentMigrations,
    departures: Semaphore,
}

/// Asks a host to reserve room for grains that use this much of a resource. The response is the reserved amount.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReserveRoom {
    resource: Resource,
    amount: Amount,
}
rpc!(ReserveRoom => Amount, Services(6, 8));

/// Offers a host grains that exchange calls with its own. The response lists those that may come.
#[derive(Serialize, Deserialize)]
pub(crate) struct OfferGrains {
    by: HostId,
    offer: Offer,
}
rpc!(OfferGrains => Vec<GrainId>, Services(12, 13));

impl BalanceService {
    pub(crate) fn new(host: &Arc<LocalHost>, modules: &Modules, draining: &Arc<AtomicBool>) -> Arc<BalanceService> {
        let seed = u128::from_le_bytes(host.id.0) as u64;
        Arc::new(BalanceService {
            drain: drain::Drain::default(),
            host: host.clone(),
            modules: modules.clone(),
            draining: draining.clone(),
            balancer: Mutex::new(Balancer::new(host.id, Settings::default(), seed)),
            agreed: Mutex::default(),
            recent: RecentMigrations::default(),
            departures: Semaphore::new(PARALLEL),
        })
    }

    pub(crate) fn register(self: &Arc<Self>, router: &mut Router) {
        router.add::<ListMigrations>(self);
        router.add::<MigrateGrain>(self);
        router.add::<OfferGrains>(self);
        router.add::<ReserveRoom>(self);
        router.add::<TakeGrain>(self);
    }

    fn tell(&self, input: Input) -> Vec<Output> {
        let (now, mut out) = (self.host.now(), Vec::new());
        let mut balancer = self.balancer.lock().expect("no panic under this lock");
        balancer.handle(now, input, &mut out);
        out
    }

    fn agreed(&self) -> MutexGuard<'_, Vec<Output>> {
        self.agreed.lock().expect("no panic under this lock")
    }

    /// Gives grains away while this host has more work than the others; never ends.
    #[boxed]
    pub async fn run(self: Arc<Self>) {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut leaving = JoinSet::new();
        for tick in 1..=u64::MAX {
            ticks.tick().await;
            while leaving.try_join_next().is_some() {}
            let Some(cluster) = self.host.cluster() else { continue };
            let (load_reports, config) = (cluster.load_reports(TIMEOUT).await, cluster.config());
            let Some(config) = config.filter(|config| config.members.len() > 1) else {
                continue;
            };
            let asks = self.tell(Input::Tick { load_reports, config });
            if leaving.len() >= LEAVING_MOST {
                // Their last turns take long. More of them would only make callers wait.
                continue;
            }
            let agreed = std::mem::take(&mut *self.agreed());
            self.give(cluster, &agreed, &mut leaving);
            for ask in asks {
                let Output::Ask { to, resource, amount } = ask else {
                    continue;
                };
                let reserved = cluster.request(to, &ReserveRoom { resource, amount }, TIMEOUT).await;
                let amount = reserved.unwrap_or(0);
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
                let chosen = self.tell(granted);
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
        let (by, edges) = (self.host.id, self.host.calls.edges());
        if edges.values().flatten().all(|edge| edge.at == by) {
            // Nothing to gain: no need to look at all grains.
            return Vec::new();
        }
        let work = self.measure().await;
        let mut chosen = Vec::new();
        for output in self.tell(Input::Called { work, edges }) {
            let Output::Offer { to, offer } = output else { continue };
            if let Ok(grains) = cluster.request(to, &OfferGrains { by, offer }, TIMEOUT).await {
                chosen.extend(self.tell(Input::Accepted { by: to, grains }));
            }
        }
        chosen
    }

    /// Returns the grains that would migrate for load now.
    async fn preview(&self, cluster: &Handle) -> Vec<Output> {
        let Some(config) = cluster.config() else {
            return Vec::new();
        };
        let (load_reports, work) = (cluster.load_reports(TIMEOUT).await, self.measure().await);
        let balancer = self.balancer.lock().expect("no panic under this lock");
        balancer.preview(self.host.now(), &load_reports, &config, &work)
    }

    /// What the grains that are called take of this host.
    async fn measure(&self) -> Vec<GrainWork> {
        let (mut work, mut visited) = (Vec::new(), 0);
        for shard in 0..self.host.catalog.shard_count() {
            let drivers = self.host.catalog.shard_activations(shard);
            work.extend(drivers.iter().filter_map(|driver| driver.measured_work()));
            visited += drivers.len();
            // A host with very many grains has other things to do meanwhile. On a saturated one each yield waits for all
            // queued turns, so yielding after every shard would take many seconds.
            if visited >= GRAINS_PER_YIELD {
                visited = 0;
                tokio::task::yield_now().await;
            }
        }
        work
    }

    /// Begins to migrate the chosen grains.
    fn give(self: &Arc<Self>, cluster: &Handle, chosen: &[Output], leaving: &mut JoinSet<()>) {
        for output in chosen {
            let Output::Migrate { grain, to, why } = *output else {
                continue;
            };
            let Some(driver) = self.host.catalog.find(grain) else {
                continue;
            };
            tracing::debug!(grain = %driver.name(), %to, why = why.as_str(), "migrating a grain to balance load");
            let balanced = &self.host.metrics.balanced;
            match why {
                Reason::Load(Resource::Cpu) => balanced.cpu.inc(),
                Reason::Load(Resource::Memory) => balanced.memory.inc(),
                Reason::Calls => balanced.calls.inc(),
            }
            let (service, cluster) = (self.clone(), cluster.clone());
            leaving.spawn(async move {
                let _one = service.departures.acquire().await;
                if service.migrate_out_or_log(&cluster, &driver, to).await {
                    let migration = Migration::new(driver.name(), to, why.as_str());
                    service.recent.note(service.host.now(), migration);
                }
            });
        }
        if let Some(Output::Migrate { to, why, .. }) = chosen.first() {
            let (grains, why) = (chosen.len(), why.as_str());
            tracing::info!(grains, %to, why, "migrating grains to balance load");
        }
    }
}

impl Handler<OfferGrains> for BalanceService {
    async fn handle(self: &Arc<Self>, _: HostId, OfferGrains { by, offer }: OfferGrains) -> RpcResult<OfferGrains> {
        if !self.agreed().is_empty() {
            // One exchange after the other.
            return Ok(Vec::new());
        }
        // Some of this host's grains may go there in return.
        let (work, edges) = (self.measure().await, self.host.calls.edges());
        let offered = Input::Offered { by, offer, work, edges };
        let mut accepted = Vec::new();
        for output in self.tell(offered) {
            match output {
                Output::Accept(grains) => accepted = grains,
                chosen => self.agreed().push(chosen),
            }
        }
        Ok(accepted)
    }
}

impl Handler<ReserveRoom> for BalanceService {
    async fn handle(
        self: &Arc<Self>,
        _: HostId,
        ReserveRoom { resource, amount }: ReserveRoom,
    ) -> RpcResult<ReserveRoom> {
        let granted = self.tell(Input::Asked { resource, amount });
        let amounts = granted.into_iter().filter_map(|output| match output {
            Output::Grant(amount) => Some(amount),
            _ => None,
        });
        Ok(amounts.sum())
    }
}

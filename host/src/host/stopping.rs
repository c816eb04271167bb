//! Stops a host: counts what is left, asks the machine (`granary_protocol::stopping`) and does what the machine says.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use granary_cluster::ClusterMember;
use granary_core::id::{GrainId, HostId};
use granary_protocol::slot::Slot;
use granary_protocol::stopping::{self, Company, Output, Report, ShutdownStatus, Stopping};
use granary_runtime::activation::{Catalog, Driver};
use granary_services::Services;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval};

/// How long a stopping host takes, at most. The limit keeps a runaway guest from holding up a restart; uncommitted
/// changes of such a turn were never acknowledged. Below the half minute after which supervisors kill.
pub(super) const LIMIT: Duration = Duration::from_secs(20);
/// How long a stopping host takes, at most, when all others are gone without whom nothing can be agreed on.
const MISSING_LIMIT: Duration = Duration::from_secs(2);
/// Pause between looks at what is left to stop.
const LOOK: Duration = Duration::from_millis(5);
/// How many grains go to other hosts at a time: a few long turns mustn't hold up the rest.
const PARALLEL: usize = 128;
/// How long the list of other draining hosts is believed.
const DRAINING_HOLDS: Duration = Duration::from_secs(1);

/// Gives a host's grains to others while it still takes requests, which it passes on then: its own callers wait only
/// until the next program is there, which may go on with the memories of grains that aren't wanted now. Ends when no
/// grain is left, or after [`LIMIT`].
pub(super) async fn vacate(services: &Arc<Services>, member: &Arc<ClusterMember>, keeps_memories: bool) {
    let mut leaver = Leaver::new(services, Some(member), Purpose::Restart { keeps_memories });
    let all_have_left = async {
        while leaver.grains() > 0 && member.peer_presence() == Company::Others {
            leaver.hand_over().await;
            tokio::time::sleep(LOOK).await;
        }
    };
    // What is left then goes when the host stops.
    let _ = tokio::time::timeout(LIMIT, all_have_left).await;
}

/// Why a host stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Exit,
    /// `keeps_memories`: the next binary goes on with the memories of grains that no other host needs to take.
    Restart {
        keeps_memories: bool,
    },
}

/// Stops a host, step by step.
pub(super) struct Leaver {
    services: Arc<Services>,
    catalog: Arc<Catalog>,
    member: Option<Arc<ClusterMember>>,
    purpose: Purpose,
    machine: Stopping,
    leaving: JoinSet<GrainId>,
    /// Grains that are on their way to other hosts.
    under_way: HashSet<GrainId>,
    draining: BTreeSet<HostId>,
    draining_at: Option<Instant>,
}

impl Leaver {
    /// Begins to stop a host: no grain is placed here any more.
    pub(super) fn new(services: &Arc<Services>, member: Option<&Arc<ClusterMember>>, purpose: Purpose) -> Leaver {
        let catalog = &services.calls.catalog;
        let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        if let Some(member) = member {
            catalog.parts.draining.store(true, Ordering::Release);
            member.report_load();
        }
        Leaver {
            services: services.clone(),
            catalog: catalog.clone(),
            member: member.cloned(),
            purpose,
            machine: Stopping::new(catalog.parts.clock.time(), nanos(LIMIT), nanos(MISSING_LIMIT)),
            leaving: JoinSet::new(),
            under_way: HashSet::new(),
            draining: BTreeSet::new(),
            draining_at: None,
        }
    }

    /// Stops, while the `requests` of this host's own callers end.
    pub(super) async fn leave(mut self, requests: impl Future<Output = ()>) -> Report {
        let mut requests = std::pin::pin!(requests);
        let mut is_serving = true;
        let mut looks = interval(LOOK);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                () = &mut requests, if is_serving => is_serving = false,
                _ = looks.tick() => {}
            }
            let mut out = Vec::new();
            let status = self.look(usize::from(is_serving));
            let now = self.catalog.parts.clock.time();
            if self.purpose != Purpose::Exit {
                self.machine
                    .hurry(now, &status, self.services.restart.running_grains().len());
            }
            self.machine.handle(now, status, &mut out);
            for output in out {
                match output {
                    // The only host of a database is a cluster member too, and keeps its grains' memories as members do.
                    Output::LetGo if self.keeps_memories() && self.has_shared_store() => self.hand_over().await,
                    Output::LetGo => drop(self.catalog.evict_all()),
                    Output::HandOver => self.hand_over().await,
                    Output::Part => self.member.iter().for_each(|member| member.announce_shutdown()),
                    Output::Refuse => self.member.iter().for_each(|member| member.reject_requests()),
                    Output::End(report) => {
                        self.leaving.shutdown().await;
                        return report;
                    }
                }
            }
        }
    }

    fn has_shared_store(&self) -> bool {
        let cluster = self.catalog.parts.cluster();
        cluster.is_some_and(|cluster| cluster.shared_store().is_some())
    }

    fn keeps_memories(&self) -> bool {
        self.purpose == Purpose::Restart { keeps_memories: true }
    }

    fn look(&self, requests: usize) -> ShutdownStatus {
        let member = self.member.as_ref();
        ShutdownStatus {
            requests,
            grains: self.grains(),
            questions: member.map_or(0, |member| member.requests_in_flight()),
            company: member.map_or(Company::Alone, |member| member.peer_presence()),
            has_parted: member.is_none_or(|member| member.is_shutdown_announced()),
        }
    }

    /// Counts the grains that this host still has to do with; for one that leaves, the most that one place knows of.
    ///
    /// Once the others know that this host goes they take over what seems to be here: whatever commits are still under
    /// way to them, and whichever host is just taking the grain.
    fn grains(&self) -> usize {
        let activations = self.member.as_ref().map_or(0, |member| member.activations());
        let migrations = self.services.calls.migrations.count();
        self.catalog.len().max(activations).max(migrations)
    }

    /// Begins to migrate grains, as many as may be on their way at a time.
    async fn hand_over(&mut self) {
        let Some(member) = self.member.clone() else { return };
        while let Some(left) = self.leaving.try_join_next() {
            if let Ok(grain) = left {
                self.under_way.remove(&grain);
            }
        }
        if self.draining_at.is_none_or(|at| at.elapsed() > DRAINING_HOLDS) {
            (self.draining, self.draining_at) = (member.draining().await, Some(Instant::now()));
        }
        for shard in 0..self.catalog.shard_count() {
            for driver in self.catalog.shard_activations(shard) {
                if self.leaving.len() >= PARALLEL {
                    return;
                }
                self.send(&member, driver);
            }
            // Thousands of grains may be let go in one go, and requests run on these threads.
            tokio::task::yield_now().await;
        }
    }

    fn send(&mut self, member: &ClusterMember, driver: Arc<Driver>) {
        if self.under_way.contains(&driver.id()) || self.services.calls.migrations.has(driver.id()) {
            return;
        }
        let keeps_memories = self.keeps_memories();
        let idle = driver.idle_ms().map(|ms| ms.saturating_mul(1_000_000));
        let migration_target = member.migration_target(Slot::of(driver.id()), &self.draining);
        match (migration_target, self.catalog.parts.cluster()) {
            (Some(to), Some(cluster)) if stopping::is_wanted(idle, keeps_memories) => {
                let (services, cluster) = (self.services.clone(), cluster.clone());
                self.under_way.insert(driver.id());
                self.leaving.spawn(async move {
                    services.balance.migrate_out_or_log(&cluster, &driver, to).await;
                    driver.id()
                });
            }
            _ if keeps_memories => driver.leave_memory(),
            _ => driver.evict(),
        }
    }
}

//! Takes a host out of its cluster. The host takes no new grains, and gives those that it has to hosts with replicas of
//! them. Then it asks the others to go on without it, and waits until its slots have found other hosts. Until the host
//! is stopped, it passes calls on.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use granary_base::boxed;
use granary_cluster::{ClusterMember, Handle};
use granary_core::api::{CallFailure, Code};
use granary_protocol::configuration::config::Config;
use granary_protocol::slot::Slot;
use granary_protocol::stopping::Company;
use tokio::task::JoinSet;

use super::BalanceService;
use crate::cluster::can_peers_commit;
use crate::local_host::alone;

/// How many grains are on their way at a time.
const PARALLEL: usize = 16;
/// Pause between looks at what is left to migrate.
const PAUSE: Duration = Duration::from_millis(100);

/// Pause between two probes of the hosts that stay.
const PROBE_PAUSE: Duration = Duration::from_secs(1);

/// How long a stopping host waits to hear which others are stopping too.
const ANNOUNCEMENT: Duration = Duration::from_millis(1500);

/// How long a stopping host drains at most.
const STOP_LIMIT: Duration = Duration::from_secs(10 * 60);

/// A handover never settles while one of its new replicas is down.
const SETTLE_LIMIT: Duration = Duration::from_secs(10);

/// So many hosts must stay to take all replicas.
const REPLICAS: usize = 3;

#[derive(Debug, Default)]
pub(super) struct Drain(Mutex<DrainState>);

#[derive(Debug, Default)]
struct DrainState {
    is_wanted: bool,
    /// Counts the drains, so that the task of a cancelled one ends.
    number: u64,
}

impl Drain {
    fn lock(&self) -> MutexGuard<'_, DrainState> {
        self.0.lock().expect("no panic under this lock")
    }
}

impl BalanceService {
    /// Begins to migrate everything off this host, in the background; doesn't begin twice.
    pub fn drain(self: &Arc<Self>) -> Result<(), CallFailure> {
        let member = self.host.member()?;
        if self.host.cluster().is_some_and(Handle::is_withdrawn) {
            let detail = "this host is stalled and has no grains to drain: stop it, and run `granary remove` for it";
            return Err(CallFailure::before(Code::NoQuorum, detail));
        }
        if !member.has_live_peer() && !self.draining.load(Ordering::Acquire) {
            let detail = "cannot drain the cluster's only host: add another host for its grains to migrate to";
            return Err(CallFailure::before(Code::NoQuorum, detail));
        }
        let cluster = self.host.cluster().ok_or_else(alone)?.clone();
        let (members, is_working) = (cluster.members().into_iter(), member.working());
        let (up, down): (Vec<_>, Vec<_>) = members.partition(|host| *host == member.me() || is_working(*host));
        // The cluster would shrink by both hosts, and might keep a single replica of each grain.
        if let Some(host) = down.first().filter(|_| up.len() <= 2 && cluster.link().is_none())
            && !self.draining.load(Ordering::Acquire)
        {
            let (state, remedy) = match cluster.stalled().contains_key(host) {
                true => ("stalled", "repair"),
                false => ("down", "start"),
            };
            let detail = format!(
                "host {host} is {state}, so a drain would leave a single replica of each grain: {remedy} that host, add \
                 another, or run `granary remove` for it first"
            );
            return Err(CallFailure::before(Code::BadArguments, detail));
        }
        let mut drain = self.drain.lock();
        if !drain.is_wanted {
            tracing::info!("draining");
            (drain.is_wanted, drain.number) = (true, drain.number + 1);
            self.draining.store(true, Ordering::Release);
            member.spawn("drain", leave(self.clone(), cluster, member.clone(), drain.number));
        }
        Ok(())
    }

    /// Stops a drain, if there is one. Returns true if the host has already left, and only a restart brings it back.
    pub fn cancel_drain(&self) -> Result<bool, CallFailure> {
        let (member, mut drain) = (self.host.member()?, self.drain.lock());
        if !member.has_left() && std::mem::take(&mut drain.is_wanted) {
            tracing::info!("the drain was cancelled");
            self.draining.store(false, Ordering::Release);
            member.report_load();
        }
        Ok(member.has_left())
    }

    /// Drains a host that is about to stop, for as long as slots would lose their quorum without it.
    ///
    /// One host of a rolling update never drains, and neither do the hosts of a cluster that stops as a whole.
    #[boxed]
    pub async fn drain_before_stop(self: &Arc<Self>) {
        let Some((member, cluster)) = self.host.member.as_ref().zip(self.host.cluster()) else {
            return;
        };
        if cluster.link().is_some() || cluster.members().len() <= REPLICAS {
            return;
        }
        self.draining.store(true, Ordering::Release);
        member.report_load();
        tokio::time::sleep(ANNOUNCEMENT).await;
        let (limit, mut unneeded_since) = (Instant::now() + STOP_LIMIT, None);
        loop {
            let (draining, is_working) = (member.draining().await, member.working());
            let stays = |host| host != member.me() && !draining.contains(&host) && is_working(host);
            let can_take_over = cluster.members().into_iter().filter(|host| stays(*host)).count() >= REPLICAS;
            let has_voters =
                |config: Arc<Config>| config.voters.iter().filter(|it| stays(**it)).count() >= config.voter_quorum();
            let is_needed = cluster.availability(stays).without_quorum > 0 || !member.config().is_none_or(has_voters);
            // Until the handover is settled, the other hosts may not know that its slots are served.
            let settled = *unneeded_since.get_or_insert_with(Instant::now) + SETTLE_LIMIT;
            let is_settling =
                member.has_left() && Instant::now() < settled && member.config().is_some_and(|it| !it.is_settled());
            unneeded_since.take_if(|_| is_needed);
            if !(is_needed || is_settling) || !can_take_over {
                return;
            }
            if let Err(failure) = self.drain() {
                return tracing::warn!(%failure, "cannot drain before stopping");
            }
            if Instant::now() >= limit {
                return tracing::warn!("stopping before the drain has finished; this host's disk is still needed");
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

async fn leave(service: Arc<BalanceService>, cluster: Handle, member: Arc<ClusterMember>, number: u64) {
    let is_on = |drain: &DrainState| drain.is_wanted && drain.number == number;
    let catalog = &service.host.catalog;
    member.report_load();
    while (!catalog.is_empty() || member.peer_presence() != Company::Others) && is_on(&service.drain.lock()) {
        let draining = member.draining().await;
        let mut leaving = JoinSet::new();
        for shard in 0..catalog.shard_count() {
            for driver in catalog.shard_activations(shard) {
                let Some(to) = member.migration_target(Slot::of(driver.id()), &draining) else {
                    continue;
                };
                if leaving.len() >= PARALLEL {
                    leaving.join_next().await;
                }
                let (service, cluster) = (service.clone(), cluster.clone());
                leaving.spawn(async move {
                    service.migrate_out_or_log(&cluster, &driver, to).await;
                });
            }
        }
        leaving.join_all().await;
        tokio::time::sleep(PAUSE).await;
    }
    // A host may have hung without anybody noticing yet. If it is one of the last two, leaving would end their quorum.
    while cluster.link().is_none() && is_on(&service.drain.lock()) && !can_peers_commit(&cluster, member.me()).await {
        tracing::warn!("the drain waits, because the other hosts do not write promptly");
        tokio::time::sleep(PROBE_PAUSE).await;
    }
    {
        // Held, so that a cancellation either comes first or sees that the host has left.
        let drain = service.drain.lock();
        if !is_on(&drain) {
            return;
        }
        tracing::info!("all grains have migrated: leaving the cluster");
        member.leave();
    }
    let is_out = |config: Arc<Config>| config.member(member.me()).is_none() && config.is_settled();
    while !member.config().is_some_and(is_out) {
        tokio::time::sleep(PAUSE).await;
    }
    tracing::info!("drained: this host can be stopped");
}

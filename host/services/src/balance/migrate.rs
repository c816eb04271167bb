//! Migrates a grain to another host. The grain finishes here what it has begun. Then the other host takes it over at
//! once, from its own replica or another.
//!
//! Requests that come here meanwhile wait a moment for the other host's response. Then routing sends them on and tells
//! their senders. When the other host doesn't take the grain, the next host that is asked for it does.
//!
//! **Not here:** the decision that a grain migrates (an operator's, [`drain`](super::drain)'s, or a stopping host's).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use granary_base::boxed;
use granary_cluster::{Handle, Handler, RpcError, RpcResult, rpc};
use granary_core::api::{CallFailure, Code};
use granary_core::id::{Ballot, GrainName, HostId, RequestId};
use granary_core::message::Work;
use granary_protocol::balance::Input;
use granary_runtime::activation::Driver;
use serde::{Deserialize, Serialize};

use super::BalanceService;
use crate::local_host::{RPC_TIMEOUT, alone, silent};

/// How long the running turn may take, and the commits before it.
const LAST_TURN: Duration = Duration::from_secs(60);
/// How long the other host has to take the grain.
const TAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause between tries to take a grain: replicas may not know yet that it was let go.
const TAKE_PAUSE: Duration = Duration::from_millis(2);

/// Asks a grain's owner to migrate it. The response is the microseconds without an owner, or the failure.
#[derive(Serialize, Deserialize)]
pub(crate) struct MigrateGrain {
    grain: GrainName,
    to: HostId,
}
rpc!(MigrateGrain => Result<u64, (Code, String)>, Services(2, 4));

/// Asks a host to activate a grain that the sender has released. The response is its ballot there, if it has.
#[derive(Serialize, Deserialize)]
pub(crate) struct TakeGrain(GrainName);
rpc!(TakeGrain => Option<Ballot>, Services(3, 5));

impl BalanceService {
    /// Migrates a grain to a host, wherever it is. Returns for how many microseconds no host had it; 0 when it was
    /// there already.
    #[boxed]
    pub async fn migrate(&self, grain: &GrainName, to: HostId) -> Result<u64, CallFailure> {
        let member = self.host.member()?;
        if member.config().is_none_or(|config| config.member(to).is_none()) {
            let detail = format!("the cluster has no host {to}; `granary status` lists its hosts");
            return Err(CallFailure::before(Code::BadArguments, detail));
        }
        let cluster = self.host.cluster().ok_or_else(alone)?;
        self.modules.find(&grain.kind).await?.deployed()?;
        // Otherwise the grain would leave its host before the other one is missed.
        if self.host.peers().1.contains(&to) {
            let detail = format!("host {to} is down, so `{grain}` stays where it is; `granary status` lists the hosts");
            return Err(CallFailure::before(Code::NoQuorum, detail));
        }
        // The owner is asked even if it seems to be `to` already: this host's information may be stale.
        let Some(owner) = self.host.owner(grain).await else {
            return self.migrate_local(cluster, grain, to).await;
        };
        let grain = grain.clone();
        let migrated = cluster.request(owner, &MigrateGrain { grain, to }, RPC_TIMEOUT).await;
        let migrated = migrated.map_err(|_| silent(owner))?;
        migrated.map_err(|(code, detail)| CallFailure::before(code, detail))
    }

    async fn migrate_local(&self, cluster: &Handle, grain: &GrainName, to: HostId) -> Result<u64, CallFailure> {
        match self.host.catalog.find(grain.id()) {
            Some(_) if to == self.host.id => Ok(0),
            Some(driver) => {
                let pause = self.migrate_out(cluster, &driver, to).await?;
                Ok(u64::try_from(pause.as_micros()).unwrap_or(u64::MAX))
            }
            None => {
                let detail = format!("`{grain}` is not active on any host: call it first to activate it");
                Err(CallFailure::before(Code::NotFound, detail))
            }
        }
    }

    /// Migrates a grain that is in memory here to another host. Returns for how long it was on neither.
    async fn migrate_out(&self, cluster: &Handle, driver: &Arc<Driver>, to: HostId) -> Result<Duration, CallFailure> {
        let (id, name) = (driver.id(), driver.name().clone());
        let Some(migration) = self.host.calls.migrations.begin(id, LAST_TURN + TAKE_TIMEOUT) else {
            let detail = format!("`{name}` is already migrating, or too many migrations are in progress: retry later");
            return Err(CallFailure::before(Code::Overloaded, detail));
        };
        driver.depart(Some(to));
        if tokio::time::timeout(LAST_TURN, driver.gone()).await.is_err() {
            let detail = format!("`{name}` is still busy: it will migrate when its current work finishes");
            return Err(CallFailure::before(Code::Deadline, detail));
        }
        let began = Instant::now();
        let taken = cluster.request(to, &TakeGrain(name.clone()), TAKE_TIMEOUT).await;
        let taken = taken
            .map_err(|error| error.to_string())
            .and_then(|ballot| ballot.ok_or_else(|| "it is draining, or could not activate the grain".to_owned()));
        let pause = began.elapsed();
        if let Ok(ballot) = taken {
            cluster.record_handover(id, ballot);
            self.host.calls.note_migration(id, to);
            driver.note(format!(
                "migrated to host {to}, unavailable for {} ms",
                pause.as_millis()
            ));
            // From now on that host says whether the grain is stuck.
            driver.revisions().failed_upgrades().forget(id);
            driver.revisions().held_back().forget(id);
        }
        drop(migration);
        taken.map(|_| pause).map_err(|why| {
            let detail = format!(
                "host {to} did not accept `{name}` ({why}): its next call will activate it on an available host"
            );
            CallFailure::before(Code::NoQuorum, detail)
        })
    }

    /// Migrates one of many grains, and returns whether it has; a failure is for the log.
    #[boxed]
    pub async fn migrate_out_or_log(&self, cluster: &Handle, driver: &Arc<Driver>, to: HostId) -> bool {
        let migrated = self.migrate_out(cluster, driver, to).await;
        if let Err(failure) = &migrated {
            tracing::info!(grain = %driver.name(), why = failure.detail, "a grain has not migrated yet");
        }
        migrated.is_ok()
    }

    /// Takes over a grain that another host has let go. Returns its ballot here, if it's here now.
    async fn take(&self, cluster: &Handle, grain: GrainName) -> Option<Ballot> {
        if self.draining.load(Ordering::Relaxed) {
            return None;
        }
        let (id, limit) = (grain.id(), Instant::now() + TAKE_TIMEOUT);
        let request = RequestId([0; 16]);
        let envelope = self
            .host
            .calls
            .envelope(request, grain, Work::Upgrade, None, TAKE_TIMEOUT);
        while Instant::now() < limit {
            // A grain with an intent replies only after its root's decision, which may be waiting for this migration.
            let held = async {
                while !self.host.catalog.find(id).is_some_and(|driver| driver.is_held()) {
                    tokio::time::sleep(TAKE_PAUSE).await;
                }
            };
            let failure = tokio::select! {
                biased;
                reply = self.host.calls.serve_here(cluster, &envelope, None) => reply.result.err(),
                () = held => None,
            };
            match failure {
                Some(failure) if failure.code == Code::Moved => tokio::time::sleep(TAKE_PAUSE).await,
                _ => {
                    self.host.calls.note_migration(id, self.host.id);
                    self.tell(Input::Arrived(id));
                    return self.host.catalog.find(id)?.ballot();
                }
            }
        }
        None
    }
}

impl Handler<MigrateGrain> for BalanceService {
    async fn handle(self: &Arc<Self>, _: HostId, MigrateGrain { grain, to }: MigrateGrain) -> RpcResult<MigrateGrain> {
        let cluster = self.host.cluster().ok_or(RpcError::Unsupported)?;
        self.host.redirect(&grain).await?;
        let migrated = self.migrate_local(cluster, &grain, to).await;
        Ok(migrated.map_err(|failure| (failure.code, failure.detail)))
    }
}

impl Handler<TakeGrain> for BalanceService {
    async fn handle(self: &Arc<Self>, _: HostId, TakeGrain(grain): TakeGrain) -> RpcResult<TakeGrain> {
        let cluster = self.host.cluster().ok_or(RpcError::Unsupported)?;
        Ok(self.take(cluster, grain).await)
    }
}

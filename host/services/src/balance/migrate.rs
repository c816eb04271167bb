//! Migrates a grain to another host. The grain finishes here what it has begun. Then the other host takes it over at
//! once, from its own copy or from another replica's.
//!
//! Requests that come here meanwhile wait a moment for the other host's answer. Then routing sends them on and tells
//! their senders. When the other host doesn't take the grain, the next host that is asked for it does.
//!
//! **Not here:** the decision that a grain migrates (an operator's, [`drain`](crate::balance::drain)'s, or a stopping host's).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use granary_cluster::Handle;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{Ballot, GrainName, HostId, RequestId};
use granary_core::message::Work;
use granary_runtime::activation::Driver;

use crate::local_host::{ask, ask_within, silent};
use crate::wire::{ViewRequest, ViewResponse};
use crate::{Operations, alone};

/// How long the running turn may take, and the commits before it.
const LAST_TURN: Duration = Duration::from_secs(60);
/// How long the other host has to take the grain.
const TAKE_PATIENCE: Duration = Duration::from_secs(3);
/// Pause between tries to take a grain: replicas may not know yet that it was let go.
const TAKE_PAUSE: Duration = Duration::from_millis(2);

impl Operations {
    /// Migrates a grain to a host, wherever it is. Returns for how many microseconds no host had it; 0 when it was
    /// there already.
    pub async fn migrate(&self, grain: &GrainName, to: HostId) -> Result<u64, CallFailure> {
        let member = self.member()?;
        if member.config().is_none_or(|config| config.member(to).is_none()) {
            let detail = format!("the cluster has no host {to}; `granary status` lists its hosts");
            return Err(CallFailure::before(Code::BadArguments, detail));
        }
        let cluster = self.cluster().ok_or_else(alone)?;
        match self.holder(cluster, grain).await {
            // The holder is asked also when it seems to be `to` already: this host's news may be old.
            Some(host) => migrate_there(cluster, host, grain, to).await,
            None => self.migrate_from_here(cluster, grain, to).await,
        }
    }

    pub(crate) async fn migrate_from_here(
        &self,
        cluster: &Handle,
        grain: &GrainName,
        to: HostId,
    ) -> Result<u64, CallFailure> {
        match self.catalog().find(grain.id()) {
            Some(_) if to == self.parts().storage.host() => Ok(0),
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
        let Some(migration) = self.calls.migrations.begin(id, LAST_TURN + TAKE_PATIENCE) else {
            let detail = format!("`{name}` is already migrating, or too many migrations are in progress: retry later");
            return Err(CallFailure::before(Code::Overloaded, detail));
        };
        driver.depart(Some(to));
        if tokio::time::timeout(LAST_TURN, driver.gone()).await.is_err() {
            let detail = format!("`{name}` is still busy: it will migrate when its current work finishes");
            return Err(CallFailure::before(Code::Deadline, detail));
        }
        let began = Instant::now();
        let take = ViewRequest::Take {
            kind: name.kind.as_str().to_owned(),
            key: name.key.as_str().to_owned(),
        };
        let taken = match ask_within(cluster, to, &take, TAKE_PATIENCE).await {
            Some(ViewResponse::Taken(ballot)) => ballot,
            _ => None,
        };
        let pause = began.elapsed();
        if let Some(ballot) = taken {
            cluster.record_handover(id, ballot);
            self.calls.note_migration(id, to);
            driver.note(format!(
                "migrated to host {to}, unavailable for {} ms",
                pause.as_millis()
            ));
            // From now on that host says whether the grain is stuck.
            driver.revisions().failed_upgrades().forget(id);
        }
        drop(migration);
        taken.map(|_| pause).ok_or_else(|| {
            let detail =
                format!("host {to} did not accept `{name}`: its next call will activate it on an available host");
            CallFailure::before(Code::NoQuorum, detail)
        })
    }

    /// Migrates one of many grains, and returns whether it has; a failure is for the log.
    pub async fn migrate_out_or_log(&self, cluster: &Handle, driver: &Arc<Driver>, to: HostId) -> bool {
        let migrated = self.migrate_out(cluster, driver, to).await;
        if let Err(failure) = &migrated {
            tracing::info!(grain = %driver.name(), why = failure.detail, "a grain has not migrated yet");
        }
        migrated.is_ok()
    }

    /// Takes over a grain that another host has let go. Returns its ballot here, if it's here now.
    pub(crate) async fn take(&self, cluster: &Handle, grain: GrainName) -> Option<Ballot> {
        if self.parts().draining.load(Ordering::Relaxed) {
            return None;
        }
        let (id, limit) = (grain.id(), Instant::now() + TAKE_PATIENCE);
        let request = RequestId([0; 16]);
        let envelope = self.calls.envelope(request, grain, Work::Upgrade, None, TAKE_PATIENCE);
        while Instant::now() < limit {
            match self.calls.serve_here(cluster, &envelope, None).await.result {
                Err(failure) if failure.code == Code::Moved => tokio::time::sleep(TAKE_PAUSE).await,
                _ => {
                    self.calls.note_migration(id, self.parts().storage.host());
                    self.balancing.note_arrival(self.parts().clock.time(), id);
                    return self.catalog().find(id)?.ballot();
                }
            }
        }
        None
    }
}

/// Asks the host that holds a grain to migrate it.
async fn migrate_there(cluster: &Handle, holder: HostId, grain: &GrainName, to: HostId) -> Result<u64, CallFailure> {
    let (kind, key) = (grain.kind.as_str().to_owned(), grain.key.as_str().to_owned());
    match ask(cluster, holder, &ViewRequest::Migrate { kind, key, to }).await {
        Some(ViewResponse::Migrated(Ok(pause))) => Ok(pause),
        Some(ViewResponse::Migrated(Err((code, detail)))) => Err(CallFailure::before(
            Code::from_word(&code).unwrap_or(Code::Internal),
            detail,
        )),
        _ => Err(silent(holder)),
    }
}

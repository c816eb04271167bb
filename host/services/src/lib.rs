//! Operations on grains, apart from calls, for operators and for the host itself.
//!
//! Looking: `status`, `state`, `list`, `digest`, `logs`, `activity`, `readiness`; `query` reads all grains of a type.
//! Migrating grains to other hosts: `migrate` one, `drain` all, `balance` some when this host has more work than others
//! (`migrations` says which). Upgrading grains to their type's current revision: `upgrade` on all hosts, each of which
//! does its share by `bulk_upgrade`; `dry_run` tries it on copies. Cleaning up: `vacancies`. Schedules and messages: `wake` and `effects`. Replacing a host's program: `restart`. Asking other hosts:
//! `peers`, who `answer`. Backups and the continuous archive: `archive`. Whole states, now and earlier: `images`,
//! `history`, `restore_live`.
//!
//! **Not here:** calls (`calls`), deploys (`modules`).

mod answer;
mod backup;
mod balance;
mod claims;
mod cluster;
mod deploy;
mod fetch;
mod history;
mod inspect;
mod local_host;
mod query;
mod restart;
mod scheduler;
pub mod streams;
mod tickets;
mod upgrade;
mod vacancies;
mod views;
mod wire;

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use granary_core::api::{CallFailure, Code};
use granary_protocol::query::Pace;

use self::backup::Archiving;
pub use self::backup::{ArchiveConfig, ArchiveStatus, Archiver, BackupCursor};
use self::balance::Balancing;
pub use self::cluster::health::report_health;
pub use self::cluster::http_addresses::HttpAddress;
pub use self::deploy::footprint::Footprint;
use self::fetch::Fetches;
#[doc(hidden)]
pub use self::history::images::fuzz_bundle;
pub use self::history::restore_live::{RestoreOptions, RestoreReport};
pub use self::history::{Change, Changes, History};
pub use self::inspect::logs::{LogCursor, LogPage};
#[doc(hidden)]
pub use self::query::fuzz_condition;
pub use self::query::{Condition, Fold, GrainFailure, Path, Query, QueryOrder, QueryResult, Reduction, Row, Warning};
pub use self::restart::Executable;
pub use self::scheduler::dead_letters::{DeadLetterFilter, DeadLetterPage};
pub use self::tickets::{TICKET_LIFETIME, TICKET_PREFIX};
use self::upgrade::bulk_upgrade::BulkUpgrades;
pub use self::upgrade::dry_run_report::{DroppedField, DryRun, DryRunFailure, DryRunOptions};
pub use self::views::{
    Activity, ActivityFilter, BusyGrain, GrainStatus, HostActivity, KeyPage, MemoryStatus, Migration, MigrationList,
    ProgramStatus, WorkOrder,
};
use granary_cluster::{ClusterMember, Handle, Router, Topic};
pub use granary_runtime::activation::LEVELS;
use granary_runtime::activation::{Catalog, Parts};
pub use granary_runtime::activation::{GrainActivity, LogFilter, LogRecord, TurnRecord};
pub use granary_runtime::activation::{GrainImage, SavedState, StateFormat};

use crate::claims::Claims;
use crate::streams::Streams;
pub use granary_archive::{At, CommitInfo, Position};
use granary_base::threads::Background;
pub use granary_cluster::{ClusterView, HostView};
use granary_runtime::calls::Calls;
pub use granary_runtime::modules::{UpgradeFailure, UpgradeStatus};

/// Shows, lists, migrates and upgrades grains for operators, on all hosts.
#[derive(Debug)]
pub struct Operations {
    calls: Arc<Calls>,
    /// This host in its cluster, unless it's to be alone.
    member: Option<Arc<ClusterMember>>,
    bulk_upgrades: BulkUpgrades,
    balancing: Balancing,
    fetches: Fetches,
    claims: Arc<Claims>,
    streams: Arc<Streams>,
    archiving: Archiving,
    /// Rung when a grain leaves the due index during the pause after a restore.
    woken_paused: tokio::sync::Notify,
    /// For all queries' reads on this host.
    query_pace: Mutex<Pace>,
    /// Threads for what queries ask of this host.
    background: Background,
    program: Executable,
    http_address: OnceLock<HttpAddress>,
    tickets: tickets::Tickets,
}

impl Operations {
    pub fn new(
        calls: Arc<Calls>,
        member: Option<Arc<ClusterMember>>,
        program: Executable,
        background: Background,
    ) -> Arc<Operations> {
        let me = calls.catalog.parts.storage.host();
        let claims = Arc::<Claims>::default();
        Arc::new(Operations {
            streams: Streams::new(calls.clone(), claims.clone()),
            claims,
            calls,
            member,
            bulk_upgrades: BulkUpgrades::default(),
            balancing: Balancing::new(me),
            fetches: Fetches::default(),
            archiving: Archiving::default(),
            woken_paused: tokio::sync::Notify::new(),
            query_pace: Mutex::default(),
            background,
            program,
            http_address: OnceLock::new(),
            tickets: tickets::Tickets::default(),
        })
    }

    /// Serves other hosts' requests.
    pub fn register(self: &Arc<Self>, router: &mut Router) {
        router.add_topic(Topic::Claims, self.clone(), |this, _, _| async move {
            Some(this.held_claims())
        });
        router.add_topic(Topic::Streams, self.clone(), |this, _, request| async move {
            this.streams.handle_rpc(&request).await
        });
        router.add_topic(Topic::Tapes, self.clone(), |this, _, request| async move {
            this.handle_tape_rpc(&request).await
        });
        router.add_topic(Topic::Services, self.clone(), |this, _, request| async move {
            this.handle_rpc(&request).await
        });
    }

    /// Returns the cluster as this host sees it; `None` for a host that is alone, or whose cluster task doesn't
    /// answer.
    pub async fn cluster_view(&self) -> Option<ClusterView> {
        self.member.as_ref()?.view().await
    }

    /// Returns a token with which one more host may join for the time `holds`.
    pub async fn token(&self, holds: Duration) -> Result<String, CallFailure> {
        self.require_embedded("this cluster needs no join token: start the new host with the same --storage")?;
        let token = self.member()?.token(holds).await;
        token.map_err(|why| CallFailure::before(Code::Quota, why))
    }

    /// Moves the cluster to a new authority. Returns how many hosts have it.
    pub async fn rotate(&self) -> Result<usize, CallFailure> {
        self.require_embedded("the certificate authority is stored in the database, and cannot be rotated")?;
        let rotated = self.member()?.rotate().await;
        rotated.map_err(|why| CallFailure::before(Code::NoQuorum, why))
    }

    /// Fails with `why` if the cluster's state is in a shared store.
    fn require_embedded(&self, why: &str) -> Result<(), CallFailure> {
        let refusal = |_| Err(CallFailure::before(Code::BadArguments, why));
        self.parts().shared_store().map_or(Ok(()), refusal)
    }

    fn member(&self) -> Result<&Arc<ClusterMember>, CallFailure> {
        self.member.as_ref().ok_or_else(alone)
    }

    /// Returns the part that takes calls.
    pub fn calls(&self) -> &Arc<Calls> {
        &self.calls
    }

    /// Returns the part that serves live reads and subscriptions.
    pub fn streams(&self) -> &Arc<Streams> {
        &self.streams
    }

    /// Returns the grains that are in memory here.
    pub fn catalog(&self) -> &Arc<Catalog> {
        &self.calls.catalog
    }

    pub fn parts(&self) -> &Arc<Parts> {
        &self.calls.catalog.parts
    }

    /// Returns the cluster, once this host is in one with others.
    fn cluster(&self) -> Option<&Handle> {
        self.parts().cluster()
    }
}

fn alone() -> CallFailure {
    let detail = "this host is not in a cluster: start it without --alone (with --cluster-advertise if it listens on \
     all addresses) so that other hosts can join";
    CallFailure::before(Code::BadArguments, detail)
}

fn unreadable(error: &granary_storage::StorageError) -> CallFailure {
    tracing::error!(%error, "cannot read storage");
    let internal = || CallFailure::before(Code::Internal, "cannot read stored state; see the host's log");
    granary_runtime::activation::unavailable(error).unwrap_or_else(internal)
}

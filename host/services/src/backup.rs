//! Backups and the continuous archive. Both are a series of recovery points, which one host collects from all.
//!
//! `round` collects a point from the hosts' `tapes`, and `gathered` orders it. `archiver` writes points to the archive;
//! for a backup, the client does.
//!
//! **Not here:** the rules (`granary_protocol::archive`), the format and its reader (`granary_archive`).

mod archiver;
mod checks;
mod gathered;
mod lineage;
mod pieces;
mod round;
mod snapshot;
pub(crate) mod tapes;

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use granary_archive::{Archive, ArchiveError, Options};
use granary_base::boxed;
use granary_base::threads;
use granary_cluster::Router;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{HostId, ModuleHash};
use granary_protocol::archive::{Floors, Progress};
use granary_runtime::activation::{Budget, GrainStore};
use granary_runtime::modules::Modules;
use granary_runtime::type_config::TypeConfigs;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

pub use self::archiver::Archiver;
pub use self::pieces::{BlobTotals, PieceError, copy_pieces};
use self::round::Series;
use self::tapes::Freezer;
use crate::local_host::LocalHost;

/// The largest default size of a host's tape.
const BUFFER_BYTES: u64 = 256 << 20;

/// The settings of the continuous archive.
#[derive(Clone, Debug)]
pub struct ArchiveConfig {
    /// A directory, or `s3://BUCKET/PREFIX`.
    pub url: String,
    /// Credentials and the encryption key.
    pub options: Options,
    /// The time between two recovery points.
    pub interval: Duration,
    /// How far back every point can be restored.
    pub retention: Duration,
    /// The time between two bases.
    pub image_interval: Duration,
    /// Bytes of commits that a host keeps for the archive. By default an eighth of its memory budget, up to 256 MiB.
    pub buffer_bytes: Option<u64>,
}

/// The continuous archive, as its writer last reported it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveStatus {
    /// The host that writes it.
    pub writer: Option<HostId>,
    /// The oldest recovery point, in Unix milliseconds.
    pub oldest_ms: Option<u64>,
    /// The newest one.
    pub newest_ms: Option<u64>,
    /// The newest one's age, or the time since this host started if it knows none.
    pub age_ms: u64,
    /// Gaps between the oldest and the newest point.
    pub gaps: u64,
    /// The size of the retained commits and images.
    pub bytes: u64,
    /// Whether a base is being written.
    pub is_imaging: bool,
    /// Why the last attempt failed.
    pub error: Option<String>,
}

/// What `granary backup` sends for each batch. All but `modules` is from the previous response.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct BackupCursor {
    /// Identifies the backup; 0 starts one.
    reader: u64,
    progress: Progress,
    /// The modules that the client has.
    pub modules: BTreeSet<ModuleHash>,
}

/// This host's part in backups and the archive.
#[derive(Debug)]
pub struct BackupService {
    host: Arc<LocalHost>,
    store: GrainStore,
    modules: Modules,
    configs: Arc<TypeConfigs>,
    budget: Arc<Budget>,
    runtime: tokio::runtime::Handle,
    config: Option<ArchiveConfig>,
    status: Mutex<Option<(ArchiveStatus, Instant)>>,
    requests: AtomicU64,
    failures: AtomicU64,
    damage: AtomicU64,
    freezer: Freezer,
    reader: tokio::sync::Mutex<Option<Archive>>,
    /// The reader and floors of the last backup. Held during a batch, which bounds the memory of backups.
    backup: Arc<tokio::sync::Mutex<(u64, Floors)>>,
    /// The backups from a shared store that are in progress.
    snapshots: Arc<snapshot::Sessions>,
}

impl BackupService {
    /// `config` is the archive that [`BackupService::start_archiver`] writes.
    pub(crate) fn new(
        host: &Arc<LocalHost>,
        store: &GrainStore,
        modules: &Modules,
        configs: &Arc<TypeConfigs>,
        budget: &Arc<Budget>,
        runtime: &tokio::runtime::Handle,
        config: Option<ArchiveConfig>,
    ) -> Arc<BackupService> {
        Arc::new(BackupService {
            host: host.clone(),
            store: store.clone(),
            modules: modules.clone(),
            configs: configs.clone(),
            budget: budget.clone(),
            runtime: runtime.clone(),
            status: Mutex::new(config.as_ref().map(|_| (ArchiveStatus::default(), Instant::now()))),
            config,
            requests: AtomicU64::new(0),
            failures: AtomicU64::new(0),
            damage: AtomicU64::new(0),
            freezer: Freezer::default(),
            reader: Default::default(),
            backup: Arc::default(),
            snapshots: Arc::default(),
        })
    }

    pub(crate) fn register(self: &Arc<Self>, router: &mut Router) {
        router.add::<tapes::CloseTape>(self);
        router.add::<tapes::FreezeTape>(self);
        router.add::<tapes::GetArchiveStatus>(self);
        router.add::<tapes::ListStoredKeys>(self);
        router.add::<tapes::OpenTape>(self);
        router.add::<tapes::ReadTape>(self);
        router.add::<tapes::ReleaseTape>(self);
        router.add::<tapes::Restate>(self);
    }

    fn set_status(&self, status: ArchiveStatus) {
        *self.status.lock().expect("no panic under this lock") = Some((status, Instant::now()));
    }

    fn count(&self, requests: u64, failures: u64) {
        self.requests.fetch_add(requests, Ordering::Relaxed);
        self.failures.fetch_add(failures, Ordering::Relaxed);
    }

    /// The archive's location, if this host has one.
    pub fn archive_url(&self) -> Option<&str> {
        Some(&self.config.as_ref()?.url)
    }

    /// The archive's status, if this host has one.
    pub fn archive_status(&self) -> Option<ArchiveStatus> {
        let (mut status, since) = self.status.lock().expect("no panic under this lock").clone()?;
        status.age_ms += since.elapsed().as_millis() as u64;
        Some(status)
    }

    /// How many requests this host has made to write the archive, and how many of its points have failed.
    pub fn archive_counts(&self) -> (u64, u64) {
        (
            self.requests.load(Ordering::Relaxed),
            self.failures.load(Ordering::Relaxed),
        )
    }

    /// How often this host has found objects of the archive missing or damaged.
    pub fn archive_damage(&self) -> u64 {
        self.damage.load(Ordering::Relaxed)
    }

    /// Whether the archive holds the history of another host or cluster.
    pub(crate) fn is_archive_foreign(&self) -> bool {
        // The status may be a peer's, and the response to `GetArchiveStatus` has its error only as text.
        let foreign = self
            .archive_url()
            .map(|url| ArchiveError::Foreign(url.to_owned()).to_string());
        foreign.is_some() && self.archive_status().and_then(|status| status.error) == foreign
    }

    /// The reader of this host's archive, with the newest recovery point; `None` without `--archive`.
    #[boxed]
    pub async fn archive(&self) -> Option<Result<Archive, ArchiveError>> {
        let config = self.config.as_ref()?;
        let cached = self.reader.lock().await.clone();
        let opened = match cached {
            Some(archive) => archive.refreshed().await,
            None => Archive::open(&config.url, &config.options).await,
        };
        *self.reader.lock().await = opened.as_ref().ok().cloned();
        Some(opened)
    }

    /// Collects a backup's next batch. Returns it encoded, with the cursor for the one after. The backup is complete
    /// with the batch that ends a base. A request that failed may be repeated.
    #[boxed]
    pub async fn backup(self: &Arc<Self>, cursor: BackupCursor) -> Result<(Vec<u8>, BackupCursor), CallFailure> {
        if let Some(store) = self.store.shared_store() {
            let collected = Box::pin(self.back_up_snapshot(&**store, cursor)).await;
            return collected.map_err(|why| CallFailure::before(Code::NoQuorum, why));
        }
        // Without replicas, no retry could read the grain.
        if let Some(grain) = self
            .store
            .local()
            .damage()
            .grains(1)
            .first()
            .filter(|_| !self.store.has_replicas())
        {
            return Err(self.store.damaged(grain));
        }
        let (this, mut last) = (self.clone(), self.backup.clone().lock_owned().await);
        let collect = move || async move {
            let random = || getrandom::u64().map(|random| random >> 11 | 1);
            let reader = if cursor.reader == 0 {
                random()
            } else {
                Ok(cursor.reader)
            };
            let reader = reader.map_err(|error| error.to_string())?;
            let (owner, floors) = std::mem::take(&mut *last);
            let mut series = Series {
                reader,
                progress: cursor.progress,
                floors: if owner == reader { floors } else { Floors::default() },
            };
            let batch = this.collect_point(&mut series, false, &cursor.modules).await;
            if batch.as_ref().map_or(cursor.reader == 0, |batch| batch.ends_base) {
                let close = this
                    .live_hosts()
                    .into_iter()
                    .map(|host| (host, tapes::CloseTape { reader }));
                this.request_each(close, Duration::from_secs(2)).count().await;
            }
            let (batch, progress, modules) = (batch?, series.progress, BTreeSet::new());
            *last = (reader, series.floors);
            let next = BackupCursor {
                reader,
                progress,
                modules,
            };
            Ok::<_, String>((batch.encode(), next))
        };
        let collected = on_own_thread("backup", collect);
        let collected = collected.map_err(|error| CallFailure::before(Code::Overloaded, error.to_string()))?;
        let collected = collected.await.map_err(|_| CallFailure::stopped())?;
        collected.map_err(|why| CallFailure::before(Code::NoQuorum, why))
    }

    fn tape_limit(&self) -> u64 {
        let configured = self.config.as_ref().and_then(|config| config.buffer_bytes);
        configured.unwrap_or_else(|| BUFFER_BYTES.min(self.budget.view().limit / 8))
    }
}

/// Runs a future on a thread with its own runtime. Sorting and compressing must not delay calls, and calls must not
/// delay a freeze.
fn on_own_thread<F: Future<Output: Send + 'static>>(
    name: &'static str,
    work: impl FnOnce() -> F + Send + 'static,
) -> io::Result<oneshot::Receiver<F::Output>> {
    let (done, result) = oneshot::channel();
    let (started, has_started) = std::sync::mpsc::sync_channel(1);
    threads::start(name, move || {
        match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => {
                let _ = started.send(Ok(()));
                let _ = done.send(runtime.block_on(work()));
            }
            Err(error) => _ = started.send(Err(error)),
        }
    })?;
    has_started.recv().map_err(io::Error::other)?.map(|()| result)
}

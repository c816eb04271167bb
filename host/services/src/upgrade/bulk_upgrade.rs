//! Upgrades all grains of a type to its current revision, not only those that somebody calls.
//!
//! A bulk upgrade asks grain by grain, through their mailboxes, some at a time. The upgrade goes on when its starter is
//! gone, and ends early when another revision becomes current. In a cluster each host upgrades its share of the grains
//! (`shares`), and those that it has only in memory. When hosts come or go meanwhile, each begins again, and only looks
//! at grains that were upgraded.
//!
//! **Not here:** how one grain is upgraded, and the list of stuck grains (`modules`).

mod shares;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use granary_base::boxed;
use granary_base::threads;
use granary_core::api::{CallFailure, Code};
use granary_core::backoff::Backoff;
use granary_core::id::{GrainKey, GrainName, GrainType, Revision};
use granary_core::message::Work;
use granary_runtime::modules::{TypeRevisions, UpgradeProgress};
use granary_storage::StoredGrains;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;

pub(crate) use self::shares::{Division, Share};
use super::UpgradeService;

/// Grains that are upgraded at the same time. More would only wait for CPUs, and take room from grains that are
/// called.
const PARALLEL: usize = 32;
/// How many keys are listed in one go.
const PAGE: usize = 1000;
/// How often a grain is asked that has no room, or has callers enough.
const ATTEMPTS: u32 = 8;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(2));
/// How long a finished bulk upgrade goes on when nobody watches it, to take over from hosts that die. Noticing a dead
/// host takes less.
const LINGER: Duration = Duration::from_secs(30);
/// How often a finished bulk upgrade looks whether hosts have come or gone.
const LOOK: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Started {
    bulk_upgrade: Arc<BulkUpgrade>,
    task: JoinHandle<()>,
}

/// Progress of one bulk upgrade on this host.
#[derive(Debug)]
struct BulkUpgrade {
    target: Revision,
    total: AtomicU64,
    moved: AtomicU64,
    failed: AtomicU64,
    held: AtomicU64,
    /// The division whose share this host has finished; `None` while it works on one.
    swept: Mutex<Option<Division>>,
    /// The time when somebody last asked for the progress.
    watched: Mutex<Instant>,
    /// Whether the bulk upgrade won't begin again.
    is_over: AtomicBool,
}

impl UpgradeService {
    /// Starts a bulk upgrade of a type's grains, unless one to the same revision is going on.
    pub(super) fn start_bulk_upgrade(self: &Arc<Self>, revisions: &Arc<TypeRevisions>) {
        let mut bulk_upgrades = self.bulk_upgrades.lock().expect("no panic under this lock");
        let target = revisions.revision();
        let division = self.division();
        let goes_on = |bulk_upgrade: &BulkUpgrade| bulk_upgrade.target == target && bulk_upgrade.is_at_work(&division);
        if !bulk_upgrades
            .get(revisions.kind())
            .is_some_and(|started| goes_on(&started.bulk_upgrade))
        {
            let bulk_upgrade = Arc::new(BulkUpgrade::new(target));
            let task = tokio::spawn(threads::task(
                "upgrades",
                run(self.clone(), revisions.clone(), bulk_upgrade.clone()),
            ));
            if let Some(earlier) = bulk_upgrades.insert(revisions.kind().clone(), Started { bulk_upgrade, task }) {
                earlier.task.abort();
            }
        }
    }

    /// Returns the progress of a type's last bulk upgrade.
    pub(super) fn bulk_upgrade_progress(&self, revisions: &TypeRevisions) -> UpgradeProgress {
        let bulk_upgrades = self.bulk_upgrades.lock().expect("no panic under this lock");
        let revision = revisions.revision();
        let bulk_upgrade = bulk_upgrades.get(revisions.kind()).map(|started| &started.bulk_upgrade);
        let bulk_upgrade = bulk_upgrade.filter(|bulk_upgrade| bulk_upgrade.target == revision);
        let count = |of: fn(&BulkUpgrade) -> &AtomicU64| {
            bulk_upgrade.map_or(0, |bulk_upgrade| of(bulk_upgrade).load(Ordering::Acquire))
        };
        // The order matters: a grain that counts as done was counted in the total before.
        let (moved, failed) = (
            count(|bulk_upgrade| &bulk_upgrade.moved),
            count(|bulk_upgrade| &bulk_upgrade.failed),
        );
        let done = moved + failed + count(|bulk_upgrade| &bulk_upgrade.held);
        let (total, held) = (
            count(|bulk_upgrade| &bulk_upgrade.total).max(done),
            revisions.held_back(),
        );
        UpgradeProgress {
            total,
            moved,
            failed,
            left: total - done,
            running: bulk_upgrade.is_some_and(|bulk_upgrade| bulk_upgrade.is_at_work(&self.division())),
            stuck: revisions.failed_upgrades().count(),
            failures: revisions.failed_upgrades().listed(),
            held: (held.count(), held.listed()),
        }
    }

    /// Keeps a type's last bulk upgrade going for a while, since somebody waits for its end.
    pub(super) fn watch_bulk_upgrade(&self, kind: &GrainType) {
        let bulk_upgrades = self.bulk_upgrades.lock().expect("no panic under this lock");
        if let Some(started) = bulk_upgrades.get(kind) {
            started.bulk_upgrade.watch();
        }
    }

    /// Returns how this host would divide the grains among the hosts now.
    pub(super) fn division(&self) -> Division {
        self.share().division().clone()
    }

    pub(super) fn share(&self) -> Share {
        Share::of(self.host.id, self.host.cluster())
    }

    /// Ends all bulk upgrades. A grain that was left out is upgraded with its next call.
    #[boxed]
    pub async fn stop_bulk_upgrades(&self) {
        let started = std::mem::take(&mut *self.bulk_upgrades.lock().expect("no panic under this lock"));
        for Started { task, .. } in started.into_values() {
            task.abort();
            // An aborted task is as good as one that has ended.
            let _ = task.await;
        }
    }
}

impl BulkUpgrade {
    fn new(target: Revision) -> BulkUpgrade {
        BulkUpgrade {
            target,
            total: AtomicU64::new(0),
            moved: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            held: AtomicU64::new(0),
            swept: Mutex::new(None),
            watched: Mutex::new(Instant::now()),
            is_over: AtomicBool::new(false),
        }
    }

    /// Returns whether some grains are still to be asked.
    fn is_at_work(&self, division: &Division) -> bool {
        let is_through = || self.swept.lock().expect("no panic under this lock").as_ref() == Some(division);
        !self.is_over.load(Ordering::Acquire) && !is_through()
    }

    fn watch(&self) {
        *self.watched.lock().expect("no panic under this lock") = Instant::now();
    }

    fn is_watched(&self) -> bool {
        self.watched.lock().expect("no panic under this lock").elapsed() < LINGER
    }

    /// Sets all counts back.
    fn begin(&self) {
        *self.swept.lock().expect("no panic under this lock") = None;
        for count in [&self.moved, &self.failed, &self.held, &self.total] {
            count.store(0, Ordering::Release);
        }
    }

    /// Notes that all grains of the share were asked.
    fn finish(&self, share: &Share) {
        *self.swept.lock().expect("no panic under this lock") = Some(share.division().clone());
        self.watch();
    }
}

async fn run(service: Arc<UpgradeService>, revisions: Arc<TypeRevisions>, bulk_upgrade: Arc<BulkUpgrade>) {
    let mut next = Some(service.share());
    while let Some(share) = next.take().filter(|_| revisions.revision() == bulk_upgrade.target) {
        bulk_upgrade.begin();
        if let Err(error) = go_through(&service, &revisions, &bulk_upgrade, &share).await {
            tracing::error!(kind = %revisions.kind(), %error, "bulk upgrade aborted: cannot list keys");
            break;
        }
        let (moved, failed) = (
            bulk_upgrade.moved.load(Ordering::Acquire),
            bulk_upgrade.failed.load(Ordering::Acquire),
        );
        tracing::info!(kind = %revisions.kind(), revision = bulk_upgrade.target.0, moved, failed, "bulk upgrade finished");
        bulk_upgrade.finish(&share);
        next = another(&service, &bulk_upgrade, &share).await;
    }
    bulk_upgrade.is_over.store(true, Ordering::Release);
}

/// Returns another share if hosts come or go soon.
async fn another(service: &UpgradeService, bulk_upgrade: &BulkUpgrade, swept: &Share) -> Option<Share> {
    service.host.cluster()?;
    while bulk_upgrade.is_watched() {
        let share = service.share();
        if share.division() != swept.division() {
            return Some(share);
        }
        tokio::time::sleep(LOOK).await;
    }
    None
}

async fn go_through(
    service: &Arc<UpgradeService>,
    revisions: &Arc<TypeRevisions>,
    bulk_upgrade: &Arc<BulkUpgrade>,
    share: &Share,
) -> Result<(), CallFailure> {
    // First all grains are counted, so that a watcher sees how many there are.
    let mut after = None;
    while let Some(page) = page(service, revisions, share, &mut after).await? {
        bulk_upgrade.total.fetch_add(page.len() as u64, Ordering::AcqRel);
    }
    let mut upgrading = JoinSet::new();
    let (mut after, mut listed) = (None, 0);
    while let Some(page) = page(service, revisions, share, &mut after).await? {
        listed += page.len() as u64;
        for grain in page {
            if revisions.revision() != bulk_upgrade.target {
                return Ok(());
            }
            if upgrading.len() >= PARALLEL {
                upgrading.join_next().await;
            }
            upgrading.spawn(one(service.clone(), revisions.clone(), bulk_upgrade.clone(), grain));
        }
    }
    // A grain that has been deleted since the count would otherwise seem to be left behind.
    bulk_upgrade.total.store(listed, Ordering::Release);
    // Grains only in memory aren't among the keys.
    let catalog = &service.host.catalog;
    for shard in 0..catalog.shard_count() {
        for driver in catalog.shard_activations(shard) {
            let status = driver.status();
            let is_ours = driver.name().kind == *revisions.kind();
            if is_ours && status.exists && status.seq.0 == 0 && status.revision != bulk_upgrade.target {
                if upgrading.len() >= PARALLEL {
                    upgrading.join_next().await;
                }
                bulk_upgrade.total.fetch_add(1, Ordering::AcqRel);
                upgrading.spawn(one(
                    service.clone(),
                    revisions.clone(),
                    bulk_upgrade.clone(),
                    driver.name().clone(),
                ));
            }
        }
    }
    while upgrading.join_next().await.is_some() {}
    Ok(())
}

/// Returns the share's grains among the next keys behind `after`, which moves on.
pub(super) async fn page(
    service: &Arc<UpgradeService>,
    revisions: &TypeRevisions,
    share: &Share,
    after: &mut Option<Option<GrainKey>>,
) -> Result<Option<Vec<GrainName>>, CallFailure> {
    let from = match after {
        None => None,
        Some(None) => return Ok(None),
        Some(Some(key)) => Some(key.clone()),
    };
    let kind = revisions.kind().clone();
    let list = move |grains: &dyn StoredGrains| grains.list(&kind, "", from.as_ref(), PAGE);
    let listing = service.store.read_grains(list).await;
    let listing = listing.map_err(|error| CallFailure::before(Code::Internal, error.to_string()))?;
    *after = Some(listing.keys.last().filter(|_| listing.more).cloned());
    let grains = listing
        .keys
        .into_iter()
        .map(|key| GrainName::new(revisions.kind().clone(), key));
    Ok(Some(grains.filter(|grain| share.has(grain)).collect()))
}

/// Upgrades one grain, and counts it.
async fn one(
    service: Arc<UpgradeService>,
    revisions: Arc<TypeRevisions>,
    bulk_upgrade: Arc<BulkUpgrade>,
    grain: GrainName,
) {
    for attempt in 1.. {
        match ask(&service, &revisions, &grain).await {
            Ok(()) => {
                bulk_upgrade.moved.fetch_add(1, Ordering::AcqRel);
                return;
            }
            Err(failure) if failure.code == Code::HeldBack => {
                bulk_upgrade.held.fetch_add(1, Ordering::AcqRel);
                return;
            }
            Err(failure) => {
                if revisions.revision() != bulk_upgrade.target {
                    return;
                }
                if !failure.code.is_retryable() || attempt == ATTEMPTS {
                    tracing::debug!(%grain, %failure, "a bulk upgrade could not upgrade a grain");
                    bulk_upgrade.failed.fetch_add(1, Ordering::AcqRel);
                    return;
                }
            }
        }
        tokio::time::sleep(BACKOFF.delay(attempt - 1)).await;
    }
}

async fn ask(service: &UpgradeService, revisions: &TypeRevisions, grain: &GrainName) -> Result<(), CallFailure> {
    if service.host.catalog.find(grain.id()).is_none() {
        let name = grain.clone();
        let head = service.store.read_grains(move |grains| grains.head(&name)).await;
        let is_current = |module| module == revisions.current().module;
        // A grain that can't be read fails when it's loaded, and says so then.
        if let Ok(Some(head)) = &head
            && (!head.exists() || is_current(head.head.module))
        {
            return Ok(());
        }
    }
    let timeout = service.copies.upgrade_wait();
    service.host.calls.ask(grain, Work::Upgrade, timeout).await
}

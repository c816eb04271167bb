//! Has one host of the cluster guard the blob store and sweep it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use granary_base::boxed;
use granary_base::clock::wall_millis;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainName, GrainType};
use granary_grain::blobs::guard::{self, CHECK, ROTATION};
use granary_grain::blobs::sweep::{self, Report, Retention, Sweep};
use granary_runtime::type_config::{BlobTokens, TypeConfigs};
use tokio::sync::{Mutex, mpsc, oneshot};

use super::requests::BlobService;
use crate::backup::BackupService;
use crate::inspect::InspectService;

/// The longest time between two sweeps.
const INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// The longest pause after a sweep has failed, between two looks at the last one's report, and between two checks of the guard
/// by a host that does not sweep.
const RETRY: Duration = Duration::from_secs(60);
/// The pause after each grain, which a sweep has to load.
const PAUSE: Duration = Duration::from_millis(5);
const KEYS: usize = 1000;
/// A bucket's client retries for half a minute, which `granary status` must not wait for.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

type Swept = Result<Report, CallFailure>;
/// Whether a sweep ignores the retention time, and who waits for it.
type Request = (bool, oneshot::Sender<Swept>);

/// The state of the store, for operators.
#[derive(Clone, Debug, Default)]
pub struct SweepStatus {
    /// Why this host cannot use the store.
    pub error: Option<String>,
    /// Why the guard lets no host sweep.
    pub stop: Option<String>,
    /// Of the last sweep.
    pub report: Option<Report>,
}

#[derive(Debug)]
pub struct Sweeper {
    blobs: Arc<BlobService>,
    tokens: BlobTokens,
    inspect: Arc<InspectService>,
    backup: Arc<BackupService>,
    started: Instant,
    /// These two are zero unless this host sweeps.
    is_stopped: AtomicBool,
    missing_blobs: AtomicU64,
    running: Mutex<()>,
    asking: Arc<Mutex<()>>,
    requests: mpsc::Sender<Request>,
    requested: Mutex<mpsc::Receiver<Request>>,
}

impl Sweeper {
    pub(crate) fn new(
        blobs: &Arc<BlobService>,
        configs: &Arc<TypeConfigs>,
        inspect: &Arc<InspectService>,
        backup: &Arc<BackupService>,
    ) -> Arc<Sweeper> {
        let (requests, requested) = mpsc::channel(1);
        Arc::new(Sweeper {
            blobs: blobs.clone(),
            tokens: BlobTokens(configs.clone()),
            inspect: inspect.clone(),
            backup: backup.clone(),
            started: Instant::now(),
            is_stopped: false.into(),
            missing_blobs: 0.into(),
            running: Mutex::default(),
            asking: Arc::default(),
            requests,
            requested: Mutex::new(requested),
        })
    }

    /// For the metrics of the sweeping host: whether the guard has stopped all sweeps, and the blobs that lack a piece.
    pub fn alerts(&self) -> (bool, u64) {
        (
            self.is_stopped.load(Ordering::Relaxed),
            self.missing_blobs.load(Ordering::Relaxed),
        )
    }

    /// Asks the store, for a few seconds at most. `None` until a type that uses blobs has been deployed.
    #[boxed]
    pub async fn status(self: &Arc<Self>) -> Option<SweepStatus> {
        if !self.blobs.store.is_in_use() {
            return None;
        }
        let ask = async {
            let (this, only_one) = (self.clone(), self.asking.clone().lock_owned().await);
            // It keeps the lock beyond the timeout, so that a hung file system takes one thread and not one per request.
            let asked = tokio::spawn(async move { (this.ask_status().await, only_one).0 });
            asked.await.ok()
        };
        let silent = || {
            let silence = format!("no response within {} s", STATUS_TIMEOUT.as_secs());
            SweepStatus {
                error: Some(self.blobs.store.error().unwrap_or(silence)),
                ..SweepStatus::default()
            }
        };
        let status = tokio::time::timeout(STATUS_TIMEOUT, ask).await;
        Some(status.ok().flatten().unwrap_or_else(silent))
    }

    /// Declares that only this cluster uses the store.
    #[boxed]
    pub async fn adopt(&self) -> Result<(), CallFailure> {
        self.check_in_use().await?;
        // Here it means that the location is wrong, and has nothing to do with a guest's effects.
        let refused = |failure: CallFailure| match failure.code {
            Code::EffectNotAllowed => CallFailure::before(Code::PreconditionFailed, failure.detail),
            _ => failure,
        };
        self.blobs.store.replace_if_empty().await.map_err(refused)?;
        let adopt = async {
            self.blobs.store.check().await?;
            guard::adopt(&*self.blobs, &self.tokens).await
        };
        adopt.await.map_err(|failure| self.explain(failure))?;
        self.is_stopped.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Queues a sweep, which runs to its end even if the receiver is dropped.
    #[boxed]
    pub async fn request(&self, ignores_retention: bool) -> Result<oneshot::Receiver<Swept>, CallFailure> {
        self.check_in_use().await?;
        self.check().await.map_err(|failure| self.explain(failure))?;
        if ignores_retention {
            let (uptime, retention) = (self.started.elapsed(), self.blobs.config()?.retention);
            let checked = guard::check_unretained(&*self.blobs, &self.tokens, uptime, retention).await;
            checked.map_err(|failure| self.explain(failure))?;
        }
        let (reply, result) = oneshot::channel();
        let detail = "another requested sweep is already waiting on this host: retry later";
        let queued = self.requests.try_send((ignores_retention, reply));
        queued.map_err(|_| CallFailure::before(Code::Overloaded, detail))?;
        Ok(result)
    }

    /// Sweeps the store. If it `ignores_retention`, it deletes every unused piece, at the cost of earlier states' files.
    #[boxed]
    async fn sweep(&self, ignores_retention: bool) -> Result<Report, CallFailure> {
        let _only_one = self.running.lock().await;
        self.blobs.store.check().await?;
        let retention = match ignores_retention {
            true => Retention {
                time: Duration::ZERO,
                oldest_point_ms: None,
            },
            false => Retention {
                time: self.blobs.config()?.retention,
                oldest_point_ms: self.oldest_point_ms().await,
            },
        };
        let mut sweep = Sweep::begin(&*self.blobs, &self.tokens, retention).await?;
        for current in self.blobs.modules.all().iter().filter(|it| it.uses_blobs()) {
            self.visit_all(&mut sweep, &current.kind).await?;
        }
        while sweep.step().await? {
            tokio::time::sleep(PAUSE).await;
        }
        let report = sweep.finish().await?;
        for problem in &report.problems {
            tracing::error!(problem, "the sweep of the blob store has found a problem");
        }
        if self.is_sweeping_host() {
            self.missing_blobs.store(report.missing_blobs, Ordering::Relaxed);
        }
        let (blobs, deleted_pieces) = (report.blobs, report.deleted_pieces);
        tracing::info!(blobs, deleted_pieces, "swept the blob store");
        Ok(report)
    }

    /// Runs until the task is dropped.
    #[boxed]
    pub async fn run(self: Arc<Self>) {
        tokio::join!(self.keep_guard(), self.keep_sweeping(), self.serve_requests());
    }

    async fn serve_requests(&self) {
        let mut requested = self.requested.lock().await;
        while let Some((ignores_retention, reply)) = requested.recv().await {
            let swept = self.sweep(ignores_retention).await;
            if let Err(failure) = &swept {
                tracing::warn!(%failure, "the requested sweep of the blob store has failed");
            }
            _ = reply.send(swept.map_err(|failure| self.explain(failure)));
        }
    }

    async fn ask_status(&self) -> SweepStatus {
        let mut status = SweepStatus::default();
        match self.check().await {
            Ok(_) => {}
            Err(failure) if failure.code == Code::PreconditionFailed => status.stop = Some(failure.detail),
            Err(failure) => status.error = Some(self.explain(failure).detail),
        }
        if status.error.is_none() {
            match sweep::last_report(&*self.blobs).await {
                Ok(report) => status.report = report,
                Err(failure) => status.error = Some(self.explain(failure).detail),
            }
        }
        status
    }

    /// Puts the cause of an outage, which guests do not learn, into a failure for an operator.
    fn explain(&self, mut failure: CallFailure) -> CallFailure {
        if let Some(cause) = self.blobs.store.error().filter(|_| failure.code == Code::Overloaded) {
            failure.detail = cause;
        }
        failure
    }

    async fn check_in_use(&self) -> Result<(), CallFailure> {
        if !self.blobs.store.is_in_use() {
            self.tokens.0.confirm().await?;
        }
        let unused = || CallFailure::before(Code::NotFound, "no type that uses blobs has been deployed");
        self.blobs.store.is_in_use().then_some(()).ok_or_else(unused)
    }

    async fn keep_guard(&self) {
        let mut checked: Option<Instant> = None;
        loop {
            tokio::time::sleep(CHECK).await;
            if !self.is_sweeping_host() {
                self.is_stopped.store(false, Ordering::Relaxed);
                self.missing_blobs.store(0, Ordering::Relaxed);
                // An idle host must notice a wrong location, and the end of an outage. The store logs its failures.
                if self.blobs.store.is_in_use() && self.blobs.store.open().await.is_ok() {
                    _ = self.blobs.store.probe().await;
                    // Any host of a copy may be the one that sweeps, so each has to have its fingerprint in the store.
                    if checked.is_none_or(|at| at.elapsed() >= RETRY) {
                        let failed = |failure: &_| tracing::debug!(%failure, "cannot guard the blob store");
                        checked = self.check().await.inspect_err(failed).ok().map(|_| Instant::now());
                    }
                }
                continue;
            }
            let guard = async {
                let is_fresh = |it: guard::Control| is_within(it.at.wall_ms, ROTATION);
                if !self.check().await?.is_some_and(is_fresh) {
                    guard::rotate(&*self.blobs, &self.tokens).await?;
                }
                Ok::<_, CallFailure>(())
            };
            match guard.await {
                Ok(()) => self.is_stopped.store(false, Ordering::Relaxed),
                Err(failure) if failure.code.is_retryable() || self.is_stopped.swap(true, Ordering::Relaxed) => {
                    tracing::debug!(%failure, "cannot guard the blob store");
                }
                Err(failure) => tracing::error!(%failure, "the blob store cannot be swept"),
            }
        }
    }

    async fn keep_sweeping(&self) {
        loop {
            let interval = self
                .blobs
                .config()
                .map_or(INTERVAL, |it| it.retention.clamp(CHECK, INTERVAL));
            tokio::time::sleep(interval.min(RETRY)).await;
            if !self.is_sweeping_host() || self.is_stopped.load(Ordering::Relaxed) {
                continue;
            }
            // The next report replaces one that cannot be read.
            let report = match sweep::last_report(&*self.blobs).await {
                Ok(Some(last)) if is_within(last.at_ms, interval) => Ok(last),
                _ => self.sweep(false).await,
            };
            match report {
                Ok(report) => self.missing_blobs.store(report.missing_blobs, Ordering::Relaxed),
                Err(failure) => tracing::warn!(%failure, "cannot sweep the blob store; will retry"),
            }
        }
    }

    /// Two hosts may believe that they are. That is safe, but wasteful.
    fn is_sweeping_host(&self) -> bool {
        let host = &self.blobs.host;
        let is_first = || host.peers().0.first().is_none_or(|peer| host.id < *peer);
        self.blobs.store.is_in_use() && host.check_available().is_ok() && is_first()
    }

    async fn check(&self) -> Result<Option<guard::Control>, CallFailure> {
        self.blobs.store.check().await?;
        guard::check(&*self.blobs, &self.tokens).await
    }

    /// An archive that cannot be read may need every piece.
    async fn oldest_point_ms(&self) -> Option<u64> {
        let archive = self.backup.archive().await?;
        let unread = |error: &_| tracing::warn!(%error, "cannot read the archive, so the sweep deletes no blob");
        let oldest = archive
            .inspect_err(unread)
            .ok()
            .and_then(|it| Some(it.windows().first()?.from_ms));
        Some(oldest.unwrap_or(0))
    }

    async fn visit_all(&self, sweep: &mut Sweep<'_>, kind: &GrainType) -> Result<(), CallFailure> {
        let mut after = None;
        loop {
            let page = match self.inspect.list(kind, "", after.as_ref(), KEYS).await {
                Err(failure) if failure.code == Code::UnknownType => return Ok(()),
                page => page?,
            };
            for key in page.keys {
                sweep.visit(&GrainName::new(kind.clone(), key)).await?;
                tokio::time::sleep(PAUSE).await;
            }
            after = page.next;
            if after.is_none() {
                return Ok(());
            }
        }
    }
}

fn is_within(wall_ms: u64, time: Duration) -> bool {
    u128::from(wall_millis().abs_diff(wall_ms)) < time.as_millis()
}

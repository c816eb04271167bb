//! Runs the scrub in the background, slowly enough that calls do not notice it.
//!
//! **Not here:** what is verified and repaired (`granary_storage`, `granary_cluster`).

use std::sync::mpsc::{Receiver, RecvTimeoutError, TryRecvError, channel};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use granary_base::boxed;
use granary_runtime::activation::GrainStore;
use granary_runtime::type_config::TypeConfigs;

use crate::local_host::LocalHost;

/// A host that restarts more often than the interval still scrubs.
const FIRST_PASS: Duration = Duration::from_secs(5 * 60);

/// The scrub works for this long, and then rests [`REST`] times as long as it has worked.
const SLICE: Duration = Duration::from_millis(2);

/// Gives the scrub 2 % of one core and of the disk's time.
const REST: u32 = 49;

/// A step that has waited for a stalled disk must not pause the scrub for hours.
const REST_LIMIT: Duration = Duration::from_secs(30);

/// How the scrub has done since the host started.
#[derive(Clone, Debug, Default)]
pub struct ScrubStatus {
    /// Passes that have read everything.
    pub passes: u64,
    /// When the last of them ended.
    pub completed: Option<Instant>,
    /// Why the last pass ended early.
    pub error: Option<String>,
}

#[derive(Debug)]
pub struct ScrubService {
    host: Arc<LocalHost>,
    store: GrainStore,
    configs: Arc<TypeConfigs>,
    status: Mutex<ScrubStatus>,
}

impl ScrubService {
    pub(crate) fn new(host: &Arc<LocalHost>, store: &GrainStore, configs: &Arc<TypeConfigs>) -> Arc<ScrubService> {
        Arc::new(ScrubService {
            host: host.clone(),
            store: store.clone(),
            configs: configs.clone(),
            status: Mutex::default(),
        })
    }

    pub fn status(&self) -> ScrubStatus {
        self.lock().clone()
    }

    /// Starts a pass every `interval`, until the task is dropped.
    #[boxed]
    pub async fn run(self: Arc<Self>, interval: Duration) {
        tokio::time::sleep(interval.min(FIRST_PASS)).await;
        loop {
            let (began, this) = (Instant::now(), self.clone());
            // Dropping this task drops the sender, which ends the pass.
            let (_running, stopped) = channel();
            let pass = tokio::task::spawn_blocking(move || this.pass(&stopped)).await;
            let files = self.configs.scrub(self.store.local().damage()).await;
            let error = pass.unwrap_or_else(|panic| Err(panic.to_string())).and(files).err();
            if let Some(error) = &error {
                tracing::error!(error, "the scrub could not verify all stored data");
            }
            let pause = if error.is_some() {
                interval.min(FIRST_PASS)
            } else {
                interval.saturating_sub(began.elapsed())
            };
            self.finish(error);
            tokio::time::sleep(pause).await;
        }
    }

    fn pass(&self, stopped: &Receiver<()>) -> Result<(), String> {
        let (storage, mut resumed, mut is_running) = (self.store.local(), Instant::now(), true);
        let mut pace = || {
            let worked = resumed.elapsed();
            if is_running && worked >= SLICE {
                is_running = stopped.recv_timeout(REST_LIMIT.min(worked * REST)) == Err(RecvTimeoutError::Timeout);
                resumed = Instant::now();
            }
            is_running
        };
        storage.scrub(&mut pace).map_err(|error| error.to_string())?;
        let member = self.host.member.as_ref().filter(|_| pace());
        member.map_or(Ok(()), |member| {
            member
                .scrub(storage.damage(), || stopped.try_recv() == Err(TryRecvError::Empty))
                .map_err(|error| error.to_string())
        })
    }

    fn finish(&self, error: Option<String>) {
        let mut status = self.lock();
        if error.is_none() {
            (status.passes, status.completed) = (status.passes + 1, Some(Instant::now()));
        }
        status.error = error;
    }

    fn lock(&self) -> MutexGuard<'_, ScrubStatus> {
        self.status.lock().expect("no panic under this lock")
    }
}

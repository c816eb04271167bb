//! Notices a disk that hangs while the host starts or stops, when its tasks, which watch for stalls, do not run.
//!
//! Any step can block on the disk, even the removal of a socket's file, so no timeout inside it would do.

use std::path::PathBuf;
use std::sync::Weak;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

use granary_base::{disk_waits, threads};
use granary_protocol::stall::Cause;
use granary_services::Services;

use super::stopping::LIMIT;

/// An operation that takes this long has hung. With [`LIMIT`], it is below the half minute after which supervisors kill.
const HUNG: Duration = Duration::from_secs(5);

/// Watches the disk until it is dropped.
pub(super) struct HungDiskGuard {
    _running: Sender<()>,
}

impl HungDiskGuard {
    /// Says why a start does not go on. It is not ended, since another start would wait for the same disk.
    pub(super) fn for_start(data: PathBuf) -> HungDiskGuard {
        HungDiskGuard::start(Duration::ZERO, move |has_hung| {
            if has_hung {
                tracing::error!(data = %data.display(), "cannot start yet, because the disk hangs");
            }
        })
    }

    /// Ends the process. A stop that only takes long, as when it finishes the archive, is left alone.
    pub(super) fn for_stop(services: Weak<Services>) -> HungDiskGuard {
        HungDiskGuard::start(LIMIT, move |has_hung| {
            let stall = services.upgrade().and_then(|services| services.cluster.stall());
            if has_hung || stall.is_some_and(|cause| cause != Cause::Database) {
                tracing::error!("cannot stop gracefully, because the disk hangs; exiting");
                threads::exit_on_fault();
            }
        })
    }

    /// After `delay`, tells `check` every [`HUNG`] whether one operation has lasted all that time.
    fn start(delay: Duration, check: impl Fn(bool) + Send + 'static) -> HungDiskGuard {
        let (_running, ended) = channel();
        let started = threads::start("hung-disk", move || {
            let outlasts = |time| ended.recv_timeout(time) == Err(RecvTimeoutError::Timeout);
            if !outlasts(delay) {
                return;
            }
            let oldest = || disk_waits::running().first().copied();
            let mut before = oldest();
            while outlasts(HUNG) {
                let now = oldest();
                check(now.is_some() && now == before);
                before = now;
            }
        });
        if let Err(error) = started {
            tracing::warn!(%error, "cannot watch for a hung disk");
        }
        HungDiskGuard { _running }
    }
}

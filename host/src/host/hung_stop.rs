//! Ends a host whose disk keeps it from stopping.
//!
//! Any step of a stop can block on the disk, even the removal of a socket's file, so no timeout inside it would do.

use std::sync::Weak;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

use granary_base::{syncs, threads};
use granary_protocol::stall::Cause;
use granary_services::Services;

use super::stopping::LIMIT;

/// A sync that takes this long has hung. With [`LIMIT`], it is below the half minute after which supervisors kill.
const HUNG: Duration = Duration::from_secs(5);

/// Watches a stop until it is dropped.
pub(super) struct Watchdog {
    _running: Sender<()>,
}

impl Watchdog {
    /// A stop that only takes long, as when it finishes the archive, is left alone.
    pub(super) fn start(services: Weak<Services>) -> Watchdog {
        let (_running, ended) = channel();
        let started = threads::start("stop-watchdog", move || {
            let outlasts = |time| ended.recv_timeout(time) == Err(RecvTimeoutError::Timeout);
            if !outlasts(LIMIT) {
                return;
            }
            let mut sync = syncs::oldest();
            while outlasts(HUNG) {
                let stall = services.upgrade().and_then(|services| services.cluster.stall());
                let is_stalled = stall.is_some_and(|cause| cause != Cause::Database);
                if is_stalled || (sync.is_some() && sync == syncs::oldest()) {
                    tracing::error!("cannot stop gracefully, because the disk hangs; exiting");
                    threads::exit_on_fault();
                }
                sync = syncs::oldest();
            }
        });
        if let Err(error) = started {
            tracing::warn!(%error, "cannot limit the time of the stop");
        }
        Watchdog { _running }
    }
}

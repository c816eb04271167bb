//! Keeps a host's signals from killing it, or from getting lost, while a planned restart replaces its binary.
//!
//! `exec` resets handlers to the default action, which terminates the process, but it preserves the calling thread's
//! signal mask and the pending signals. The signals are therefore blocked from just before `exec` until the new binary
//! has its handlers. Only the main thread, which calls `exec`, unblocks them: a handler on another thread could
//! consume a SIGTERM after the last check for one.

use std::ffi::c_int;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::thread::JoinHandle;

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM, SIGUSR2, SIGXFSZ};
use vmm_sys_util::signal::{block_signal, unblock_signal};

const HANDLED: [c_int; 4] = [SIGTERM, SIGINT, SIGHUP, SIGUSR2];

/// Blocks the host's signals in this thread, and in the threads and processes that it starts.
pub(crate) fn block() {
    for signal in HANDLED {
        // For a valid signal, the only error is that it is already blocked.
        let _ = block_signal(signal);
    }
}

/// Unblocks the host's signals in this thread. Pending ones are delivered before this returns.
pub(crate) fn unblock() {
    for signal in HANDLED {
        unblock_signal(signal).expect("the signal numbers are valid");
    }
}

/// A thread on which SIGTERM and SIGINT are delivered while the host starts and all other threads block them. Dropping
/// this ends the thread, so it is gone before any `exec`.
pub(crate) struct StopDelivery(Option<(Sender<()>, JoinHandle<()>)>);

impl StopDelivery {
    pub(crate) fn start() -> io::Result<StopDelivery> {
        let (end, ended) = channel();
        let thread = std::thread::Builder::new().name("signals".to_owned()).spawn(move || {
            for signal in [SIGTERM, SIGINT] {
                unblock_signal(signal).expect("the signal numbers are valid");
            }
            // Returns when the sender is dropped.
            let _ = ended.recv();
        })?;
        Ok(StopDelivery(Some((end, thread))))
    }
}

impl Drop for StopDelivery {
    fn drop(&mut self) {
        if let Some((end, thread)) = self.0.take() {
            drop(end);
            let _ = thread.join();
        }
    }
}

/// Records SIGTERM and SIGINT in the handler itself. Tokio's streams report a signal only some time later.
pub(crate) struct ExecGuard {
    is_stopped: Arc<AtomicBool>,
}

impl ExecGuard {
    /// Installs a handler for each of the host's signals.
    pub(crate) fn install() -> io::Result<ExecGuard> {
        let is_stopped = Arc::new(AtomicBool::new(false));
        for signal in HANDLED {
            let flag = match signal {
                SIGTERM | SIGINT => is_stopped.clone(),
                _ => Arc::default(),
            };
            signal_hook::flag::register(signal, flag)?;
        }
        // With a handler, a write beyond the file size limit fails with an error instead of killing the process.
        signal_hook::flag::register(SIGXFSZ, Arc::default())?;
        Ok(ExecGuard { is_stopped })
    }

    /// Sets the main thread's mask for `exec`, and returns false if the host was told to stop instead.
    pub(crate) fn may_exec(&self) -> bool {
        block();
        !self.is_stopped.load(Ordering::SeqCst)
    }
}

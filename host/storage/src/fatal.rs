//! How storage ends the process.
//!
//! After a failed sync nobody knows what the page cache and the disk hold. Another try reports success for bytes that
//! are gone (Rebello et al., "Can Applications Recover from fsync Failures?", 2020). A commit on one host can't fail,
//! so there is nobody to tell. The process ends, and the next start reads the disk.

use std::sync::Arc;

use granary_base::threads;

/// Ends the process, saying why. In tests it returns; then the caller stops without reporting anything as done.
pub(crate) type Fatal = Arc<dyn Fn(&str) + Send + Sync>;

/// Logs the reason and exits.
pub(crate) fn end_process() -> Fatal {
    Arc::new(|reason| {
        tracing::error!(
            reason,
            "storage failed; exiting because the latest writes may not be durable"
        );
        threads::exit_on_fault();
    })
}

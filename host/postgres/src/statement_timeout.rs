//! Gets requests past a `statement_timeout` that is too short for them, which would cancel every retry.
//!
//! The timeout can only be raised by an earlier statement, and behind a pooler only within a transaction. That costs two
//! round trips, so it is done only for a while after the server has cancelled a request.

use std::sync::Mutex;
use std::time::{Duration, Instant};

/// A frozen host must not keep grains locked for longer than its lease.
pub(crate) const BEGIN_OWNERSHIP: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL statement_timeout = '60s'; \
    SET LOCAL idle_in_transaction_session_timeout = '3s'";

/// Compaction merges states between its statements.
pub(crate) const BEGIN_OTHER: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL statement_timeout = '60s'; \
    SET LOCAL idle_in_transaction_session_timeout = '30s'";

const REMEMBERED: Duration = Duration::from_secs(600);

/// When a request last took too long for the server's timeout, and how long the cancelled one had run.
#[derive(Default)]
pub(crate) struct SlowRequests(Mutex<Option<(Instant, Duration)>>);

impl SlowRequests {
    pub(crate) fn is_recent(&self) -> bool {
        self.0
            .lock()
            .expect("no panic under this lock")
            .is_some_and(|(at, _)| at.elapsed() < REMEMBERED)
    }

    pub(crate) fn note(&self, took: Duration, is_cancelled: bool) {
        if is_cancelled && !self.is_recent() {
            tracing::warn!(
                ?took,
                "the database cancelled a request; raising statement_timeout for the next ones"
            );
            *self.0.lock().expect("no panic under this lock") = Some((Instant::now(), took));
        } else if let Some((at, limit)) = &mut *self.0.lock().expect("no panic under this lock")
            && took >= *limit / 2
        {
            *at = Instant::now();
        }
    }
}

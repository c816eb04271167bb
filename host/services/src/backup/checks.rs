//! Checks regularly that the archive's newest point can be restored.
//!
//! A listing finds missing and truncated objects. After each one, whatever is new is read back in the background, and
//! once a day everything is, since an object can be damaged long after it was written.

use std::time::{Duration, Instant};

use granary_archive::{ArchiveError, Garbage, ReadBack, Writer};
use tokio::task::JoinSet;

/// The longest time between two listings of the archive.
const LIST_EVERY: Duration = Duration::from_secs(600);

/// A host that restarts often still checks.
const LIST_FIRST: Duration = Duration::from_secs(30);

/// How long an object that was read back counts as sound.
const READ_AGAIN_AFTER: Duration = Duration::from_secs(24 * 3600);

/// Consecutive failures of the checks themselves at which the archive counts as failing.
const FAILURE_LIMIT: u32 = 3;

#[derive(Debug)]
pub(super) struct Checks {
    listed: Instant,
    pause: Duration,
    garbage: Garbage,
    read: ReadBack,
    /// When `read` was last emptied.
    read_since: Instant,
    reading: JoinSet<Result<ReadBack, (u64, ArchiveError)>>,
    /// The number of failures since the last complete check, and the last of them.
    failures: (u32, String),
}

impl Checks {
    pub(super) fn new() -> Checks {
        Checks {
            listed: Instant::now(),
            pause: LIST_FIRST,
            garbage: Garbage::default(),
            read: ReadBack::default(),
            read_since: Instant::now(),
            reading: JoinSet::new(),
            failures: Default::default(),
        }
    }

    /// Why nothing is known about the newest point, if that has lasted.
    pub(super) fn failure(&self) -> Option<String> {
        let (count, error) = &self.failures;
        (*count >= FAILURE_LIMIT).then(|| format!("cannot check that the archive can be restored: {error}"))
    }

    /// Deletes expired objects and runs the checks that are due. Returns damage, which `writer` has then given up. Call
    /// it right after a point is published.
    pub(super) async fn run(&mut self, writer: &mut Writer, retention: Duration) -> Option<ArchiveError> {
        match self
            .reading
            .try_join_next()
            .map(|read| read.expect("reading an archive does not panic"))
        {
            Some(Ok(read)) => (self.read, self.failures) = (read, Default::default()),
            // Retention may have deleted the segment under the reader.
            Some(Err((point, damage @ ArchiveError::Damaged(_)))) => return writer.give_up(point).then_some(damage),
            Some(Err((_, error))) => self.fail(&error),
            None => {}
        }
        if self.listed.elapsed() < self.pause.min(retention) {
            return None;
        }
        (self.listed, self.pause) = (Instant::now(), LIST_EVERY);
        // The reader needs the runs as they were when it began.
        if self.reading.is_empty()
            && let Err(error) = writer.collect_garbage(&mut self.garbage, retention).await
        {
            tracing::warn!(%error, "cannot delete expired objects of the archive");
        }
        let missing = writer.find_missing().await.inspect_err(|error| self.fail(error)).ok()?;
        if missing.is_none() && !writer.is_broken() && self.reading.is_empty() {
            if self.read_since.elapsed() >= READ_AGAIN_AFTER.min(retention) {
                (self.read, self.read_since) = (ReadBack::default(), Instant::now());
            }
            let (archive, read) = (writer.reader(), self.read.clone());
            self.reading.spawn(async move { archive.read_back(&read).await });
        }
        missing
    }

    fn fail(&mut self, error: &ArchiveError) {
        tracing::warn!(%error, "cannot check the archive; will retry");
        self.failures = (self.failures.0 + 1, error.to_string());
    }
}

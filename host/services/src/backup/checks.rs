//! Checks regularly that the archive's newest point can be restored.
//!
//! A listing finds missing and truncated objects within minutes. Each base is also read back once, in the background.

use std::time::{Duration, Instant};

use granary_archive::{ArchiveError, Garbage, Writer};
use tokio::task::JoinSet;

/// The longest time between two listings of the archive.
const LIST_EVERY: Duration = Duration::from_secs(600);

/// A host that restarts often still checks.
const LIST_FIRST: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct Checks {
    listed: Instant,
    pause: Duration,
    garbage: Garbage,
    /// The last base that was read back, or is being read.
    base: Option<u64>,
    reading: JoinSet<(u64, Result<(), ArchiveError>)>,
}

impl Checks {
    pub(super) fn new() -> Checks {
        Checks {
            listed: Instant::now(),
            pause: LIST_FIRST,
            garbage: Garbage::default(),
            base: None,
            reading: JoinSet::new(),
        }
    }

    /// Deletes expired objects and runs the checks that are due. Returns damage, which `writer` has then given up. Call
    /// it right after a point is published.
    pub(super) async fn run(&mut self, writer: &mut Writer, retention: Duration) -> Option<ArchiveError> {
        match self
            .reading
            .try_join_next()
            .map(|read| read.expect("reading an archive does not panic"))
        {
            // Retention may have deleted an older base under the reader.
            Some((base, Err(damage @ ArchiveError::Damaged(_))))
                if writer.newest_base().is_some_and(|it| it.0 == base) =>
            {
                writer.give_up(base);
                return Some(damage);
            }
            Some((_, Err(error))) => {
                tracing::warn!(%error, "cannot read the archive back; will retry");
                self.base = None;
            }
            Some((_, Ok(()))) | None => {}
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
        let missing = writer.find_missing().await;
        let missing = missing
            .inspect_err(|error| tracing::warn!(%error, "cannot check the archive; will retry"))
            .ok()?;
        let newest = writer.newest_base().map(|(base, _)| base);
        if let Some(base) = newest.filter(|_| missing.is_none() && newest != self.base && self.reading.is_empty()) {
            let archive = writer.reader();
            self.base = newest;
            self.reading.spawn(async move { (base, archive.verify_newest().await) });
        }
        missing
    }
}

//! Rebuilds grains from their entries.

use granary_core::commit::{Commit, CommitChange, Delta, NOTHING};
use granary_core::id::{GrainName, GrainType};
use granary_protocol::archive::Rank;
use granary_storage::Stored;

use crate::run::{Cursor, Record, next_grain};
use crate::{ArchiveError, Position};

/// Deltas are merged once they add this many bytes to twice the state, which bounds memory and keeps replay linear.
const MERGE_BYTES: usize = 1 << 20;

/// A grain as it was after one of its commits.
#[derive(Clone, Debug)]
pub struct Rebuilt {
    /// The grain.
    pub grain: GrainName,
    /// The commit (`head`, with its module and revision), the system state, and in `parts` at most one delta with the
    /// memory and globals over the module's base image. `exists()` is false after a deletion.
    pub stored: Stored,
    /// Where the commit is in the archive.
    pub position: Position,
    /// When the commit was made, or when its image was taken if the commit itself is older than the archive.
    pub time_ms: u64,
}

/// Applies one grain's entries, oldest first.
#[derive(Default)]
pub(crate) struct Replay {
    stored: Option<Stored>,
    rank: Option<Rank>,
    /// The hash, position and time of the last entry, which `stored` reaches unless an entry is missing.
    last: Option<([u8; 16], Position, u64)>,
    merged_bytes: usize,
    added_bytes: usize,
}

impl Replay {
    pub(crate) fn apply(&mut self, grain: &GrainName, record: &Record) -> Result<(), ArchiveError> {
        let (entry, bytes) = (&record.entry, record.entry.commit.as_bytes());
        let commit = Commit::decode(bytes).map_err(|error| ArchiveError::damaged(grain, error))?;
        let hash = commit.head(Commit::hash(bytes)).hash;
        let is_repeat = self.last.is_some_and(|(last, ..)| last == hash);
        // A replica that lags reports commits that an earlier point has passed.
        if entry.rank.is_some() && entry.rank < self.rank && !is_repeat {
            return Ok(());
        }
        self.rank = entry.rank.max(self.rank);
        let is_image = matches!(commit.change, CommitChange::Whole { .. });
        if !is_image || !is_repeat {
            self.last = Some((hash, Position::of(record), entry.time_ms));
        }
        if is_image || commit.prev_hash == NOTHING || commit.change.deletes() {
            self.stored = None;
        } else if self.stored.as_ref().map(|stored| stored.head.hash) != Some(commit.prev_hash) {
            // A duplicate, or a commit from before the grain's image in the base.
            return Ok(());
        }
        Stored::apply(&mut self.stored, commit, hash);
        self.added_bytes += bytes.len() + size_of::<Delta>();
        if self.added_bytes > self.merged_bytes + MERGE_BYTES {
            self.merge();
        }
        Ok(())
    }

    fn merge(&mut self) {
        let Some(stored) = &mut self.stored else { return };
        if stored.parts.len() > 1 {
            stored.parts = Delta::merge(&stored.parts).into_iter().collect();
        }
        let sizes = stored.parts.iter().map(|part| part.patches.as_bytes().len());
        (self.merged_bytes, self.added_bytes) = (sizes.sum(), 0);
    }

    /// `Ok(None)` if there was no entry, and `Err` if the last entry's state cannot be reached.
    pub(crate) fn finish(mut self, grain: GrainName) -> Result<Option<Rebuilt>, GrainName> {
        self.merge();
        let Some((hash, position, time_ms)) = self.last else {
            return Ok(None);
        };
        match self.stored.filter(|stored| stored.head.hash == hash) {
            Some(stored) => Ok(Some(Rebuilt {
                grain,
                stored,
                position,
                time_ms,
            })),
            None => Err(grain),
        }
    }
}

/// The grains of a recovery point in the order of their names, one in memory at a time.
#[derive(Debug)]
pub struct Grains {
    /// Oldest run first.
    pub(crate) cursors: Vec<Cursor>,
    pub(crate) point: u64,
    pub(crate) total_bytes: u64,
    /// The cursors start at this type, and later ones are left out.
    pub(crate) only: Option<GrainType>,
}

impl Grains {
    /// The next grain that exists or still has a system state.
    pub async fn next(&mut self) -> Result<Option<Rebuilt>, ArchiveError> {
        while let Some(grain) = next_grain(&mut self.cursors).await? {
            if self.only.as_ref().is_some_and(|kind| grain.kind != *kind) {
                break;
            }
            let mut replay = Replay::default();
            for cursor in &mut self.cursors {
                while let Some((_, record)) = cursor.next_if(|next| *next == grain).await? {
                    if record.point <= self.point {
                        replay.apply(&grain, &record)?;
                    }
                }
            }
            let rebuilt = replay.finish(grain);
            let rebuilt = rebuilt.map_err(|grain| ArchiveError::damaged(grain, "an image or commit is missing"))?;
            if let Some(rebuilt) = rebuilt.filter(|rebuilt| !rebuilt.stored.deleted) {
                return Ok(Some(rebuilt));
            }
        }
        Ok(None)
    }

    /// The stored bytes that have been read, and those of all types together.
    pub fn progress(&self) -> (u64, u64) {
        (
            self.cursors.iter().map(|cursor| cursor.done_bytes).sum(),
            self.total_bytes,
        )
    }
}

//! One grain's commits, and its state after any of them. Only the blocks that may hold the grain are read.

use std::ops::ControlFlow;

use granary_base::boxed;
use granary_core::commit::Commit;
use granary_core::id::{GrainName, ModuleHash, Revision, Seq};
use granary_protocol::archive::Rank;

use crate::replay::Replay;
use crate::run::{Cursor, Summarized};
use crate::{Archive, ArchiveError, Position, Rebuilt};

/// Selects one of a grain's commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum At {
    /// The newest one.
    Latest,
    /// The one that [`Archive::history`] listed at this position.
    Position(Position),
    /// The newest one with this number. Numbers restart when a grain is deleted and created again.
    Seq(Seq),
    /// The newest one made at or before this time, in Unix milliseconds.
    Time(u64),
    /// The newest one in the recovery point with this number.
    Point(u64),
}

/// A commit without its contents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommitInfo {
    /// Where it is in the archive.
    pub position: Position,
    /// The grain's generation. Only grains with effects have one.
    pub generation: Option<u64>,
    /// The commit's number.
    pub seq: Seq,
    /// The commit's hash.
    pub hash: [u8; 16],
    /// When it was made, or when its image was taken.
    pub time_ms: u64,
    /// The revision that made it.
    pub revision: Revision,
    /// That revision's module.
    pub module: ModuleHash,
    /// Its uncompressed size.
    pub bytes: u64,
    /// Whether the grain has no memory after it.
    pub is_deletion: bool,
    /// Whether it changed only the system state.
    pub is_system_only: bool,
    /// Whether the archive has only the state after it, so that the commits just before it may be missing.
    pub is_image: bool,
}

/// A page of [`Archive::history`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HistoryPage {
    /// Newest first.
    pub commits: Vec<CommitInfo>,
    /// The `before` of the next page, if there is one.
    pub next: Option<Position>,
}

impl Archive {
    /// At most `limit` of a grain's commits, newest first, starting below `before`.
    #[boxed]
    pub async fn history(
        &self,
        grain: &GrainName,
        before: Option<Position>,
        limit: usize,
    ) -> Result<HistoryPage, ArchiveError> {
        let (mut page, mut last_rank) = (HistoryPage::default(), None::<Rank>);
        let visit = |commit: CommitInfo, rank: Option<Rank>| {
            // An image or a lagging replica repeats a commit. The older entry has its real time and size.
            let is_replicated = rank.is_some();
            while page.commits.last().is_some_and(|newer| {
                let is_same = newer.hash == commit.hash && (newer.is_image || is_replicated);
                is_same || (is_replicated && last_rank.is_some() && last_rank < rank)
            }) {
                page.commits.pop();
                last_rank = None;
            }
            if page.commits.len() >= limit.max(1) {
                page.next = page.commits.last().map(|last| last.position);
                return ControlFlow::Break(());
            }
            last_rank = rank;
            page.commits.push(commit);
            ControlFlow::Continue(())
        };
        self.visit_backwards(grain, before, visit).await?;
        Ok(page)
    }

    /// A grain as it was after one of its commits, or `None` if the archive has no such commit.
    #[boxed]
    pub async fn rebuild(&self, grain: &GrainName, at: At) -> Result<Option<Rebuilt>, ArchiveError> {
        let before = match at {
            At::Position(Position { point, ordinal }) => {
                let ordinal = ordinal.saturating_add(1);
                Some(Position { point, ordinal })
            }
            _ => None,
        };
        // The commit, and the point of the last entry up to it that needs no earlier one.
        let (mut found, mut start) = (None, None);
        let visit = |commit: CommitInfo, _| {
            let is_match = match at {
                At::Latest => true,
                At::Position(position) if found.is_none() && commit.position < position => {
                    return ControlFlow::Break(());
                }
                At::Position(position) => commit.position == position,
                At::Seq(seq) => commit.seq == seq,
                At::Time(time_ms) => commit.time_ms <= time_ms,
                At::Point(point) => commit.position.point <= point,
            };
            found = found.or(is_match.then_some(commit.position));
            start = found.map(|_| commit.position.point);
            match found.is_some() && (commit.is_image || commit.seq == Seq(1)) {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            }
        };
        self.visit_backwards(grain, before, visit).await?;
        let Some((last, start)) = found.zip(start) else {
            return Ok(None);
        };
        // The entry at `start` may be a lagging replica's duplicate, which later commits do not follow.
        for start in [start, 0] {
            if let Ok(rebuilt) = self.replay(grain, start, last).await?.finish(grain.clone()) {
                return Ok(rebuilt);
            }
        }
        let message = format!("commit {last} of {grain} is older than the archive's first image of that grain");
        Err(ArchiveError::NotFound(message))
    }

    async fn replay(&self, grain: &GrainName, start: u64, last: Position) -> Result<Replay, ArchiveError> {
        let mut replay = Replay::default();
        let runs: Vec<_> = self
            .manifest
            .runs()
            .filter(|run| run.first_point <= last.point)
            .collect();
        for run in &runs[runs.iter().rposition(|run| run.first_point <= start).unwrap_or(0)..] {
            let index = self.index(run).await?;
            let blocks = index.blocks_of(grain, last.point);
            let mut cursor = Cursor::new(&self.bucket, run, index, blocks);
            while let Some((summary, record)) = cursor.next_if(|next| next <= grain).await? {
                if summary.grain == *grain && Position::of(&record) <= last {
                    replay.apply(grain, &record)?;
                }
            }
        }
        Ok(replay)
    }

    async fn visit_backwards(
        &self,
        grain: &GrainName,
        before: Option<Position>,
        mut visit: impl FnMut(CommitInfo, Option<Rank>) -> ControlFlow<()>,
    ) -> Result<(), ArchiveError> {
        let last_point = before.map_or(u64::MAX, |before| before.point);
        let runs: Vec<_> = self
            .manifest
            .runs()
            .filter(|run| run.first_point <= last_point)
            .collect();
        for run in runs.into_iter().rev() {
            let index = self.index(run).await?;
            for block in index.blocks_of(grain, last_point).rev() {
                let mut cursor = Cursor::new(&self.bucket, run, index.clone(), block..block + 1);
                let mut commits = Vec::new();
                while let Some(found) = cursor.next_if(|next| next <= grain).await? {
                    if found.0.grain == *grain && before.is_none_or(|before| Position::of(&found.1) < before) {
                        commits.push((CommitInfo::of(&found), found.1.entry.rank));
                    }
                }
                let mut newest_first = commits.into_iter().rev();
                if newest_first.any(|(commit, rank)| visit(commit, rank).is_break()) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

impl CommitInfo {
    fn of((summary, record): &Summarized) -> CommitInfo {
        let bytes = record.entry.commit.as_bytes();
        CommitInfo {
            position: Position::of(record),
            generation: summary.header.map(|header| header.generation),
            seq: summary.seq,
            hash: summary.copies.unwrap_or_else(|| Commit::hash(bytes)),
            time_ms: record.entry.time_ms,
            revision: summary.revision,
            module: summary.module,
            bytes: bytes.len() as u64,
            is_deletion: summary.deletes || summary.vacates,
            is_system_only: summary.is_system_only,
            is_image: summary.copies.is_some(),
        }
    }
}

//! The manifest, which lists all that an archive holds. It is written last, so it names only complete objects.

use std::collections::BTreeSet;

use granary_core::id::HostId;
use serde::{Deserialize, Serialize};

use crate::ArchiveError;
use crate::bucket::Bucket;
use crate::run::Run;

pub(crate) const MANIFESTS: &str = "manifests";
/// A writer deletes old manifests, so the one that a reader has just listed may be gone.
const TRIES: usize = 5;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Manifest {
    /// Rises with every manifest. A recovery point has the number of its first manifest.
    pub(crate) number: u64,
    /// `None` in a backup, which no host continues.
    pub(crate) owner: Option<Owner>,
    /// Oldest first.
    pub(crate) segments: Vec<Segment>,
    /// Lets another host continue where this one stopped. Readers ignore it.
    pub(crate) progress: serde_json::Value,
}

/// The host or cluster whose history an archive holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// The cluster's ID; `None` for a standalone host.
    pub cluster: Option<String>,
    /// The host that wrote the manifest.
    pub host: HostId,
}

/// The history from the start of one base to the start of the next.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Segment {
    pub(crate) follows_gap: bool,
    /// The number and time of the point that completed the base.
    pub(crate) base: Option<(u64, u64)>,
    /// The time up to which the segment is complete. Intervals without changes advance only this.
    pub(crate) through_ms: u64,
    /// Oldest first.
    pub(crate) runs: Vec<Run>,
    /// The catalogs and modules that its points refer to.
    pub(crate) objects: BTreeSet<String>,
}

/// A period without gaps, to any point of which an archive can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Window {
    /// The oldest recovery point, in Unix milliseconds.
    pub from_ms: u64,
    /// The newest one.
    pub through_ms: u64,
}

impl Manifest {
    /// Reads the newest manifest, with its name.
    pub(crate) async fn newest(bucket: &Bucket) -> Result<Option<(String, Manifest)>, ArchiveError> {
        for _ in 0..TRIES {
            let Some(name) = bucket.list(MANIFESTS).await?.pop() else {
                return Ok(None);
            };
            if let Some(bytes) = bucket.get_sealed(&name).await? {
                let manifest = serde_json::from_slice(&bytes).map_err(|error| ArchiveError::damaged(&name, error))?;
                return Ok(Some((name, manifest)));
            }
        }
        Err(ArchiveError::Store(format!(
            "{} lists manifests that it does not have",
            bucket.url
        )))
    }

    pub(crate) fn runs(&self) -> impl DoubleEndedIterator<Item = &Run> {
        self.segments.iter().flat_map(|segment| &segment.runs)
    }

    /// The segment that holds a point.
    pub(crate) fn segment_of(&self, point: u64) -> Option<usize> {
        let has_begun = |segment: &Segment| segment.runs.first().is_some_and(|run| run.first_point <= point);
        self.segments.iter().rposition(has_begun)
    }

    /// The newest segment, from `at` backwards and not across a gap, whose base was complete at `point`.
    pub(crate) fn base_before(&self, at: usize, point: u64) -> Option<usize> {
        let is_complete = |segment: &Segment| segment.base.is_some_and(|(number, _)| number <= point);
        let earlier = &self.segments[..=at];
        let found = earlier
            .iter()
            .rposition(|segment| is_complete(segment) || segment.follows_gap)?;
        is_complete(&earlier[found]).then_some(found)
    }

    /// The runs from segment `from` on that have entries up to `point`.
    pub(crate) fn runs_between(&self, from: usize, point: u64) -> Vec<Run> {
        let runs = self.segments[from..].iter().flat_map(|segment| &segment.runs);
        runs.take_while(|run| run.first_point <= point).cloned().collect()
    }

    pub(crate) fn windows(&self) -> Vec<Window> {
        let continuous = self.segments.chunk_by(|_, next| !next.follows_gap);
        let window = |segments: &[Segment]| {
            Some(Window {
                from_ms: segments.iter().find_map(|segment| segment.base)?.1,
                through_ms: segments.last()?.through_ms,
            })
        };
        continuous.filter_map(window).collect()
    }

    /// Drops the segments that no point from `oldest_ms` on needs. The newest complete base always stays.
    pub(crate) fn retain_since(&mut self, oldest_ms: u64) {
        let is_old = |segment: &Segment| segment.base.is_some_and(|(_, time_ms)| time_ms <= oldest_ms);
        self.segments
            .drain(..self.segments.iter().rposition(is_old).unwrap_or(0));
    }

    /// The names of all objects that the manifest needs.
    pub(crate) fn objects(&self) -> BTreeSet<String> {
        let shared = self.segments.iter().flat_map(|segment| segment.objects.iter().cloned());
        shared.chain(self.runs().flat_map(Run::objects)).collect()
    }
}

//! Finds out whether what the writer has stored is still there, and keeps the manifest true if it is not.

use std::collections::BTreeMap;
use std::sync::Arc;

use granary_base::boxed;

use super::Writer;
use crate::bucket::missing;
use crate::manifest::Segment;
use crate::reader::{CATALOGS, MODULES};
use crate::run::{RUNS, Run};
use crate::{Archive, ArchiveError};

impl Writer {
    /// Lists the archive, and gives up the segments that lack an object or a part of one. Returns the first error.
    #[boxed]
    pub async fn find_missing(&mut self) -> Result<Option<ArchiveError>, ArchiveError> {
        if !self.bucket.check_header().await? {
            self.bucket.write_header().await?;
        }
        let mut stored = BTreeMap::new();
        for directory in [RUNS, MODULES, CATALOGS] {
            stored.extend(self.bucket.sizes(directory).await?);
        }
        let mut first = None;
        for segment in self.manifest.segments.iter_mut() {
            let is_missing = |name: &String| !stored.contains_key(name);
            let lost = segment
                .objects
                .iter()
                .cloned()
                .chain(segment.runs.iter().flat_map(Run::objects))
                .find(is_missing);
            let is_cut = |run: &&Run| run.objects().filter_map(|name| stored.get(&name)).sum::<u64>() < run.bytes;
            let lost = lost.map(|name| missing(&name)).or_else(|| {
                let cut = segment.runs.iter().find(is_cut)?;
                Some(ArchiveError::damaged(format!("{RUNS}/{}", cut.id), "it is truncated"))
            });
            let was_broken = std::mem::replace(&mut segment.is_broken, lost.is_some() || segment.is_unreadable);
            first = first.or(lost.filter(|_| !was_broken));
        }
        Ok(first)
    }

    /// The archive as of the last [`Writer::publish`], for [`Archive::read_back`].
    pub fn reader(&self) -> Archive {
        Archive::with(self.bucket.clone(), Arc::new(self.manifest.clone()))
    }

    /// Gives up the segment that has this point. Returns false if there is none, or it was given up before.
    pub fn give_up(&mut self, point: u64) -> bool {
        let Some(segment) = self
            .manifest
            .segment_of(point)
            .map(|at| &mut self.manifest.segments[at])
        else {
            return false;
        };
        segment.is_unreadable = true;
        !std::mem::replace(&mut segment.is_broken, true)
    }

    /// Whether points that continue the last one could not be restored, so that a new base must start.
    pub fn is_broken(&self) -> bool {
        self.last_start().is_some_and(|segment| segment.is_broken)
    }

    /// Whether the next point can be restored even if a base in progress is never completed.
    pub fn continues_base(&self) -> bool {
        self.last_start().is_some_and(|segment| segment.sound_base().is_some())
    }

    fn last_start(&self) -> Option<&Segment> {
        self.manifest
            .segments
            .iter()
            .rfind(|segment| segment.base.is_some() || segment.follows_gap || segment.is_broken)
    }
}

//! Decides what a live read follows between its evaluations, and when the next one is due.
//!
//! Its driver evaluates the read again whenever one of [`Following::grains`] may have changed, and whenever it may have
//! missed a change in one of [`Following::row_types`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainName, GrainType, HostId, Revision};

use super::ranges::RowChanges;
use super::sources::{GRAIN_LIMIT, RANGE_LIMIT, Sources};
use crate::rules::Rule;

/// Batches of changed rows that are kept for a running evaluation. After more, it is repeated whatever they are.
pub(super) const BATCH_LIMIT: usize = 16;

/// The sources of a live read's last evaluation.
#[derive(Debug, Default)]
pub struct Following {
    sources: Sources,
    /// Set while an evaluation runs: the rows that have changed meanwhile. Only its result shows which of them matter.
    meanwhile: Option<Vec<Arc<RowChanges>>>,
}

/// When a live read is evaluated again, unless a change comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Due {
    /// As soon as the driver follows the new sources.
    Now,
    /// After a pause.
    Soon,
    /// Only after a change.
    OnChange,
}

impl Following {
    /// Notes that an evaluation begins.
    pub fn begin(&mut self) {
        self.meanwhile = Some(Vec::new());
    }

    /// Takes the sources of the evaluation that has ended, whether with a value or a failure. One that has run no turn has
    /// none, and the earlier ones stay. A failure ends the live read.
    pub fn finish(&mut self, sources: Option<Sources>) -> Result<Due, CallFailure> {
        let meanwhile = self.meanwhile.take().unwrap_or_default();
        let sources = sources.unwrap_or_else(|| self.sources.clone());
        if sources.is_too_large {
            // End users see this, so it names nothing that was read.
            let detail = format!(
                "a live read may read {GRAIN_LIMIT} other grains and make {RANGE_LIMIT} lookups or counts, including \
                 those of its callees: read less, or split it into several live reads"
            );
            return Err(CallFailure::before(Code::TooLarge, detail));
        }
        let (followed_types, before) = (self.row_types(), std::mem::replace(&mut self.sources, sources));
        // A new source may have changed after it was read, and before anybody has followed it.
        let has_new_grain = self.grains().keys().any(|grain| !before.grains.contains_key(grain));
        let has_grown = has_new_grain || !self.row_types().is_subset(&followed_types);
        let has_missed_rows = meanwhile.iter().any(|changes| self.is_touched(changes));
        Ok(match self.sources.is_provisional {
            _ if has_grown && Rule::RereadNewSources.holds() => Due::Now,
            _ if has_missed_rows && Rule::RecheckChangedRows.holds() => Due::Now,
            true => Due::Soon,
            false => Due::OnChange,
        })
    }

    /// Takes changed rows of one of [`Following::row_types`], and returns whether another evaluation is due.
    pub fn rows_changed(&mut self, changes: &Arc<RowChanges>) -> bool {
        match &mut self.meanwhile {
            Some(batches) if batches.len() < BATCH_LIMIT => {
                batches.push(changes.clone());
                false
            }
            Some(_) => true,
            None => self.is_touched(changes),
        }
    }

    /// The grains to follow, each with the host that has answered for it unless that is this one.
    pub fn grains(&self) -> &BTreeMap<GrainName, Option<HostId>> {
        &self.sources.grains
    }

    /// The types whose changed rows to follow.
    pub fn row_types(&self) -> BTreeSet<GrainType> {
        self.sources.ranges.iter().map(|range| range.kind.clone()).collect()
    }

    /// Another evaluation is due once one of these types has another current revision. A type that is not deployed has 0.
    pub fn revisions(&self) -> &BTreeMap<GrainType, Revision> {
        &self.sources.types
    }

    fn is_touched(&self, changes: &RowChanges) -> bool {
        self.sources.ranges.iter().any(|range| range.is_touched(changes))
    }
}

//! What a lookup does with the rows on its page that another revision has written.
//!
//! It has their grains upgraded, and reads the page again. Rows that are still old then are missing from the page, so that
//! a caller does not get a value of another type than it was compiled with.

use std::sync::Arc;

use granary_core::id::GrainKey;
use granary_core::rows::entries::PageRow;
use granary_schema::description::{Contract, RowContract};

use super::gaps::Gaps;

/// Judges the rows of one lookup. The default accepts all.
#[derive(Clone, Debug, Default)]
pub struct OldRows {
    current: Option<Arc<Contract>>,
    /// Whether the type or the caller has the current rules. Otherwise a page has the rows as they were last written.
    pub is_strict: bool,
}

impl OldRows {
    pub(super) fn new(current: &Arc<Contract>, is_caller_strict: bool) -> OldRows {
        OldRows {
            current: Some(current.clone()),
            is_strict: is_caller_strict || !current.rules().is_earlier(),
        }
    }

    /// Whether the row's grain has to be upgraded first.
    pub fn is_old(&self, row: &PageRow) -> bool {
        let is_old = |current: &RowContract| row.shape != current.shape && (self.is_strict || current.lacks(&row.json));
        self.contract().is_some_and(is_old)
    }

    /// Moves the rows that are still old into `gaps`. That of a stuck grain stays if it has all properties.
    pub fn remove(&self, rows: &mut Vec<PageRow>, gaps: &mut Gaps, is_stuck: impl Fn(&GrainKey) -> bool) {
        rows.retain(|row| {
            let Some(key) = (self.is_strict && self.is_old(row)).then(|| row.entry.key()).flatten() else {
                return true;
            };
            let stays = is_stuck(&key) && self.contract().is_some_and(|it| !it.lacks(&row.json));
            gaps.old.extend((!stays).then_some(key));
            stays
        });
    }

    fn contract(&self) -> Option<&RowContract> {
        self.current.as_ref()?.row.as_ref()
    }
}

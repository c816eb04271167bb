//! The ledger's rules for a grain's [row](granary_core::system::row): when a commit carries it.

use std::sync::Arc;

use granary_core::system::{Edit, EffectsChange, Row, UniqueValue};

use super::Ledger;

impl Ledger {
    pub(crate) fn row(&self) -> Option<&Arc<Row>> {
        self.state.as_ref()?.row.as_ref()
    }

    /// Whether the committed row wants values. Between turns, those are left over.
    pub(crate) fn has_wanted(&self) -> bool {
        self.row().is_some_and(|row| !row.wanted.is_empty())
    }

    /// Whether a commit of this activation has had a row.
    pub(crate) fn has_written_row(&self) -> bool {
        self.has_written_row
    }

    /// Has the next commit carry this row, unless the grain has it already and `is_forced` is false.
    pub(crate) fn set_row(&mut self, row: Option<Row>, is_forced: bool) {
        let Some(mut row) = row else {
            if self.row().is_some() {
                self.has_written_row = true;
                self.edit(Edit::Row(None));
            }
            return;
        };
        match self.row().filter(|old| old.equals(&row)) {
            Some(_) if self.has_written_row && !is_forced => return,
            Some(old) => row.id = old.id,
            None => row.id = self.rng.draw(),
        }
        self.has_written_row = true;
        self.edit(Edit::Row(Some(Arc::new(row))));
    }

    /// Has a commit made that changes nothing. Returns whether the grain has a row.
    pub(crate) fn touch(&mut self) -> bool {
        // With an edit, the reply waits for the commit, and a vacancy is deleted once it is durable.
        let counters = self.state_mut().counters;
        self.edit(Edit::Counters(counters));
        self.row().is_some()
    }

    /// Completes the row's part of a commit between turns, or at the end of one.
    ///
    /// An activation's first commit repeats the row. Replicas then know it under the same ballot as the grain's last
    /// commit, whether they got it with that commit or with a later copy of the whole state.
    pub(super) fn finish_row(&mut self, is_vacant: bool) {
        if let Some(old) = self.row().filter(|_| self.has_wanted() || !self.has_written_row) {
            let row = Row {
                wanted: Vec::new(),
                table_version: None,
                ..Row::clone(old)
            };
            self.set_row((!is_vacant).then_some(row), false);
        }
    }

    /// The change that announces a running turn's claims. It holds nothing else, because the turn has begun with the
    /// rest of the state as it is.
    pub(crate) fn announce(&mut self, wanted: Vec<UniqueValue>) -> Box<EffectsChange> {
        let old = self.row().map(|row| Row::clone(row)).unwrap_or_default();
        let id = self.rng.draw();
        let edit = Edit::Row(Some(Arc::new(Row {
            id,
            wanted,
            table_version: None,
            ..old
        })));
        self.has_written_row = true;
        let wall_ms = self.wall_ms;
        let state = self.state_mut();
        state.apply(edit.clone());
        state.header.stamp.clock = state.header.stamp.clock.saturating_add(1);
        // A stamp from before a step of the clock must stay until the next ordinary commit has seen it.
        state.header.stamp.wall_ms = state.header.stamp.wall_ms.max(wall_ms);
        Box::new(EffectsChange {
            header: state.header,
            edits: vec![edit],
        })
    }
}

//! When a commit carries a grain's row.

use std::sync::Arc;

use granary_core::rows::layout::IndexId;
use granary_core::system::{Edit, EffectsChange, Row, UniqueValue};

use crate::ledger::Ledger;

/// Whether the committed row wants values. Between turns, those are left over.
pub(crate) fn has_wanted(ledger: &Ledger) -> bool {
    ledger.row().is_some_and(|row| !row.wanted.is_empty())
}

/// Whether a commit of this activation has had a row.
pub(crate) fn has_written_row(ledger: &Ledger) -> bool {
    ledger.has_written_row
}

/// Has the next commit carry this row, unless the grain has it already and `is_forced` is false.
pub(crate) fn set_row(ledger: &mut Ledger, row: Option<Row>, is_forced: bool) {
    let Some(mut row) = row else {
        if ledger.row().is_some() {
            ledger.has_written_row = true;
            ledger.edit(Edit::Row(None));
        }
        return;
    };
    match ledger.row().filter(|old| old.equals(&row)) {
        Some(_) if ledger.has_written_row && !is_forced => return,
        Some(old) => row.id = old.id,
        None => row.id = ledger.rng.draw(),
    }
    ledger.has_written_row = true;
    ledger.edit(Edit::Row(Some(Arc::new(row))));
}

/// Completes the row's part of a commit between turns, or at the end of one.
///
/// An activation's first commit repeats the row. Replicas then know it under the same ballot as the grain's last
/// commit, whether they got it with that commit or with a later copy of the whole state.
pub(crate) fn finish_row(ledger: &mut Ledger, is_vacant: bool) {
    if let Some(old) = ledger.row().filter(|_| has_wanted(ledger) || !ledger.has_written_row) {
        let row = Row {
            wanted: Vec::new(),
            table_version: None,
            ..Row::clone(old)
        };
        set_row(ledger, (!is_vacant).then_some(row), false);
    }
}

/// The change that announces a running turn's claims. It holds nothing else, because the turn has begun with the
/// rest of the state as it is.
pub(crate) fn announce(ledger: &mut Ledger, wanted: Vec<UniqueValue>) -> Box<EffectsChange> {
    let old = ledger.row().map(|row| Row::clone(row)).unwrap_or_default();
    let id = ledger.rng.draw();
    let edit = Edit::Row(Some(Arc::new(Row {
        id,
        wanted,
        table_version: None,
        ..old
    })));
    ledger.has_written_row = true;
    ledger.interim_change(vec![edit])
}

/// The edit for the commit of an intent that changes the row, and has respected the unique indexes of `table_version`.
///
/// No replica may refuse the commit that applies the intent. So this one is fenced in its place, and lists the grain for
/// the checks of later indexes until it is settled.
pub(crate) fn announce_intent(ledger: &mut Ledger, table_version: u64) -> Edit {
    let mut row = ledger.row().map(|row| Row::clone(row)).unwrap_or_default();
    row.wanted.push(IndexId::INTENTS.unique_value(&[]));
    (row.id, row.table_version) = (ledger.rng.draw(), Some(table_version));
    ledger.has_written_row = true;
    Edit::Row(Some(Arc::new(row)))
}

/// The row as it is, with its claims, if this is the activation's first commit. See [`finish_row`].
pub(crate) fn repeat(ledger: &mut Ledger) -> Option<Edit> {
    let row = Row {
        table_version: None,
        ..Row::clone(ledger.row().filter(|_| !ledger.has_written_row)?)
    };
    ledger.has_written_row = true;
    Some(Edit::Row(Some(Arc::new(row))))
}

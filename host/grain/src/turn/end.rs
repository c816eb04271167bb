//! The ways in which a turn can end.

use granary_core::api::CallFailure;
use granary_core::reply_table::Outcome;

/// How a turn ended.
#[derive(Clone, Debug)]
pub enum TurnEnd {
    /// The method has run to its end; its changes stand.
    Done(Outcome),
    /// The method did not run; nothing changed.
    Refused(CallFailure),
    /// The guest says that the method did nothing. Changes that it made all the same are undone.
    Undone(CallFailure),
    /// A trap or a limit ended the turn; the instance is unusable.
    Failed(CallFailure),
}

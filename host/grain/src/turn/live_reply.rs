//! Adds a live turn's sources to its reply, however the turn has ended. The rules are in [`live`](crate::live).

use granary_core::reply_table::Outcome;

use super::end::TurnEnd;
use crate::live::recorder::Recorder;
use crate::transactions::conclusion::{Conclusion, Next};

#[cold]
pub(super) fn attach_sources(recorder: &Recorder, end: &mut TurnEnd, conclusion: Option<&mut Conclusion>) {
    recorder.attach(match (conclusion.map(|it| &mut it.next), end) {
        (Some(Next::Reply { reply, .. }), _) => reply,
        (_, TurnEnd::Done(Outcome::Value(value))) => value,
        (
            _,
            TurnEnd::Done(
                Outcome::GuestError { error, .. } | Outcome::Undone { error, .. } | Outcome::PassedOn { error, .. },
            ),
        ) => error.get_or_insert_default(),
        (_, TurnEnd::Refused(failure) | TurnEnd::Undone(failure) | TurnEnd::Failed(failure)) => {
            failure.error.get_or_insert_default()
        }
    });
}

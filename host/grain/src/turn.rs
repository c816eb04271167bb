//! A turn: a request runs on its grain's instance, and leaves effects and changes for a commit.
//!
//! **Not here:** when a turn runs, and what its end means for the grain ([`activation`](crate::activation)).

pub mod answer;
mod atomic;
mod callee_statuses;
mod callee_traps;
mod calls;
pub(crate) mod child_calls;
mod end;
pub(crate) mod host;
mod live_reply;
pub mod log_only;
pub(crate) mod method;
mod overtaking;
pub(crate) mod replay;
pub mod rerun;
pub(crate) mod scope;
pub(crate) mod translate;

use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::id::{Lsn, Seq};
use granary_core::message::Request;

pub use self::end::TurnEnd;
use self::method::Turn;
use crate::deployed::Deployed;
use crate::environment::{Environment, Guest};
use crate::sockets::batch;
use crate::staged::TurnEffects;
use crate::transactions::conclusion::{Conclusion, Next};

/// The state that a turn begins in; see [`start_of_turn`](crate::activation::Activation::start_of_turn). The
/// default is that of a stateless type.
#[derive(Debug, Default)]
pub struct Start {
    /// The grain's last commit.
    pub seq: Seq,
    /// Whether the turn would create the grain's state.
    pub is_new: bool,
    /// Differs between any two states of the grain, and between its activations.
    pub version: Option<u64>,
    /// The grain's effects.
    pub effects: TurnEffects,
}

/// A turn that is over.
#[derive(Debug)]
pub struct Ended {
    /// How it has ended.
    pub end: TurnEnd,
    /// The effects that it has begun with, and those that it has added.
    pub effects: TurnEffects,
    /// The highest position in the log that a reply to its calls rests on.
    pub seen: Lsn,
    /// Its request, if that has to run again because the revision was replaced.
    pub rerun: Option<Box<Request>>,
    /// Whether the turn is undone, and its instance is as it was before.
    pub is_restored: bool,
    /// What follows for its transaction.
    pub(crate) conclusion: Option<Box<Conclusion>>,
}

impl Ended {
    /// Whether its transaction was aborted and runs again, so that no caller sees how this turn has ended.
    pub fn is_aborted_run(&self) -> bool {
        self.conclusion
            .as_ref()
            .is_some_and(|it| matches!(it.next, Next::Rerun(_)))
    }

    /// What the caller of a stateless type gets.
    pub fn into_result(self, may_commit: bool) -> Result<Vec<u8>, CallFailure> {
        match self.conclusion.map(|conclusion| conclusion.next) {
            Some(Next::Reply { reply, .. }) => Ok(reply),
            _ => answer::result_alone(self.end, may_commit),
        }
    }
}

impl Start {
    /// Ends the turn without running its guest.
    pub fn end(self, end: TurnEnd) -> Ended {
        Ended {
            end,
            effects: self.effects,
            seen: Lsn(0),
            rerun: None,
            is_restored: false,
            conclusion: None,
        }
    }
}

/// Runs a request on `guest`, which is an instance of `running`.
pub async fn run(
    env: &Arc<dyn Environment>,
    running: &Arc<Deployed>,
    guest: &mut impl Guest,
    mut start: Start,
    request: Box<Request>,
) -> Ended {
    let may_commit = request.may_commit();
    let mut turn = Turn {
        env,
        running,
        guest,
        seq: start.seq,
        is_new: start.is_new,
        effects: &mut start.effects,
        seen: Lsn(0),
        has_written: false,
        rerun: None,
        imports: None,
        request: None,
        is_discarded: false,
    };
    let end = match batch::is_batch(&request) {
        true => Box::pin(batch::run(&mut turn, request)).await,
        false => turn.run_method(request).await,
    };
    let (mut end, mut conclusion) = match turn.request.take() {
        Some(request) if !atomic::is_ordinary(&turn, &request, &end) => {
            Box::pin(atomic::conclude(&mut turn, request, start.version, end)).await
        }
        _ => (turn.keep_changes(end, may_commit), None),
    };
    let is_undone = turn.is_undone(&end, may_commit) || conclusion.as_ref().is_some_and(|it| it.is_undone);
    // A limit may have stopped the guest within a call of the host.
    let may_restore = !matches!(&end, TurnEnd::Failed(failure) if failure.code != Code::Trap);
    let is_restored = is_undone && may_restore && turn.guest.undo_changes();
    if let Some(recorder) = turn.imports.as_ref().and_then(|it| it.scope.recorder.as_deref()) {
        live_reply::attach_sources(recorder, &mut end, conclusion.as_deref_mut());
    }
    let Turn { seen, rerun, .. } = turn;
    Ended {
        seen,
        rerun,
        is_restored,
        conclusion,
        ..start.end(end)
    }
}

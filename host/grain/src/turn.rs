//! A turn: a request runs on its grain's instance, and leaves effects and changes for a commit.
//!
//! **Not here:** when a turn runs, and what its end means for the grain ([`activation`](crate::activation)).

pub mod answer;
mod callee_statuses;
mod callee_traps;
mod calls;
pub(crate) mod child_calls;
mod end;
pub(crate) mod host;
pub mod log_only;
pub(crate) mod method;
mod overtaking;
pub(crate) mod replay;
pub mod rerun;
pub(crate) mod scope;
pub(crate) mod translate;

use std::sync::Arc;

use granary_core::id::{Lsn, Seq};
use granary_core::message::Request;

pub use self::end::TurnEnd;
use self::method::Turn;
use crate::deployed::Deployed;
use crate::environment::{Environment, Guest};
use crate::sockets::batch;
use crate::staged::TurnEffects;

/// The state that a turn begins in; see [`start_of_turn`](crate::activation::Activation::start_of_turn). The
/// default is that of a stateless type.
#[derive(Debug, Default)]
pub struct Start {
    /// The grain's last commit.
    pub seq: Seq,
    /// Whether the turn would create the grain's state.
    pub is_new: bool,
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
}

impl Start {
    /// Ends the turn without running its guest.
    pub fn end(self, end: TurnEnd) -> Ended {
        Ended {
            end,
            effects: self.effects,
            seen: Lsn(0),
            rerun: None,
        }
    }
}

/// Runs a request on `guest`, which is an instance of `running`.
pub async fn run(
    env: &Arc<dyn Environment>,
    running: &Arc<Deployed>,
    guest: &mut impl Guest,
    mut start: Start,
    request: Request,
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
    };
    let mut end = match batch::is_batch(&request) {
        true => Box::pin(batch::run(&mut turn, request)).await,
        false => turn.run_method(request).await,
    };
    if matches!(end, TurnEnd::Done(_))
        && let Err(failure) = turn.guest.keep_changes(may_commit)
    {
        end = turn.fail(failure);
    }
    let Turn { seen, rerun, .. } = turn;
    Ended {
        seen,
        rerun,
        ..start.end(end)
    }
}

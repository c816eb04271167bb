//! Checks histories for linearizability with the `todc-utils` crate (Wing and Gong's search with Lowe's memoization).
//!
//! This adapter adds what the library lacks: timestamps, operations with an unknown outcome, and a bound on the search.
//! A workload supplies the sequential [`Specification`] of its grain, as [`counter`] does.

pub mod counter;

use std::cell::Cell;
use std::marker::PhantomData;

use todc_utils::linearizability::WGLChecker;
use todc_utils::linearizability::history::{Action, History};
pub use todc_utils::specifications::Specification;

/// Bounds the time and memory of the search, which is exponential in the number of overlapping operations.
const MAX_STEPS: usize = 2_000_000;

/// An operation and the interval in which it took effect. Times come from one clock, in any unit.
#[derive(Clone, Debug)]
pub struct Call<O> {
    /// The operation with its result, if that is known.
    pub operation: O,
    /// When the request was sent.
    pub began: u64,
    /// When the reply arrived. `None` if the outcome is unknown: the operation may take effect at any later time. It
    /// may also come after all others, which is the same as never, so the specification must accept it there.
    pub ended: Option<u64>,
}

/// The result of a check, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// Some sequential order explains every reply.
    Legal,
    /// The search reached its step limit. This is not a pass.
    Undecided,
    /// No sequential order explains the replies.
    Illegal,
}

/// Checks the history of one object. Leave out operations that are known to have had no effect.
///
/// The library's steps take time linear in the history's length, so keep histories to a few hundred operations.
pub fn check<S: Specification>(calls: &[Call<S::Operation>]) -> Verdict {
    check_within::<S>(calls, MAX_STEPS)
}

fn check_within<S: Specification>(calls: &[Call<S::Operation>], steps: usize) -> Verdict {
    // The library panics on an empty history.
    if calls.is_empty() {
        return Verdict::Legal;
    }
    // Requests sort before replies, so operations that share a timestamp overlap.
    let mut events = Vec::new();
    for (index, call) in calls.iter().enumerate() {
        events.push((call.began, false, index));
        events.push((call.ended.unwrap_or(u64::MAX), true, index));
    }
    events.sort_unstable();
    let steps_left = Cell::new(steps);
    // The library pairs requests and replies by process, so each operation is a process of its own.
    let actions = events.into_iter().map(|(_, is_reply, index)| {
        let action = if is_reply { Action::Response } else { Action::Call };
        (index, action((&calls[index].operation, &steps_left)))
    });
    if WGLChecker::<Bounded<'_, S>>::is_linearizable(History::from_actions(actions.collect())) {
        Verdict::Legal
    } else if steps_left.get() == 0 {
        Verdict::Undecided
    } else {
        Verdict::Illegal
    }
}

/// Rejects every operation once the steps are used up, which makes the search backtrack to its start and end.
struct Bounded<'a, S>(PhantomData<&'a S>);

impl<'a, S: Specification> Specification for Bounded<'a, S> {
    type State = S::State;
    type Operation = (&'a S::Operation, &'a Cell<usize>);

    fn init() -> S::State {
        S::init()
    }

    fn apply((operation, steps_left): &Self::Operation, state: &S::State) -> (bool, S::State) {
        let Some(left) = steps_left.get().checked_sub(1) else {
            return (false, state.clone());
        };
        steps_left.set(left);
        S::apply(operation, state)
    }
}

#[cfg(test)]
mod tests {
    use todc_utils::specifications::register::RegisterOperation::{Read, Write};
    use todc_utils::specifications::register::RegisterSpecification;

    use super::*;

    type Register = RegisterSpecification<u32>;

    fn call<O>(operation: O, began: u64, ended: Option<u64>) -> Call<O> {
        Call {
            operation,
            began,
            ended,
        }
    }

    #[test]
    fn operations_that_share_a_timestamp_overlap() {
        let read_at = |began| [call(Write(1), 0, Some(5)), call(Read(Some(0)), began, Some(9))];
        assert_eq!(check::<Register>(&read_at(5)), Verdict::Legal);
        assert_eq!(check::<Register>(&read_at(6)), Verdict::Illegal);
    }

    #[test]
    fn a_search_that_runs_out_of_steps_is_undecided() {
        let mut calls: Vec<_> = (1..8).map(|value| call(Write(value), 0, None)).collect();
        calls.push(call(Read(Some(99)), 1, Some(2)));
        assert_eq!(check_within::<Register>(&calls, 50), Verdict::Undecided);
        assert_eq!(check::<Register>(&calls), Verdict::Illegal);
    }
}

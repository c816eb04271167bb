//! The last turns of a grain in memory that changed it, failed, or took long: for those who ask what became of calls.
//!
//! **Not here:** what grains take of their host (`granary_protocol::balance`), what guests log ([`records`](super::records)).

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use granary_core::api::Code;
use granary_core::id::Seq;
use granary_core::message::{Caller, Request, Work};
use granary_core::reply_table::Outcome;
use granary_core::time::Time;
use granary_grain::activation::TurnEnd;
use serde::{Deserialize, Serialize};

/// How many turns a grain keeps. All grains in memory have a history, so it's short.
const KEPT: usize = 8;
/// A read that takes longer is kept, too.
const SLOW: Duration = Duration::from_millis(100);

/// A turn that changed its grain, failed, or took long.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TurnRecord {
    /// Milliseconds since the turn's end.
    pub ago_ms: u64,
    /// The method that was called.
    pub method: String,
    /// Microseconds from the turn's beginning to its end, with its waits for other grains.
    pub took_us: u64,
    /// The number and the bytes of the commit that has the turn's changes; `None` when there is none, or not yet.
    pub commit: Option<(u64, u64)>,
    /// The code of the turn's failure.
    pub failure: Option<String>,
}

/// A grain's last notable turns, oldest first.
#[derive(Debug, Default)]
pub(super) struct TurnHistory(VecDeque<Turned>);

#[derive(Debug)]
struct Turned {
    at: Time,
    method: Arc<str>,
    took: Duration,
    commit: Option<(Seq, u64)>,
    failure: Option<Code>,
}

/// What a turn was asked to do.
pub(super) struct Asked {
    method: Arc<str>,
    may_commit: bool,
}

impl Asked {
    /// Returns `None` for a query's read, which may take long since calls go first, and for a request that runs no method.
    pub(super) fn of(request: &Request) -> Option<Asked> {
        match &request.work {
            Work::Call { method, .. } if request.caller != Caller::Query => Some(Asked {
                method: method.clone(),
                may_commit: request.may_commit(),
            }),
            _ => None,
        }
    }
}

impl TurnHistory {
    /// Keeps a turn that has ended, if it's worth it.
    pub(super) fn note(&mut self, now: Time, asked: Asked, took: Duration, end: &TurnEnd) {
        let failure = failure(end);
        if !asked.may_commit && failure.is_none() && took < SLOW {
            return;
        }
        match self.0.len() {
            // Many grains are written only once.
            0 => self.0.reserve_exact(1),
            KEPT => drop(self.0.pop_front()),
            _ => {}
        }
        self.0.push_back(Turned {
            at: now,
            method: asked.method,
            took,
            commit: None,
            failure,
        });
    }

    /// Notes the commit that has the last turn's changes.
    pub(super) fn committed(&mut self, seq: Seq, bytes: u64) {
        if let Some(last) = self.0.back_mut() {
            last.commit = Some((seq, bytes));
        }
    }

    /// Returns how long the slowest turn took, and how many have failed.
    pub(super) fn slowest_and_failed(&self) -> (Duration, usize) {
        let slowest = self.0.iter().map(|turn| turn.took).max().unwrap_or_default();
        (slowest, self.0.iter().filter(|turn| turn.failure.is_some()).count())
    }

    /// Returns the turns, the latest first.
    pub(super) fn records(&self, now: Time) -> Vec<TurnRecord> {
        let shown = |turn: &Turned| TurnRecord {
            ago_ms: now.nanos_since(turn.at) / 1_000_000,
            method: turn.method.to_string(),
            took_us: turn.took.as_micros() as u64,
            commit: turn.commit.map(|(seq, bytes)| (seq.0, bytes)),
            failure: turn.failure.map(|code| code.as_str().to_owned()),
        };
        self.0.iter().rev().map(shown).collect()
    }
}

fn failure(end: &TurnEnd) -> Option<Code> {
    match end {
        TurnEnd::Done(Outcome::GuestError { .. } | Outcome::Undone { .. }) => Some(Code::GuestError),
        TurnEnd::Done(Outcome::PassedOn { code, .. }) => Some(*code),
        TurnEnd::Done(_) => None,
        TurnEnd::Refused(failure) | TurnEnd::Undone(failure) | TurnEnd::Failed(failure) => Some(failure.code),
    }
}

#[cfg(test)]
mod tests {
    use granary_core::api::CallFailure;

    use super::*;

    fn asked(method: &str, may_commit: bool) -> Asked {
        let method = method.into();
        Asked { method, may_commit }
    }

    fn done() -> TurnEnd {
        TurnEnd::Done(Outcome::Value(Vec::new()))
    }

    #[test]
    fn writes_failures_and_slow_reads_are_kept() {
        let mut history = TurnHistory::default();
        let trap = TurnEnd::Failed(CallFailure::before(Code::Trap, "it broke"));
        history.note(Time(0), asked("get", false), Duration::ZERO, &done());
        history.note(Time(1_000_000), asked("add", true), Duration::from_micros(5), &done());
        history.committed(Seq(7), 100);
        history.note(Time(2_000_000), asked("sum", false), SLOW, &done());
        history.note(Time(3_000_000), asked("get", false), Duration::ZERO, &trap);
        let records = history.records(Time(3_000_000));
        let shown: Vec<_> = records
            .iter()
            .map(|turn| (&*turn.method, turn.ago_ms, turn.commit, turn.failure.as_deref()))
            .collect();
        assert_eq!(
            shown,
            [
                ("get", 0, None, Some("trap")),
                ("sum", 1, None, None),
                ("add", 2, Some((7, 100)), None),
            ]
        );
        assert_eq!(history.slowest_and_failed(), (SLOW, 1));
    }

    #[test]
    fn the_oldest_are_forgotten() {
        let mut history = TurnHistory::default();
        for number in 0..20 {
            history.note(Time(0), asked(&number.to_string(), true), Duration::ZERO, &done());
        }
        let records = history.records(Time(0));
        assert_eq!(
            (records.len(), &*records[0].method, &*records[7].method),
            (KEPT, "19", "12")
        );
    }
}

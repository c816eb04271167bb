//! Runs a turn on a wasmtime instance, and captures or undoes what it has changed.
//!
//! **Not here:** what happens in the turn (`granary_grain::turn`).

use std::sync::Arc;

use granary_base::spans::{OpenSpan, SpanKind};
use granary_core::api::{CallFailure, Code};
use granary_core::commit::Delta;
use granary_core::guest::wit::tasks::Step;
use granary_core::guest::{Answer, TurnFailure, TurnHost};
use granary_core::message::{Caller, Request, Work};
use granary_core::system::Row;
use granary_grain::environment::Stepped;
use granary_grain::environment::{Environment, Guest};
use granary_grain::turn::{self, Ended, Start, TurnEnd};

use super::admission::admit_soon;
use super::read_check;
use super::undo::undo_in_place;
use super::untracked::Untracked;
use super::upgrade::ahead::row_ahead;
use crate::activation::grain::Grain;
use crate::activation::memory::near_limit;
use crate::activation::resident_instance::ResidentInstance;

/// Leaves the turn's changes in `changes`, if they are to be committed.
pub(in crate::activation) async fn run(
    grain: &Arc<Grain>,
    resident: &mut ResidentInstance,
    start: Start,
    mut request: Box<Request>,
    changes: &mut Option<Delta>,
) -> Ended {
    resident.is_resting = false;
    grain.parts.metrics.turns.inc();
    let _span = begin_span(grain, &mut request);
    if let Err(failure) = admit_soon(grain, &request).await {
        return start.end(TurnEnd::Refused(failure));
    }
    let (env, running): (Arc<dyn Environment>, _) = (grain.clone(), resident.deployment.deployed().clone());
    let mut guest = Tracked {
        grain,
        memory_before: resident.memory_bytes(),
        resident,
        changes,
        has_captured: false,
        undone_in_place: None,
    };
    let ended = turn::run(&env, &running, &mut guest, start, request).await;
    let undone = &grain.parts.metrics.undone_turns;
    match (guest.undone_in_place, &ended.end) {
        (Some(true), _) => undone.in_place.inc(),
        (Some(false), _) | (None, TurnEnd::Failed(_)) => undone.reloaded.inc(),
        (None, _) => {}
    }
    ended
}

/// A grain's own instance, whose changes are tracked.
struct Tracked<'a> {
    grain: &'a Arc<Grain>,
    resident: &'a mut ResidentInstance,
    memory_before: u64,
    changes: &'a mut Option<Delta>,
    /// Once changes are captured, the tracker no longer has the earlier content of their pages.
    has_captured: bool,
    /// Set once an undo has been tried.
    undone_in_place: Option<bool>,
}

impl Guest for Tracked<'_> {
    fn call(
        &mut self,
        host: Arc<dyn TurnHost>,
        key: &str,
        request_id: &str,
        method: &str,
        args: &[u8],
    ) -> impl Future<Output = Result<Answer, TurnFailure>> {
        self.resident.instance.call(host, key, request_id, method, args)
    }

    async fn step(&mut self, host: Arc<dyn TurnHost>, key: &str, id: &str, step: Step) -> Result<Stepped, TurnFailure> {
        Untracked(&mut self.resident.instance).step(host, key, id, step).await
    }

    fn take_changes(&mut self) -> Option<Delta> {
        self.changes.take()
    }

    fn keep_changes(&mut self, may_commit: bool) -> Result<(), CallFailure> {
        near_limit::note_growth(self.grain, self.memory_before, self.resident.memory_bytes());
        self.has_captured |= may_commit;
        *self.changes = may_commit
            .then(|| self.resident.take_delta())
            .transpose()
            .map_err(|error| {
                tracing::error!(grain = %self.grain.name, %error, "cannot capture a turn's changes; rolling it back");
                CallFailure::before(Code::Internal, "the turn could not be committed")
            })?;
        Ok(())
    }

    fn undo_changes(&mut self) -> bool {
        let is_undone = !self.has_captured && undo_in_place(self.grain, self.resident);
        self.undone_in_place = Some(is_undone);
        is_undone
    }

    async fn row_ahead(&mut self) -> Result<Option<Row>, CallFailure> {
        let current = self.grain.revisions.current();
        if current.contract.row.is_none() || current.module == self.resident.deployment.module {
            return Ok(None);
        }
        row_ahead(self.grain, self.resident, &current).await
    }

    async fn saved_state(&mut self) -> Result<Option<Vec<u8>>, CallFailure> {
        Ok(match self.grain.parts.checks_reads {
            true => read_check::saved_state(self.grain, self.resident).await,
            false => None,
        })
    }
}

/// Begins the span of a turn, if its request is traced.
pub(super) fn begin_span(grain: &Grain, request: &mut Request) -> Option<OpenSpan> {
    // A message has no call around its turn, so the turn's span says what it is.
    let method = match &request.work {
        Work::Call { method, .. } if request.caller == Caller::Effect => Some(method),
        _ => None,
    };
    let name = || method.map_or_else(|| "turn".to_owned(), |method| format!("{}.{method}", grain.name.kind));
    let spans = &grain.parts.spans;
    let mut span = spans.begin(request.id, &mut request.span, SpanKind::Internal, name)?;
    if let Some(method) = method {
        span.set_attribute("granary.type", grain.name.kind.as_str());
        span.set_attribute("granary.key", grain.name.key.as_str());
        span.set_attribute("granary.method", &**method);
    }
    Some(span)
}

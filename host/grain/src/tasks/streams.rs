//! Keeps a streamed response, which may never end, from holding its grain on old code.
//!
//! 1. No new task waits for a stream.
//! 2. The streams of a grain that is behind get one task drain, and are then aborted together. To the tasks,
//!    their clients have left. New tasks now wait, so that a client which reconnects gets the new code.
//! 3. A task that has not ended its response a moment later is killed. Work that follows a response is an ordinary task.
//!
//! Only a step knows whether the grain is still behind, so each deadline makes a step due, and that step's commit acts on it.
//!
//! **Not here:** passing the parts to the client ([`exchanges`](super::exchanges)).

use std::ops::ControlFlow;

use granary_core::api::Code;
use granary_core::system::{Progress, Task, TaskError, TaskId, Wait, WaitId, WaitKind, disconnected, is_last_part};

use super::table::{is_brief, is_cleaning_up};
use super::{endings, results, table};
use crate::ledger::Ledger;
use crate::turn::scope::Scope;

/// How long the task of an aborted response may clean up. New requests wait meanwhile.
const CLEANUP_MS: u64 = 5000;
/// How long a stream may be silent. Its task learns only by sending a part that its client has left.
const SILENCE_MS: u64 = 30_000;
/// The name of the sleep in which it is.
const SILENCE: &str = "of a silent response";

/// What a step has sent of its response.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Sent {
    Nothing,
    Part,
    LastPart,
}

impl Sent {
    pub(super) fn by(waits: &[(WaitId, Wait)]) -> Sent {
        let sent = waits.iter().map(|(_, wait)| match wait.kind {
            WaitKind::Respond if is_last_part(&wait.name) => Sent::LastPart,
            WaitKind::Respond => Sent::Part,
            _ => Sent::Nothing,
        });
        sent.max().unwrap_or(Sent::Nothing)
    }
}

/// Makes a wait the sleep of a stream that has nothing to send. An abort ends it early.
pub(super) fn begin_silence(wait: &mut Wait) {
    (wait.kind, wait.name, wait.number) = (WaitKind::Sleep, SILENCE.into(), wait.since_ms + SILENCE_MS);
}

/// How long the grain's streams may go on, if they have to end.
pub(super) fn drain_ms(scope: &Scope) -> Option<u64> {
    let (description, options) = (&scope.running.contract.description, scope.running.contract.tasks?);
    let may_abort = scope.running.contract.serves_http && !description.rules.is_earlier() && !description.workflow;
    (may_abort && scope.env.current().module != scope.running.module).then_some(options.drain_ms)
}

/// Gives a step to the streams that have yet to notice that they hold an upgrade back. Returns whether there are any.
pub(crate) fn wake_unaware(ledger: &mut Ledger) -> bool {
    let is_unaware = |(_, task, progress): &(TaskId, &Task, &Progress)| {
        let (standing, may_abort) = (&progress.standing, !table::has_earlier_rules(task) && !task.is_workflow);
        may_abort && standing.is_streaming && standing.abort_ms.is_none() && !progress.is_ready && progress.traps == 0
    };
    let unaware = Vec::from_iter(pins(ledger).filter(is_unaware).map(|(id, ..)| id));
    unaware.iter().for_each(|id| table::wake(ledger, *id));
    !unaware.is_empty()
}

/// Applies the rules after a step that has not ended its task. Breaks if that is killed.
pub(super) fn review(ledger: &mut Ledger, id: TaskId, sent: Sent, drain_ms: Option<u64>) -> ControlFlow<()> {
    let Some(before) = table::progress_of(ledger, id) else {
        return ControlFlow::Continue(());
    };
    let (mut standing, now_ms) = (before.standing.clone(), ledger.wall_ms);
    if sent == Sent::LastPart {
        (standing.is_streaming, standing.abort_ms) = (false, None);
    } else if standing.is_aborted && standing.abort_ms.is_some_and(|at_ms| at_ms <= now_ms) {
        let why = "its response was aborted for an upgrade, and it has not ended in time";
        endings::end_task(ledger, id, Err(TaskError::new(Code::Killed.as_str(), why)), true);
        return ControlFlow::Break(());
    } else if !standing.is_aborted && (standing.is_streaming || sent == Sent::Part) {
        let abort_ms = drain_ms.map(|drain_ms| abort_time(ledger, id, standing.abort_ms, drain_ms));
        standing.is_aborted = abort_ms.is_some_and(|at_ms| at_ms <= now_ms);
        standing.is_streaming = !standing.is_aborted;
        standing.abort_ms = standing.is_aborted.then_some(now_ms + CLEANUP_MS).or(abort_ms);
    }
    let (has_begun, is_aborted) = (
        standing.is_streaming && !before.standing.is_streaming,
        standing.is_aborted,
    );
    table::update(ledger, id, |it| {
        it.due_ms = it.due_ms.into_iter().chain(standing.abort_ms).min();
        it.standing = standing;
    });
    if is_aborted {
        disconnect(ledger, id);
    }
    // They were queued while this task still looked brief.
    if has_begun {
        endings::release_all(ledger);
    }
    ControlFlow::Continue(())
}

/// When to abort a stream, for which that has been `planned` so far.
fn abort_time(ledger: &Ledger, id: TaskId, planned: Option<u64>, drain_ms: u64) -> u64 {
    let now_ms = ledger.wall_ms;
    let others = || pins(ledger).filter(move |(other, ..)| *other != id);
    // With a time of its own for each stream, the newest would always hold the grain back.
    let shared = |(.., it): (_, _, &Progress)| is_cleaning_up(it).then_some(now_ms).or(it.standing.abort_ms);
    let at_ms = planned.or_else(|| others().filter_map(shared).min());
    let at_ms = at_ms.unwrap_or(now_ms + drain_ms);
    let stays = |(_, task, it): (_, _, &Progress)| !it.standing.is_streaming && !is_brief(task, it, drain_ms, now_ms);
    // An abort would be of no use while an older task holds the grain back anyway.
    match at_ms <= now_ms && others().any(stays) {
        true => now_ms + drain_ms.max(CLEANUP_MS),
        false => at_ms,
    }
}

/// Fails a task's parts, and ends its silence so that it sends one.
fn disconnect(ledger: &mut Ledger, task: TaskId) {
    let waits = ledger.tasks().into_iter().flat_map(|tasks| tasks.waits_of(task));
    for (id, wait) in Vec::from_iter(waits.map(|(id, wait)| (id, wait.clone()))) {
        match wait.kind {
            WaitKind::Respond => results::end_wait(ledger, id, disconnected()),
            WaitKind::Sleep if &*wait.name == SILENCE => results::end_wait(ledger, id, Ok(b"null"[..].into())),
            _ => {}
        }
    }
}

fn pins(ledger: &Ledger) -> impl Iterator<Item = (TaskId, &Task, &Progress)> {
    let tasks = ledger.tasks().into_iter();
    tasks.flat_map(|tasks| tasks.pinning.iter().filter_map(|id| tasks.entry(*id)))
}

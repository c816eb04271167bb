//! The calls that wait for the grain's upgrade, and what its tasks wait for. See [`cycles`](super::cycles).

use std::collections::BTreeSet;

use granary_core::api::{CallFailure, Code};
use granary_core::system::{
    Held, PendingCall, Progress, Sender, Task, TaskError, TaskId, Tasks, Verdict, WAIT_LIMIT, WaitGraph, WaitId,
    WaitKind, WaitingTask,
};

use granary_core::id::GrainName;

use super::{endings, replies, table};
use crate::deliveries::failures;
use crate::ledger::Ledger;
use crate::messages::{inbox, marks};

/// The shortest and the longest pause before a queued task's cycle is looked for again. In between, it is the task's age.
const RECHECK_MS: (u64, u64) = (1000, 60_000);
/// Senders whose messages are known to be held. One that is forgotten is noted again at its next attempt.
const HELD_SENDER_LIMIT: usize = 4096;

/// `is_held` is whether tasks keep the grain from its type's current revision.
pub(crate) fn wait_graph(ledger: &Ledger, is_held: bool) -> WaitGraph {
    let Some(tasks) = ledger.tasks() else {
        return WaitGraph::default();
    };
    let stuck: BTreeSet<_> = ledger.lanes.stuck_calls().collect();
    let mut room = 2 * WAIT_LIMIT;
    let describe = |(id, task, progress): (TaskId, &Task, &Progress)| {
        let calls = tasks.pending_calls(id).map(|(wait, callee, since_ms)| PendingCall {
            number: wait.number,
            callee: callee.clone(),
            since_ms,
            is_stuck: stuck.contains(&wait),
        });
        let calls: Vec<_> = calls.take(room).collect();
        room -= calls.len();
        WaitingTask {
            id,
            holds_back: is_held && progress.pins,
            held_since_ms: progress.is_held().then_some(task.created_ms),
            callers: task.callers.clone(),
            calls,
        }
    };
    let in_line = tasks
        .in_line()
        .filter(|(_, task, _)| !task.callers.is_empty())
        .take(WAIT_LIMIT);
    let mut waiting: Vec<_> = tasks.unfinished().chain(in_line).map(describe).collect();
    link_lines(tasks, &mut waiting);
    let held_senders = held_messages(ledger).map(|(sender, _)| sender.grain.clone()).collect();
    WaitGraph {
        tasks: waiting,
        held_senders,
    }
}

/// Shows each task in line as calling the one whose place it needs.
fn link_lines(tasks: &Tasks, waiting: &mut [WaitingTask]) {
    let (running, in_line) = waiting.split_at_mut(tasks.unfinished.len().min(waiting.len()));
    for waiter in in_line {
        let Some(((_, task, _), holder)) = tasks.entry(waiter.id).zip(sole_holder(tasks, waiter.id)) else {
            continue;
        };
        let (callee, wait) = (
            task.call.target.clone(),
            WaitId {
                task: waiter.id,
                number: 0,
            },
        );
        let holder = running.iter_mut().find(|it| it.id == holder);
        holder
            .into_iter()
            .for_each(|it| it.callers.push((callee.clone(), wait)));
        waiter.calls.push(PendingCall {
            number: 0,
            callee,
            since_ms: task.created_ms,
            is_stuck: false,
        });
    }
}

/// The task that one in line waits for, if its group has only one place. Of several, any may become free.
fn sole_holder(tasks: &Tasks, id: TaskId) -> Option<TaskId> {
    let progress = tasks.progress.get(&id).filter(|progress| progress.is_in_line())?;
    let place = progress.standing.place.as_ref().filter(|place| place.limit == 1)?;
    tasks.groups.running(&place.group).next()
}

/// Whether a task may be waiting for one of its own callers, so that a search is worthwhile. A child's call begins a chain,
/// so only one that attaches to a workflow, or gets in line, can close it.
pub(crate) fn may_await_itself(tasks: &Tasks, id: TaskId) -> bool {
    let Some((task, run)) = tasks.tasks.get(&id).and_then(|task| Some((task, task.run.as_ref()?))) else {
        return false;
    };
    let awaits_task = |id| {
        tasks
            .awaited(id)
            .any(|wait| wait.kind == WaitKind::Task && wait.end.is_none())
    };
    let is_attached = task.callers.iter().any(|caller| Some(caller) != run.parent.as_ref());
    (is_attached && awaits_task(id)) || (!run.groups.is_empty() && sole_holder(tasks, id).is_some_and(awaits_task))
}

/// Has a new activation search from its workflow and from the head of each line.
pub(crate) fn resume_searches(ledger: &mut Ledger) {
    let Some(tasks) = ledger.tasks() else { return };
    let heads = tasks
        .unfinished()
        .filter_map(|(.., it)| tasks.groups.head(&it.standing.place.as_ref()?.group));
    let origins = BTreeSet::from_iter(heads.chain(tasks.workflow().map(|(id, _)| id)));
    ledger.suspects = origins.into_iter().filter(|id| may_await_itself(tasks, *id)).collect();
}

/// Fails a caller's wait for a task that waits for it. One that is still in line has no other reason to run.
pub(crate) fn break_wait(ledger: &mut Ledger, caller: &(GrainName, WaitId), detail: &str) {
    let error = TaskError::new(Code::Deadlock.as_str(), detail);
    match replies::awaited_by(ledger, caller) {
        Some((id, _)) if table::progress_of(ledger, id).is_some_and(|it| it.is_in_line()) => {
            endings::end_task(ledger, id, Err(error), true);
        }
        _ => replies::remove_caller(ledger, caller, &error),
    }
}

/// Notes that a sender's next message needs the new code.
pub(crate) fn hold_message(ledger: &mut Ledger, sender: &Sender, number: u64) {
    if ledger.held.len() >= HELD_SENDER_LIMIT && !ledger.held.contains_key(sender) {
        ledger.held.pop_first();
    }
    ledger.held.insert(sender.clone(), number);
}

fn held_messages(ledger: &Ledger) -> impl Iterator<Item = (&Sender, &u64)> {
    let is_next =
        |(sender, number): &(&Sender, &u64)| marks::mark_of(ledger, sender).is_none_or(|mark| mark.number < **number);
    ledger.held.iter().filter(is_next)
}

/// Postpones the queued tasks that are due only so that their cycles are looked for, and returns them.
pub(crate) fn recheck_held(ledger: &mut Ledger) -> Vec<TaskId> {
    let (Some(tasks), now_ms) = (ledger.tasks(), ledger.wall_ms) else {
        return Vec::new();
    };
    let is_due = |progress: &Progress| progress.is_held() && progress.due_ms.is_some_and(|due_ms| due_ms <= now_ms);
    let due = tasks.unfinished().filter(|(.., progress)| is_due(progress));
    let due: Vec<_> = due.map(|(id, task, _)| (id, task.created_ms)).collect();
    for (id, created_ms) in &due {
        let pause_ms = now_ms.saturating_sub(*created_ms).clamp(RECHECK_MS.0, RECHECK_MS.1);
        table::update(ledger, *id, |it| {
            (it.is_ready, it.due_ms) = (false, Some(now_ms + pause_ms))
        });
    }
    due.into_iter().map(|(id, _)| id).collect()
}

/// Fails a call that is in a cycle, unless it has started meanwhile. A message without a caller becomes a dead letter.
pub(crate) fn break_cycle(ledger: &mut Ledger, held: &Held, detail: &str) {
    let failure = CallFailure::before(Code::Deadlock, detail);
    match held {
        Ok(id) if table::progress_of(ledger, *id).is_some_and(|progress| progress.is_held()) => {
            endings::end_task(ledger, *id, Err(failure.into()), true);
        }
        Ok(_) => {}
        Err(batch) => {
            if let Ok(delivery) = inbox::next_message(ledger, batch) {
                ledger.witness(batch.clock);
                failures::fail(ledger, &delivery, &failure, (Verdict::Final, None));
            }
        }
    }
}

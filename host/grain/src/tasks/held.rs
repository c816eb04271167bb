//! The calls that wait for the grain's upgrade, and what its tasks wait for. See [`cycles`](super::cycles).

use std::collections::BTreeSet;

use granary_core::api::{CallFailure, Code};
use granary_core::system::{
    Held, PendingCall, Progress, Sender, Task, TaskId, Verdict, WAIT_LIMIT, WaitGraph, WaitingTask,
};

use super::{endings, table};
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
    let tasks = tasks.unfinished().map(describe).collect();
    let held_senders = held_messages(ledger).map(|(sender, _)| sender.grain.clone()).collect();
    WaitGraph { tasks, held_senders }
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

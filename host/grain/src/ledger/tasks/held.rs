//! The calls that wait for the grain's upgrade, and what its tasks wait for. See [`search`](granary_core::system::search).

use std::collections::BTreeSet;

use granary_core::api::{CallFailure, Code};
use granary_core::system::{
    Held, PendingCall, Progress, Sender, Task, TaskId, Verdict, WAIT_LIMIT, WaitGraph, WaitingTask,
};

use crate::ledger::Ledger;

/// The shortest and the longest pause before a queued task's cycle is looked for again. In between, it is the task's age.
const RECHECK_MS: (u64, u64) = (1000, 60_000);
/// Senders whose messages are known to be held. One that is forgotten is noted again at its next attempt.
const HELD_SENDER_LIMIT: usize = 4096;

impl Ledger {
    /// `is_held` is whether tasks keep the grain from its type's current revision.
    pub(crate) fn wait_graph(&self, is_held: bool) -> WaitGraph {
        let Some(tasks) = self.tasks() else {
            return WaitGraph::default();
        };
        let stuck: BTreeSet<_> = self.lanes.stuck_calls().collect();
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
        let held_senders = self.held_messages().map(|(sender, _)| sender.grain.clone()).collect();
        WaitGraph { tasks, held_senders }
    }

    /// Notes that a sender's next message needs the new code.
    pub(crate) fn hold_message(&mut self, sender: &Sender, number: u64) {
        if self.held.len() >= HELD_SENDER_LIMIT && !self.held.contains_key(sender) {
            self.held.pop_first();
        }
        self.held.insert(sender.clone(), number);
    }

    fn held_messages(&self) -> impl Iterator<Item = (&Sender, &u64)> {
        let is_next = |(sender, number): &(&Sender, &u64)| self.mark(sender).is_none_or(|mark| mark.number < **number);
        self.held.iter().filter(is_next)
    }

    /// Postpones the queued tasks that are due only so that their cycles are looked for, and returns them.
    pub(crate) fn recheck_held(&mut self) -> Vec<TaskId> {
        let (Some(tasks), now_ms) = (self.tasks(), self.wall_ms) else {
            return Vec::new();
        };
        let is_due = |progress: &Progress| progress.is_held() && progress.due_ms.is_some_and(|due_ms| due_ms <= now_ms);
        let due = tasks.unfinished().filter(|(.., progress)| is_due(progress));
        let due: Vec<_> = due.map(|(id, task, _)| (id, task.created_ms)).collect();
        for (id, created_ms) in &due {
            let pause_ms = now_ms.saturating_sub(*created_ms).clamp(RECHECK_MS.0, RECHECK_MS.1);
            self.change(*id, |it| (it.is_ready, it.due_ms) = (false, Some(now_ms + pause_ms)));
        }
        due.into_iter().map(|(id, _)| id).collect()
    }

    /// Fails a call that is in a cycle, unless it has started meanwhile. A message without a caller becomes a dead letter.
    pub(crate) fn break_cycle(&mut self, held: &Held, detail: &str) {
        let failure = CallFailure::before(Code::Deadlock, detail);
        match held {
            Ok(id) if self.progress_of(*id).is_some_and(|progress| progress.is_held()) => {
                self.end_task(*id, Err(failure.into()), true);
            }
            Ok(_) => {}
            Err(batch) => {
                if let Ok(delivery) = self.next_message(batch) {
                    self.witness(batch.clock);
                    self.fail(&delivery, &failure, (Verdict::Final, None));
                }
            }
        }
    }
}

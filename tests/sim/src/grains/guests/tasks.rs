//! A task that sleeps, calls grains, starts other tasks and passes restart points. It speaks the protocol of tasks, and checks
//! that the host's table agrees with its memory.

use granary_core::guest::wit::tasks::{Outcome, Report, Step, TaskCall, Wait, WaitKind};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Instance;
use crate::grains::oracle::Event;
use crate::whole::Broken;

/// The steps of a task that another one starts. Such a task starts none itself.
const CHILD_STEPS: u64 = 2;
/// The grains that tasks call.
const WORKERS: u64 = 3;

/// A suspended task.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Function {
    /// Its result.
    id: u64,
    steps: u64,
    /// The number of its last wait.
    waits: u64,
    /// What that is, and its ID in the run.
    pending: Option<(Kind, u64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Kind {
    Sleep,
    Call,
    Child,
}

impl Instance {
    /// Answers a step or a poll.
    pub(super) fn step_task(&mut self, step: &Step, report: &mut Report) -> Result<(), Broken> {
        self.memory.tasks.retain(|task, _| step.live.contains(task));
        let Some(task) = &step.task else {
            return Ok(());
        };
        if let Some(start) = &step.start {
            let [id, steps] = serde_json::from_str(&start.args).expect("a task has two arguments");
            self.events.push(Event::Started(id, steps));
            self.memory.tasks.insert(
                task.to_owned(),
                Function {
                    id,
                    steps,
                    waits: 0,
                    pending: None,
                },
            );
        }
        let mut function = self
            .memory
            .tasks
            .get(task)
            .cloned()
            .ok_or("a live task is in the memory")?;
        match (function.pending, &step.results[..]) {
            (None, []) => {}
            (Some(_), []) => return Ok(()),
            (Some(pending), [result]) if result.number == function.waits => self.check(pending, &result.outcome)?,
            _ => return Err("a step gets the result of its task's wait, once".to_owned()),
        }
        if function.steps == 0 {
            self.memory.tasks.remove(task);
            self.events.push(Event::Ended);
            report.outcome = Some(Outcome::Value(function.id.to_string()));
            return Ok(());
        }
        report.waits.push(self.wait(&mut function));
        self.memory.tasks.insert(task.to_owned(), function);
        Ok(())
    }

    fn wait(&mut self, function: &mut Function) -> Wait {
        let (id, now_ms) = (self.new_id(), self.sim.lock().wall_ms());
        (function.steps, function.waits) = (function.steps - 1, function.waits + 1);
        let (number, key) = (function.waits, self.sim.below(WORKERS).to_string());
        let call = |method: &str, args: Value| {
            WaitKind::Call(TaskCall {
                grain_type: "worker".to_owned(),
                key,
                method: method.to_owned(),
                args: args.to_string(),
            })
        };
        let sleep_ms = self.sim.lock().conditions.tasks_sleep_ms;
        let (kind, what, restart) = match self.sim.below(8) {
            _ if sleep_ms > 0 => (Kind::Sleep, WaitKind::Sleep(now_ms + sleep_ms), None),
            0 => (Kind::Sleep, WaitKind::Sleep(now_ms), None),
            1 | 2 => {
                let restart = json!([function.id, function.steps]).to_string();
                (Kind::Sleep, WaitKind::Sleep(now_ms + 1500), Some(restart))
            }
            3 if function.steps > CHILD_STEPS => (Kind::Child, call("start", json!([id, CHILD_STEPS])), None),
            _ => (Kind::Call, call("add", json!([id])), None),
        };
        function.pending = Some((kind, id));
        self.events.push(Event::Waited(id));
        Wait {
            number,
            kind: what,
            restart,
            is_shielded: false,
            retry_for: None,
        }
    }

    fn check(&mut self, (kind, id): (Kind, u64), result: &Outcome) -> Result<(), Broken> {
        if !self.sim.lock().oracle.ledger.waits.contains(&id) {
            return Err("a step begins once its task's previous one is durable".to_owned());
        }
        let is_right = match (kind, result) {
            (Kind::Sleep, _) => *result == Outcome::Value("null".to_owned()),
            (_, Outcome::Value(value)) => value.parse() == Ok(id),
            (Kind::Call, Outcome::Error(error)) => matches!(&*error.code, "trap" | "deadlock"),
            (Kind::Child, Outcome::Error(error)) => matches!(&*error.code, "killed" | "deadlock"),
        };
        if kind == Kind::Call {
            self.events
                .push(Event::Replied(id, matches!(result, Outcome::Value(_))));
        }
        is_right
            .then_some(())
            .ok_or_else(|| format!("a wait gets its own result, which is {id}"))
    }
}

//! A task that makes the calls of a [`Saga`], and the method that they call. The task checks which failures
//! reach it; the oracle checks what the calls have done.

use std::collections::{BTreeMap, VecDeque};

use granary_core::guest::wit::tasks::{Outcome, Report, Step, TaskCall, Wait, WaitKind};
use granary_core::system::TaskId;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Instance, Stop};
use crate::grains::oracle::{Call, Event, SagaEvent};
use crate::whole::Broken;

/// How often a lingering task looks whether it may end.
const LINGER_MS: u64 = 4000;

/// What a task has yet to do. It is also the task's argument.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::grains) struct Saga {
    /// The calls of a round are made in one step.
    pub(in crate::grains) rounds: VecDeque<Vec<Call>>,
    pub(in crate::grains) pace: Pace,
    /// What it calls instead of further rounds once it is cancelled.
    pub(in crate::grains) compensation: Option<Call>,
    pub(in crate::grains) ending: SagaEnding,
}

/// When the next round begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::grains) enum Pace {
    #[default]
    AfterAll,
    AfterAny,
    /// Likewise, but it gives up the other calls, unless they are endless.
    Race,
}

/// What a task does after it has begun its last round.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::grains) enum SagaEnding {
    #[default]
    Await,
    /// It ends in the same step.
    Leave,
    /// It awaits its calls and sleeps until the repair, so that a report which it should have lost is still there.
    Linger,
}

/// A suspended task.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Suspended {
    saga: Saga,
    /// The number of its last wait.
    waits: u64,
    /// By the numbers of their waits, each with the time when it was made.
    calls: BTreeMap<u64, (Call, u64)>,
    sleep: Option<u64>,
}

impl Instance {
    /// The method that sagas call.
    pub(super) async fn apply(&mut self, args: &Value) -> Result<Value, Stop> {
        let (call, since_ms) = <(Call, u64)>::deserialize(args).expect("a call and its time");
        // A trap has to undo this.
        self.events.push(Event::Saga(SagaEvent::Applied(call.id)));
        let (now_ms, has_bug) = self.sim.with(|world| (world.wall_ms(), world.conditions.has_bug));
        if now_ms < since_ms + call.traps_for_ms || call.meets_bug && has_bug {
            self.sim.count("saga", "trap");
            return Err(Stop::Trap);
        }
        self.sim.sleep_ms(call.takes_ms).await;
        if call.is_declined {
            // A module with earlier rules commits a turn that ends with an error.
            self.events.pop();
            return Err(Stop::declined());
        }
        Ok(json!(call.id))
    }

    /// Answers a step or a poll.
    pub(super) fn step_saga(&mut self, step: &Step, report: &mut Report) -> Result<(), Broken> {
        self.memory.sagas.retain(|task, _| step.live.contains(task));
        let Some(name) = &step.task else { return Ok(()) };
        let id: TaskId = name.parse().map_err(|_| "a step names its task")?;
        if let Some(start) = &step.start {
            let [saga]: [Saga; 1] = serde_json::from_str(&start.args).expect("the argument is a saga");
            let task = Suspended {
                saga,
                ..Suspended::default()
            };
            self.memory.sagas.insert(name.clone(), task);
            self.events
                .extend((start.method == "queue").then_some(Event::Saga(SagaEvent::Entered(id))));
        }
        let mut task = self.memory.sagas.remove(name).ok_or("a live task is in the memory")?;
        for result in &step.results {
            if task.sleep.take_if(|number| *number == result.number).is_none() {
                let made = task
                    .calls
                    .remove(&result.number)
                    .ok_or("a step gets the result of a pending wait")?;
                self.hear(made, &result.outcome, step.is_cancelled)?;
            }
        }
        let mut is_due = task.calls.is_empty() || task.saga.pace != Pace::AfterAll && !step.results.is_empty();
        if let Some(call) = task.saga.compensation.take_if(|_| step.is_cancelled) {
            self.sim.count("saga", "compensation");
            (task.saga.rounds, is_due) = ([vec![call]].into(), true);
        }
        if let Some(round) = task.saga.rounds.pop_front_if(|_| is_due) {
            self.begin_round(id, &mut task, round, report);
        }
        let is_idle = task.calls.is_empty() && task.sleep.is_none();
        if task.saga.rounds.is_empty() && (is_idle || task.saga.ending == SagaEnding::Leave) {
            if task.saga.ending != SagaEnding::Linger || !self.sim.lock().conditions.has_bug {
                report.outcome = Some(Outcome::Value("null".to_owned()));
                return Ok(());
            }
            report
                .waits
                .push(task.wait(WaitKind::Sleep(self.sim.lock().wall_ms() + LINGER_MS)));
            task.sleep = Some(task.waits);
        }
        self.memory.sagas.insert(name.clone(), task);
        Ok(())
    }

    fn begin_round(&mut self, id: TaskId, task: &mut Suspended, round: Vec<Call>, report: &mut Report) {
        let (is_race, now_ms) = (task.saga.pace == Pace::Race, self.sim.lock().wall_ms());
        for (number, (call, _)) in task.calls.extract_if(.., |_, (call, _)| is_race && !call.is_endless()) {
            report.withdrawn.push(number);
            self.events.push(Event::Saga(SagaEvent::Withdrawn(call.id)));
        }
        for call in round {
            let kind = WaitKind::Call(TaskCall {
                grain_type: call.callee().kind.to_string(),
                key: call.to.to_string(),
                method: "apply".to_owned(),
                args: json!([call, now_ms]).to_string(),
            });
            report.waits.push(Wait {
                is_shielded: call.is_shielded,
                retry_for: call.retry_for_ms,
                ..task.wait(kind)
            });
            self.events.push(Event::Saga(SagaEvent::Called(id, call.clone())));
            task.calls.insert(task.waits, (call, now_ms));
        }
    }

    fn hear(&mut self, (call, since_ms): (Call, u64), outcome: &Outcome, is_cancelled: bool) -> Result<(), Broken> {
        let event = match outcome {
            Outcome::Value(value) if value.parse() == Ok(call.id) => SagaEvent::Succeeded(call.id),
            Outcome::Value(_) => return Err(format!("a wait gets its own result, which is {}", call.id)),
            Outcome::Error(error) => {
                let now_ms = self.sim.lock().wall_ms();
                let why = match &*error.code {
                    "guest_error" if call.is_declined => "declined",
                    _ if is_cancelled && !call.is_shielded => "cancelled",
                    _ if call.retry_for_ms.is_some_and(|ms| since_ms + ms <= now_ms) => "gave up",
                    _ => return Err(format!("a failure that can be repaired makes its task wait: {call:?}")),
                };
                self.sim.count("saga", why);
                SagaEvent::Failed(call.id)
            }
        };
        self.events.push(Event::Saga(event));
        Ok(())
    }
}

impl Suspended {
    fn wait(&mut self, kind: WaitKind) -> Wait {
        self.waits += 1;
        Wait {
            number: self.waits,
            kind,
            restart: None,
            is_shielded: false,
            retry_for: None,
        }
    }
}

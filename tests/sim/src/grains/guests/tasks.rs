//! A task that sleeps, calls grains, starts other tasks and passes restart points. It speaks the protocol of tasks, and checks
//! that the host's table agrees with its memory.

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
    pub(super) fn step(&mut self, args: &Value) -> Value {
        self.try_step(&args[0]).unwrap_or_else(|broken| {
            self.sim.lock().fail(format!("{broken}: {} has got {args}", self.grain));
            json!({})
        })
    }

    fn try_step(&mut self, request: &Value) -> Result<Value, Broken> {
        let live = request["live"].as_array().map_or(&[][..], Vec::as_slice);
        self.memory.tasks.retain(|task, _| live.iter().any(|it| it == task));
        let Some(task) = request["task"].as_str() else {
            return Ok(json!({}));
        };
        if let Some(args) = request["args"].as_str() {
            let [id, steps] = serde_json::from_str(args).expect("a task has two arguments");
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
        match (
            function.pending,
            request["results"].as_array().map_or(&[][..], Vec::as_slice),
        ) {
            (None, []) => {}
            (Some(_), []) => return Ok(json!({})),
            (Some(pending), [result]) if result["wait"] == function.waits => self.check(pending, result)?,
            _ => return Err("a step gets the result of its task's wait, once".to_owned()),
        }
        if function.steps == 0 {
            self.memory.tasks.remove(task);
            self.events.push(Event::Ended);
            return Ok(json!({ "outcome": { "value": function.id.to_string() } }));
        }
        let wait = self.wait(&mut function);
        self.memory.tasks.insert(task.to_owned(), function);
        Ok(json!({ "waits": [wait] }))
    }

    fn wait(&mut self, function: &mut Function) -> Value {
        let (id, now_ms) = (self.new_id(), self.sim.lock().wall_ms());
        (function.steps, function.waits) = (function.steps - 1, function.waits + 1);
        let (number, key) = (function.waits, self.sim.below(WORKERS).to_string());
        let call = |method, args: Value| json!({ "wait": number, "kind": "call", "type": "worker", "key": key, "method": method, "args": args.to_string() });
        let (kind, wait) = match self.sim.below(8) {
            0 => (
                Kind::Sleep,
                json!({ "wait": number, "kind": "sleep", "until_ms": now_ms }),
            ),
            1 | 2 => {
                let restart = json!([function.id, function.steps]).to_string();
                (
                    Kind::Sleep,
                    json!({ "wait": number, "kind": "sleep", "until_ms": now_ms + 1500, "restart": restart }),
                )
            }
            3 if function.steps > CHILD_STEPS => (Kind::Child, call("start", json!([id, CHILD_STEPS]))),
            _ => (Kind::Call, call("add", json!([id]))),
        };
        function.pending = Some((kind, id));
        self.events.push(Event::Waited(id));
        wait
    }

    fn check(&mut self, (kind, id): (Kind, u64), result: &Value) -> Result<(), Broken> {
        if !self.sim.lock().oracle.ledger.waits.contains(&id) {
            return Err("a step begins once its task's previous one is durable".to_owned());
        }
        let is_right = match (kind, result["value"].as_str(), result["error"]["code"].as_str()) {
            (Kind::Sleep, value, _) => value == Some("null"),
            (_, Some(value), _) => value.parse() == Ok(id),
            (Kind::Call, None, code) => matches!(code, Some("trap" | "deadlock")),
            (Kind::Child, None, code) => matches!(code, Some("killed" | "deadlock")),
        };
        if kind == Kind::Call {
            self.events.push(Event::Replied(id, result["value"].is_string()));
        }
        is_right
            .then_some(())
            .ok_or_else(|| format!("a wait gets its own result, which is {id}"))
    }
}

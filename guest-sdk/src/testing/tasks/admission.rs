//! What a call of a task method or a signal method does, apart from running guest code.

use std::collections::{BTreeMap, VecDeque};

use serde_json::Value;
use serde_json::value::RawValue;

use crate::access::Caller;
use crate::call::Failure;
use crate::tasks::protocol::text;
use crate::testing::catalog::Known;
use crate::testing::effects::Source;
use crate::testing::fail::Fail;
use crate::testing::kind::GrainKind;
use crate::testing::name::GrainName;
use crate::testing::turn::{Place, Reply, Request, failure};
use crate::testing::undo::{Class, Ending, Undone};

use super::table::{self, Record, Stage, Workflow};

/// A signal whose method is about to run.
#[derive(Debug)]
pub(in crate::testing) struct Addressed {
    task: u64,
    /// The signal's value, unless that is the method's result.
    argument: Option<String>,
}

/// A call of a task method, as far as it decides whether another call repeats it.
#[derive(Debug)]
pub(super) struct Invocation {
    method: String,
    /// By name and without nulls, because a later revision may add optional parameters.
    args: BTreeMap<&'static str, Value>,
    /// The end user's subject.
    user: Option<String>,
}

impl Invocation {
    fn new(kind: GrainKind, request: &Request) -> Self {
        let methods = (kind.describe)().methods;
        let method = methods.iter().find(|method| method.name == request.call.method);
        let names = method
            .into_iter()
            .flat_map(|method| &method.params)
            .map(|param| param.name);
        // Arguments that do not fit are reported by the guest.
        let values: Vec<Value> = serde_json::from_slice(&request.call.args).unwrap_or_default();
        Self {
            method: request.call.method.clone(),
            args: names.zip(values).filter(|(_, value)| !value.is_null()).collect(),
            user: match &request.caller {
                Caller::User(user) => Some(user.subject.clone()),
                _ => None,
            },
        }
    }

    /// An end user must not get another's result.
    fn repeats(&self, first: &Self) -> bool {
        self.method == first.method && self.args == first.args && (self.user.is_none() || self.user == first.user)
    }
}

impl Place {
    /// Queues a task or attaches to one, and replies with its number.
    pub(in crate::testing) fn start_task(&self, kind: GrainKind, request: &Request, fail: Option<&Fail>) -> Reply {
        let (grain, method) = (GrainName::from(&request.call), &request.call.method);
        let is_delivery = matches!(request.source, Source::Agenda(_));
        if !is_delivery && !request.tracking.starts_task {
            let why = format!(
                "`{method}` of {grain} is a task, which a call cannot wait for: send it as a message, await it in a \
                 task, or use `host.start` in a test"
            );
            return Err(failure("effect_not_allowed", &why));
        }
        match fail {
            Some(Fail::Trap) => return Err(failure("trap", "trap injected by the test")),
            Some(Fail::HostDies { .. }) => return Err(failure("deadline", "host crash injected by the test")),
            _ => {}
        }
        let mut known = self.catalog.known();
        let key = request.once.clone().filter(|_| !is_delivery);
        let key = key.map(|once| (grain.clone(), once));
        let number = match key.as_ref().and_then(|key| known.tasks.keys.get(key)) {
            Some((call, number)) if *call == request.call => *number,
            Some(_) => {
                let why = "the idempotency key was already used with a different method or arguments";
                return Err(failure("idempotency_mismatch", why));
            }
            None => known.admit(kind, request)?,
        };
        known
            .tasks
            .keys
            .extend(key.map(|key| (key, (request.call.clone(), number))));
        if let Some(call) = request.tracking.reply_to {
            known.await_task(number, call);
        }
        if let Source::Agenda(due) = &request.source {
            let now_ms = known.now_ms();
            known.agenda.complete(due, now_ms);
        }
        request.tracking.ending.replace(Some(Ending::Committed(None)));
        Ok(number.to_string().into_bytes())
    }

    /// Finds the task that a call's signal is for. `None` if the method is no signal.
    pub(in crate::testing) fn address(&self, kind: GrainKind, request: &Request) -> Result<Option<Addressed>, Failure> {
        let (grain, name) = (GrainName::from(&request.call), request.call.method.as_str());
        let is_signal = kind.tasks.is_some_and(|tasks| tasks.signals.contains(&name));
        let Some(description) = is_signal.then(|| self.catalog.description(&grain).ok()).flatten() else {
            return Ok(None);
        };
        let method = description.methods.iter().find(|method| method.name == name);
        let method = method.expect("a signal is a method");
        // Arguments that do not fit are reported by the guest.
        let args: Vec<&RawValue> = serde_json::from_slice(&request.call.args).unwrap_or_default();
        let id = method.params.iter().position(|param| param.name == "task");
        let id = id.and_then(|place| serde_json::from_str::<String>(args.get(place)?.get()).ok());
        let known = self.catalog.known();
        let tasks: Vec<(u64, &Record)> = known.tasks.of(&grain).collect();
        let task = match &id {
            Some(id) => tasks.iter().find(|(number, _)| table::id(*number) == *id),
            None => (tasks.iter().find(|(_, task)| task.wait_for_signal(name).is_some()))
                .or(tasks.first().filter(|_| tasks.len() == 1)),
        };
        let Some((task, _)) = task else {
            let why = match id {
                Some(id) => format!("{grain} has no unfinished task {id}"),
                None => format!("no task of {grain} waits for the signal `{name}`"),
            };
            return Err(refuse(request, failure("unknown_task", &why)));
        };
        let is_unit = method.result.get("type").is_some_and(|kind| kind == "null");
        Ok(Some(Addressed {
            task: *task,
            argument: is_unit.then(|| args.first().map_or("null", |first| first.get()).to_owned()),
        }))
    }
}

impl Known {
    /// Returns the number of a new task, or that of the workflow whose first call the request repeats.
    fn admit(&mut self, kind: GrainKind, request: &Request) -> Result<u64, Failure> {
        if !kind.tasks.is_some_and(|tasks| tasks.workflow) {
            return self.queue_task(request);
        }
        let (grain, call) = (GrainName::from(&request.call), Invocation::new(kind, request));
        let Some(run) = self.tasks.workflows.get(&grain) else {
            let run = Workflow {
                task: self.queue_task(request)?,
                first: call,
                expiry_ms: None,
            };
            return Ok(self.tasks.workflows.entry(grain).or_insert(run).task);
        };
        let is_own = request.caller == grain.clone().into()
            || matches!(request.caller, Caller::Schedule { .. } | Caller::Callback);
        let why = match is_own {
            false if call.repeats(&run.first) => return Ok(run.task),
            false => format!("the workflow {grain} was started with another method or other arguments: use a new key"),
            true if call.method == run.first.method && request.tracking.reply_to.is_none() => {
                format!(
                    "`{}` of {grain} has already been started, and a workflow runs once per key",
                    call.method
                )
            }
            true => return self.queue_task(request),
        };
        Err(refuse(request, failure("task_exists", &why)))
    }

    fn queue_task(&mut self, request: &Request) -> Result<u64, Failure> {
        let args = String::from_utf8(request.call.args.clone());
        let args = args.map_err(|_| failure("bad_arguments", "the arguments must be UTF-8 JSON"))?;
        let grain = GrainName::from(&request.call);
        let lacks_method = self
            .grains
            .get(&grain)
            .is_some_and(|kept| !kept.kind.is_task(&request.call.method));
        let awaits_upgrade = lacks_method && self.tasks.pinned.contains(&grain);
        let caller = request.tracking.reply_to.filter(|_| awaits_upgrade);
        if let Some(deadlock) = caller.and_then(|caller| self.upgrade_deadlock(&grain, caller)) {
            return Err(refuse(request, deadlock));
        }
        let record = Record {
            grain,
            method: request.call.method.clone(),
            request_id: request.id.clone(),
            caller: request.caller.clone(),
            parents: Vec::new(),
            stage: Stage::Queued(args),
            is_ready: !awaits_upgrade,
            awaits_upgrade,
            steps: 0,
            cancels: 0,
            waits: BTreeMap::new(),
            results: Vec::new(),
            consumed: Vec::new(),
            signals: VecDeque::new(),
        };
        let number = self.agenda.next_number();
        self.tasks.running.insert(number, record);
        Ok(number)
    }

    /// Tells the tasks about an ordinary turn that has committed.
    pub(in crate::testing) fn note_turn(&mut self, request: &Request, signal: Option<Addressed>, reply: &Reply) {
        if let Some(wait) = request.tracking.reply_to {
            self.tasks.answer(wait, reply.clone());
        }
        if let (Some(Addressed { task, argument }), Ok(result)) = (signal, reply)
            && let Some(task) = self.tasks.running.get_mut(&task)
        {
            let value = argument.unwrap_or_else(|| text(result.clone()));
            task.signals.push_back((request.call.method.clone(), value));
            task.pair_signals();
        }
        // The poll waits for the test's thread, which the futures cannot leave.
        let grain = GrainName::from(&request.call);
        if self.tasks.of(&grain).next().is_some() {
            self.tasks.unpolled.insert(grain);
        }
    }
}

/// Marks a refusal as one that the retry of a delivery would get again.
fn refuse(request: &Request, failure: Failure) -> Failure {
    let undone = Undone::new(failure.clone(), Class::Final);
    request.tracking.ending.replace(Some(Ending::Undone(undone)));
    failure
}

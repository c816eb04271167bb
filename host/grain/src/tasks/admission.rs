//! Decides what a request means for its grain's tasks, before any guest code runs.

use std::collections::BTreeMap;
use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::id::Revision;
use granary_core::identity::Identity;
use granary_core::message::{Caller, Request, Work};
use granary_core::system::{EarlySignal, Message, Place, TASK_METHOD, Task, TaskId, TaskKey, TaskRun, Tasks};
use granary_schema::description::{Method, TaskOptions};
use serde_json::Value;
use serde_json::value::RawValue;

use super::{groups, table};
use crate::arguments::{by_name, by_position, is_still_authorized};
use crate::deployed::Deployed;
use crate::environment::Environment;
use crate::staged::TurnEffects;
use crate::turn::host::Imports;
use crate::turn::translate::translate;

/// What becomes of a request.
pub(crate) enum Admitted {
    /// The guest runs it, in the form of its revision.
    Runs(Box<Request>, Option<Plan>),
    /// It has queued this task, or attached to it. The turn commits without its guest.
    Refers(TaskId),
}

/// What the guest has to do.
pub(crate) enum Plan {
    /// Run a method.
    Ordinary,
    /// Run a method, and send this value or else its result to the task.
    Signal(TaskId, Option<Box<[u8]>>, Option<Arc<EarlySignal>>),
    /// Run the task's next step.
    Step(TaskId),
    /// Free the memory of these killed tasks.
    Drop(Vec<String>),
}

pub(crate) async fn admit(imports: &Imports, request: Box<Request>, is_new: bool) -> Result<Admitted, CallFailure> {
    let (env, running) = (&*imports.scope.env, &*imports.scope.running);
    let step = imports.effects().step;
    if let Some(task) = step.filter(|task| imports.effects().is_live(*task)) {
        return Ok(Admitted::Runs(request, Some(Plan::Step(task))));
    }
    // Only the host makes this call: a contract has no such method, so every other caller is refused earlier.
    if let (TASK_METHOD, killed, _) = call_of(&request) {
        if is_new {
            return Err(CallFailure::before(Code::UnknownTask, "the grain has been deleted"));
        }
        let killed = serde_json::from_slice(killed).map_err(|error| bad_arguments(error.to_string()))?;
        return Ok(Admitted::Runs(request, Some(Plan::Drop(killed))));
    }
    let first = key_of(&request).map_or(Ok(None), |key| imports.effects().attach_by_key(&key))?;
    let referred = match (step, first) {
        (Some(task), _) => defer(imports, task).then_some(task),
        (None, Some(_)) => first,
        (None, None) => queue(env, imports, &request, running).await?,
    };
    if let Some(task) = referred {
        return Ok(Admitted::Refers(task));
    }
    if step.is_some_and(|task| !imports.effects().has_started(task)) {
        check_user(env, &request, running).await?;
    }
    let request = translate(env, request, running).await?;
    let (name, args, _) = call_of(&request);
    let method = running.contract.method(name).map(|(_, method)| method);
    let plan = match (step, method.zip(running.contract.tasks)) {
        (Some(task), Some((method, _))) if method.task => Plan::Step(task),
        (Some(_), _) => {
            let detail = format!("`{name}` is not a task in revision {}", running.revision.0);
            return Err(CallFailure::before(Code::UnknownMethod, detail));
        }
        (None, Some((method, options))) if method.task => match start(imports, &request, method, options)? {
            (task, true) => return Ok(Admitted::Refers(task)),
            (task, false) => Plan::Step(task),
        },
        (None, Some((method, options))) if method.signal => signal(imports, &request, (method, args), options)?,
        (None, _) => Plan::Ordinary,
    };
    Ok(Admitted::Runs(request, Some(plan)))
}

/// Creates a task or attaches to the grain's workflow. Also returns whether the turn has no step to run.
fn start(
    imports: &Imports,
    request: &Request,
    method: &Method,
    options: TaskOptions,
) -> Result<(TaskId, bool), CallFailure> {
    let (env, running) = (&*imports.scope.env, &*imports.scope.running);
    let args = by_name(call_of(request).1, method).map_err(bad_arguments)?;
    let (mut task, place) = new_task(imports, request, (method, args), (running, options))?;
    let mut effects = imports.effects();
    let workflow = effects.workflow().filter(|_| is_own(env, &request.identity));
    if workflow == Some(&method.name) && !effects.is_awaited {
        let detail = format!(
            "`{}` has already been started, and a workflow runs once per key",
            method.name
        );
        return Err(CallFailure::before(Code::TaskExists, detail));
    }
    if running.contract.description.workflow && workflow.is_none() {
        (task.is_workflow, task.retention_ms) = (true, options.workflow_ms);
        if let Some(first) = effects.attach(|first| is_same(first, &task.call))? {
            return Ok((first, true));
        }
    }
    // The first step gets the request from this turn, and nothing starts a handler again. Its cookies need not be stored.
    if method.http && place.is_none() && !task.is_workflow {
        Arc::make_mut(&mut task.call).args = Box::default();
    }
    effects.create_task(task, place)
}

/// Whether tasks keep the grain from its type's current revision, so that a drain could help.
fn is_behind(imports: &Imports) -> bool {
    let (env, running) = (&*imports.scope.env, &*imports.scope.running);
    env.current().module != running.module
        && !running.contract.description.workflow
        && imports.effects().tasks().is_some_and(Tasks::is_pinned)
}

/// Until when a task that is about to start has to wait for the grain's upgrade, if it has to. `may_drain` is false for one
/// that has waited once already.
fn drain(effects: &TurnEffects, is_awaited: bool, may_drain: bool, drain_ms: u64, now_ms: u64) -> Option<Option<u64>> {
    match effects.tasks().is_some_and(Tasks::is_drained) {
        // Only the search for cycles can tell whether an old task waits for this one.
        true if is_awaited => Some(None),
        // It looks again after that time, in case the deploy has been rolled back.
        true => Some(Some(now_ms + drain_ms)),
        false => (may_drain && effects.is_draining(drain_ms, now_ms)).then_some(Some(now_ms + drain_ms)),
    }
}

/// Queues a task again instead of starting it: it has just got its place in a group, or an operator drains the grain.
fn defer(imports: &Imports, id: TaskId) -> bool {
    let Some(options) = imports.scope.running.contract.tasks.filter(|_| is_behind(imports)) else {
        return false;
    };
    let mut effects = imports.effects();
    let entry = effects
        .tasks()
        .and_then(|tasks| tasks.entry(id))
        .filter(|(.., progress)| progress.steps == 0);
    let until = entry.and_then(|(_, task, progress)| {
        let is_child = task.callers.iter().any(|(caller, _)| *caller == task.call.target);
        let may_drain = progress.standing.place.is_some() && !progress.awaits_upgrade;
        drain(
            &effects,
            !task.callers.is_empty(),
            may_drain,
            options.drain_ms,
            imports.scope.env.wall_ms(),
        )
        .filter(|_| !is_child)
    });
    until.map(|until_ms| effects.queue_task(id, until_ms)).is_some()
}

/// Queues a new task if it would keep a grain on old code that is about to be free of it, or if only the new code has it.
async fn queue(
    env: &dyn Environment,
    imports: &Imports,
    request: &Request,
    running: &Deployed,
) -> Result<Option<TaskId>, CallFailure> {
    if !is_behind(imports) {
        return Ok(None);
    }
    let (name, args, revision) = call_of(request);
    // Looking an older revision up can wait for a compilation, which every frame of a socket would then do.
    let other = match revision == running.revision {
        true => None,
        false => Some(env.numbered(revision).await?),
    };
    let meant = other.as_deref().unwrap_or(running);
    let method = meant.contract.method(name).map(|(_, method)| method);
    let Some((method, options)) = method.filter(|method| method.task).zip(meant.contract.tasks) else {
        return Ok(None);
    };
    let args = by_name(args, method).map_err(bad_arguments)?;
    let is_allowed = request.identity.user().is_none() || is_still_authorized(&meant.contract, &running.contract, name);
    let here = running.contract.counterpart(name, method);
    let fits = is_allowed && here.is_some_and(|(_, here)| here.task && by_position(&args, here).is_ok());
    let until = {
        let effects = imports.effects();
        // The task that holds the upgrade back may be the one that waits for this one.
        let is_child = effects.is_awaited && is_own(env, &request.identity);
        drain(&effects, effects.is_awaited, true, options.drain_ms, env.wall_ms()).filter(|_| !is_child)
    };
    let Some(until_ms) = (if fits { until } else { Some(None) }) else {
        return Ok(None);
    };
    let (task, place) = new_task(imports, request, (method, args), (meant, options))?;
    let mut effects = imports.effects();
    let (task, is_in_line) = effects.create_task(task, place)?;
    if !is_in_line {
        effects.queue_task(task, until_ms);
    }
    Ok(Some(task))
}

/// Refuses to start a queued task on code that is closed to its user, as after a rollback or a failed upgrade.
async fn check_user(env: &dyn Environment, request: &Request, running: &Deployed) -> Result<(), CallFailure> {
    let (name, _, revision) = call_of(request);
    if request.identity.user().is_none() || revision == running.revision {
        return Ok(());
    }
    let meant = env.numbered(revision).await?;
    if is_still_authorized(&meant.contract, &running.contract, name) {
        return Ok(());
    }
    let detail = format!("revision {} has another rule for `{name}`", running.revision.0);
    Err(CallFailure::before(Code::Forbidden, detail))
}

fn new_task(
    imports: &Imports,
    request: &Request,
    (method, args): (&Method, Vec<u8>),
    (meant, options): (&Deployed, TaskOptions),
) -> Result<(Task, Option<Place>), CallFailure> {
    if request.caller != Caller::Effect && !request.chain.is_empty() {
        let detail = format!(
            "`{}` is a task, which an ordinary method cannot wait for: send it as a message, or call it from a task",
            method.name
        );
        return Err(CallFailure::before(Code::EffectNotAllowed, detail));
    }
    let (env, effects, place) = (&*imports.scope.env, imports.effects(), groups::place_for(method));
    let run = TaskRun {
        rules: table::rules_of(&meant.contract),
        parent: None,
        key: key_of(request),
        is_handler: method.http,
        groups: effects
            .attempt
            .as_ref()
            .map_or_else(Vec::new, |attempt| attempt.groups.clone()),
    };
    place
        .iter()
        .try_for_each(|place| groups::check_callers(env.name(), place, &run.groups))?;
    let task = Task {
        call: stored_call(env, request, (method, args), meant.revision),
        first_call: None,
        callers: Vec::new(),
        created_ms: env.wall_ms(),
        retention_ms: options.retention_ms,
        is_workflow: false,
        run: Some(Arc::new(run)),
    };
    Ok((task, place))
}

fn stored_call(
    env: &dyn Environment,
    request: &Request,
    (method, args): (&Method, Vec<u8>),
    revision: Revision,
) -> Arc<Message> {
    Arc::new(Message {
        target: env.name().clone(),
        method: method.name.as_str().into(),
        args: args.into(),
        revision,
        request: request.id,
        span: request.span,
        on_behalf_of: Some(Arc::new(request.identity.clone())),
        reply_to: None,
        nonce: 0,
        attempt: None,
    })
}

/// The idempotency key of a client's call.
fn key_of(request: &Request) -> Option<TaskKey> {
    let once = request
        .once
        .filter(|_| request.caller != Caller::Effect && request.chain.is_empty())?;
    Some(TaskKey {
        call: once.call,
        fingerprint: once.fingerprint,
        exact: once.exact,
    })
}

fn signal(
    imports: &Imports,
    request: &Request,
    (method, given): (&Method, &[u8]),
    options: TaskOptions,
) -> Result<Plan, CallFailure> {
    let (env, running) = (&*imports.scope.env, &*imports.scope.running);
    let args: Vec<&RawValue> = serde_json::from_slice(given).map_err(|error| bad_arguments(error.to_string()))?;
    let named = method.params.iter().position(|param| param.name == "task");
    let named = named.and_then(|at| args.get(at)).filter(|json| json.get() != "null");
    let id = |json: &&RawValue| {
        let text: String = serde_json::from_str(json.get()).unwrap_or_default();
        text.parse()
            .map_err(|why| bad_arguments(format!("invalid argument `task`: {why}")))
    };
    let (effects, is_shared) = (
        imports.effects(),
        running.contract.description.workflow && !running.contract.rules().is_earlier(),
    );
    let task = effects.signal_target(&method.name, named.map(id).transpose()?, is_shared)?;
    let early = (task == TaskId::ANY && effects.workflow().is_none()).then(|| by_name(given, method));
    let early = early.transpose().map_err(bad_arguments)?.map(|args| EarlySignal {
        expires_ms: env.wall_ms() + options.retention_ms,
        call: stored_call(env, request, (method, args), running.revision),
    });
    let first = args.first().map_or("null", |json| json.get()).as_bytes();
    Ok(Plan::Signal(
        task,
        (method.result["type"] == "null").then(|| first.into()),
        early.map(Arc::new),
    ))
}

/// Whether the grain itself has made a call, so that it belongs to its workflow.
fn is_own(env: &dyn Environment, caller: &Identity) -> bool {
    match caller {
        Identity::Grain(sender) => sender == env.name(),
        caller => matches!(caller, Identity::Schedule(_) | Identity::Callback),
    }
}

/// Whether a call repeats the one that has started a workflow. An end user must not get another's result.
fn is_same(first: &Message, second: &Message) -> bool {
    let given = |call: &Message| {
        let mut args: BTreeMap<String, Value> = serde_json::from_slice(&call.args).ok()?;
        args.retain(|_, value| !value.is_null());
        Some(args)
    };
    let user = |call: &Message| Some(call.on_behalf_of.as_ref()?.user()?.subject.clone());
    first.method == second.method
        && (first.args == second.args || given(first).is_some_and(|args| Some(args) == given(second)))
        && user(second).is_none_or(|subject| Some(subject) == user(first))
}

fn call_of(request: &Request) -> (&str, &[u8], Revision) {
    match &request.work {
        Work::Call {
            method, args, revision, ..
        } => (method, args, *revision),
        _ => unreachable!("only a call has a turn"),
    }
}

fn bad_arguments(why: String) -> CallFailure {
    CallFailure::before(Code::BadArguments, why)
}

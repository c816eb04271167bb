//! Decides what a request means for its grain's tasks, before any guest code runs.

use std::collections::BTreeMap;
use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::id::Revision;
use granary_core::identity::Identity;
use granary_core::message::{Caller, Request, Work};
use granary_core::system::{ARGUMENT_LIMIT, Message, TASK_METHOD, Task, TaskId, Tasks};
use granary_schema::description::{Method, TaskOptions};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::arguments::{by_name, by_position, is_still_authorized};
use crate::deployed::Deployed;
use crate::environment::Environment;
use crate::turn::host::Imports;
use crate::turn::translate::translate;

/// What becomes of a request.
#[expect(clippy::large_enum_variant, reason = "a box would cost every call an allocation")]
pub(crate) enum Admitted {
    /// The guest runs it, in the form of its revision.
    Runs(Request, Option<Plan>),
    /// It has queued this task, or attached to it. The turn commits without its guest.
    Refers(TaskId),
}

/// What the guest has to do.
pub(crate) enum Plan {
    /// Run a method.
    Ordinary,
    /// Run a method, and send this value or else its result to the task.
    Signal(TaskId, Option<Box<[u8]>>),
    /// Run the task's next step on this revision.
    Step(TaskId, Revision),
    /// Free the memory of these killed tasks.
    Drop(Vec<String>),
}

pub(crate) async fn admit(imports: &Imports, request: Request, is_new: bool) -> Result<Admitted, CallFailure> {
    let (env, running) = (&*imports.scope.env, &*imports.scope.running);
    let step = imports.effects().step;
    if let Some(task) = step.filter(|task| imports.effects().is_live(*task)) {
        return Ok(Admitted::Runs(request, Some(Plan::Step(task, running.revision))));
    }
    // Only the host makes this call: a contract has no such method, so every other caller is refused earlier.
    if let (TASK_METHOD, killed, _) = call_of(&request) {
        if is_new {
            return Err(CallFailure::before(Code::UnknownTask, "the grain has been deleted"));
        }
        let killed = serde_json::from_slice(killed).map_err(|error| bad_arguments(error.to_string()))?;
        return Ok(Admitted::Runs(request, Some(Plan::Drop(killed))));
    }
    if step.is_none()
        && let Some(task) = queue(env, imports, &request, running).await?
    {
        return Ok(Admitted::Refers(task));
    }
    if step.is_some_and(|task| !imports.effects().has_started(task)) {
        check_user(env, &request, running).await?;
    }
    let request = translate(env, request, running).await?;
    let (name, args, _) = call_of(&request);
    let method = running.contract.method(name).map(|(_, method)| method);
    let plan = match (step, method.zip(running.contract.tasks)) {
        (Some(task), Some((method, _))) if method.task => Plan::Step(task, running.revision),
        (Some(_), _) => {
            let detail = format!("`{name}` is not a task in revision {}", running.revision.0);
            return Err(CallFailure::before(Code::UnknownMethod, detail));
        }
        (None, Some((method, options))) if method.task => {
            let args = by_name(args, method).map_err(bad_arguments)?;
            let mut task = new_task(env, &request, (method, args), (running.revision, options))?;
            let mut effects = imports.effects();
            let workflow = effects.workflow().filter(|_| is_own(env, &request.identity));
            if workflow == Some(&method.name) && !effects.is_awaited {
                let detail = format!(
                    "`{}` has already been started, and a workflow runs once per key",
                    method.name
                );
                return Err(CallFailure::before(Code::TaskExists, detail));
            }
            let is_inner = workflow.is_some();
            task.is_workflow = running.contract.description.workflow && !is_inner;
            if task.is_workflow
                && let Some(first) = effects.attach(|first| is_same(first, &task.call))?
            {
                return Ok(Admitted::Refers(first));
            }
            // The first step gets the request from this turn, and nothing starts a handler again. Its cookies need not be stored.
            if method.http && !task.is_workflow && task.call.args.len() <= ARGUMENT_LIMIT {
                Arc::make_mut(&mut task.call).args = Box::default();
            }
            Plan::Step(effects.create_task(task)?, running.revision)
        }
        (None, Some((method, _))) if method.signal => signal(imports, method, args)?,
        (None, _) => Plan::Ordinary,
    };
    Ok(Admitted::Runs(request, Some(plan)))
}

/// Queues a new task if it would keep a grain on old code that is about to be free of it, or if only the new code has it.
async fn queue(
    env: &dyn Environment,
    imports: &Imports,
    request: &Request,
    running: &Deployed,
) -> Result<Option<TaskId>, CallFailure> {
    let is_behind = env.current().module != running.module && !running.contract.description.workflow;
    if !is_behind || !imports.effects().tasks().is_some_and(Tasks::is_pinned) {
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
    let (mut effects, now_ms) = (imports.effects(), env.wall_ms());
    // The task that holds the upgrade back may be the one that waits for this one.
    let is_child = effects.is_awaited && is_own(env, &request.identity);
    if fits && (is_child || !effects.is_draining(options.drain_ms, now_ms)) {
        return Ok(None);
    }
    let task = effects.create_task(new_task(env, request, (method, args), (revision, options))?)?;
    effects.queue_task(fits.then_some(now_ms + options.drain_ms));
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
    env: &dyn Environment,
    request: &Request,
    (method, args): (&Method, Vec<u8>),
    (revision, options): (Revision, TaskOptions),
) -> Result<Task, CallFailure> {
    if request.caller != Caller::Effect && !request.chain.is_empty() {
        let detail = format!(
            "`{}` is a task, which an ordinary method cannot wait for: send it as a message, or call it from a task",
            method.name
        );
        return Err(CallFailure::before(Code::EffectNotAllowed, detail));
    }
    let call = Message {
        target: env.name().clone(),
        method: method.name.as_str().into(),
        args: args.into(),
        revision,
        request: request.id,
        span: request.span,
        on_behalf_of: Some(Arc::new(request.identity.clone())),
        reply_to: None,
        nonce: 0,
    };
    Ok(Task {
        call: Arc::new(call),
        first_call: None,
        callers: Vec::new(),
        created_ms: env.wall_ms(),
        retention_ms: options.retention_ms,
        is_workflow: false,
    })
}

fn signal(imports: &Imports, method: &Method, args: &[u8]) -> Result<Plan, CallFailure> {
    let args: Vec<&RawValue> = serde_json::from_slice(args).map_err(|error| bad_arguments(error.to_string()))?;
    let named = method.params.iter().position(|param| param.name == "task");
    let named = named.and_then(|at| args.get(at)).filter(|json| json.get() != "null");
    let id = |json: &&RawValue| {
        let text: String = serde_json::from_str(json.get()).unwrap_or_default();
        text.parse()
            .map_err(|why| bad_arguments(format!("invalid argument `task`: {why}")))
    };
    let task = imports
        .effects()
        .signal_target(&method.name, named.map(id).transpose()?)?;
    let first = args.first().map_or("null", |json| json.get()).as_bytes();
    Ok(Plan::Signal(
        task,
        (method.result["type"] == "null").then(|| first.into()),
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

//! Begins the waits that a step has asked for. One that is refused ends at once, with an error for the task to handle.

use std::collections::BTreeSet;
use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::guest::wit::tasks::{TaskRequest, Wait as NewWait, WaitKind as What};
use granary_core::guest::{GuestCall, GuestCallError, TurnFailure, TurnHost};
use granary_core::id::GrainName;
use granary_core::message::Principal;
use granary_core::system::{Fetch, Message, REPLY, TIME_LIMIT_MS, TaskError, Wait, WaitId, WaitKind};
use granary_schema::description::{Method, MethodKind};

use super::protocol::invalid;
use super::single_use;
use crate::arguments::by_name;
use crate::messages::functions::target_of;
use crate::requests::functions;
use crate::turn::host::Imports;
use crate::turn::scope::Scope;

/// Reads that a step makes concurrently.
const AT_ONCE: usize = 256;
/// Bytes of one part of a streamed response, in JSON.
const PART_LIMIT: usize = 512 << 10;
/// How long a part waits to be taken. The host that has its client may be gone.
const PART_WAIT_MS: u64 = 60_000;

/// A read, which the step makes itself, because it leaves nothing at its callee that could hold a reply.
struct Direct {
    call: GuestCall,
    /// The same as a message.
    message: Message,
}

/// `task` is the call that has started the task.
pub(super) async fn begin(
    imports: &Arc<Imports>,
    task: &Message,
    new: Vec<NewWait>,
) -> Result<Vec<(WaitId, Wait)>, TurnFailure> {
    let (mut waits, mut direct) = (Vec::with_capacity(new.len()), Vec::new());
    let has_calls = new.iter().any(|new| matches!(new.kind, What::Call(_)));
    let mut callees = if has_calls {
        imports.effects().callees()
    } else {
        BTreeSet::new()
    };
    for new in new {
        let id = new
            .number
            .try_into()
            .ok()
            .and_then(|number| imports.effects().wait_id(number));
        let id = id.ok_or_else(|| invalid(format_args!("a wait has the number {}", new.number)))?;
        let mut wait = Wait::new(WaitKind::Condition, imports.scope.env.wall_ms());
        wait.is_shielded = new.is_shielded;
        let begun = match prepare(imports, task, (id, &mut wait), new).await {
            // A read must not overtake the task's earlier calls to the same grain.
            Ok(Some(Direct { message, .. })) if callees.contains(&message.target) => send(imports, message),
            Ok(Some(call)) => {
                direct.push((waits.len(), call));
                Ok(())
            }
            Ok(None) => {
                callees.extend(wait.callee.clone());
                Ok(())
            }
            Err(error) => Err(error),
        };
        wait.end = begun.err().map(|error| (wait.since_ms, Arc::new(Err(error))));
        waits.push((id, wait));
    }
    for batch in direct.chunks(AT_ONCE) {
        let made = batch.iter().map(|(_, direct)| direct.call.clone()).collect();
        for ((at, direct), reply) in batch.iter().zip(imports.clone().invoke(made).await) {
            let result = match reply {
                Err(error) if is_worth_a_message(imports, &error) => match send(imports, direct.message.clone()) {
                    Ok(()) => continue,
                    Err(error) => Err(error),
                },
                reply => reply.map(Box::from).map_err(call_error),
            };
            waits[*at].1.end = Some((imports.scope.env.wall_ms(), Arc::new(result)));
        }
    }
    Ok(waits)
}

/// A deadlock means that the callee's own step is reading this grain, which a message does not wait for. In edition 3, a
/// message also outlasts any other transient failure.
fn is_worth_a_message(imports: &Imports, error: &GuestCallError) -> bool {
    let hides_outages = imports.scope.running.contract.has_atomic_methods();
    Code::from_word(&error.code).is_some_and(|code| code == Code::Deadlock || (hides_outages && code.is_retryable()))
}

async fn prepare(
    imports: &Imports,
    task: &Message,
    (id, wait): (WaitId, &mut Wait),
    new: NewWait,
) -> Result<Option<Direct>, TaskError> {
    let running = &imports.scope.running;
    match new.kind {
        What::Sleep(until_ms) => (wait.kind, wait.number) = (WaitKind::Sleep, until_ms.min(TIME_LIMIT_MS)),
        What::Condition => {}
        What::Body(request) => (wait.kind, wait.number) = (WaitKind::Body, request),
        What::Url(path) => {
            (wait.kind, wait.name) = (WaitKind::Url, single_use::wait_name(&path));
            return Ok(None);
        }
        What::Respond(part) => return respond(wait, part).map(|()| None),
        What::Signal(name) => {
            wait.kind = WaitKind::Signal;
            let found = running.contract.method(&name).filter(|(_, method)| method.signal);
            let unknown = || format!("`{}` has no signal `{name:.80}`: declare a method as one", running.kind);
            let (_, method) = found.ok_or_else(|| TaskError::new(Code::UnknownMethod.as_str(), unknown()))?;
            wait.name = method.name.as_str().into();
        }
        What::Fetch(request) => return fetch(imports, task, (id, wait), request).map(|()| None),
        What::Call(made) => {
            let made = GuestCall {
                kind: made.grain_type,
                key: made.key,
                method: made.method,
                args: made.args.into_bytes(),
            };
            return call(imports, task, (id, wait), made).await;
        }
    }
    if let Some(args) = new.restart {
        let (_, method) = running.method_for(Principal::Host, &task.method)?;
        let mut restart = message(task, task.target.clone(), method, args.as_bytes())?;
        restart.revision = running.revision;
        wait.restart = Some(Arc::new(restart));
    }
    Ok(None)
}

async fn call(
    imports: &Imports,
    task: &Message,
    (id, wait): (WaitId, &mut Wait),
    call: GuestCall,
) -> Result<Option<Direct>, TaskError> {
    wait.kind = WaitKind::Call;
    let (target, Scope { env, running, .. }) = (target_of(&call)?, &imports.scope);
    wait.callee = Some(target.clone());
    // The task keeps its own grain on this revision, so a call to it must not wait for another.
    let is_own = target == *env.name();
    let receiver = match is_own {
        true => running.clone(),
        false => env.find(running, &target.kind).await?,
    };
    let (name, method) = receiver.method_for(Principal::Grain, &call.method)?;
    wait.name = name.clone();
    let message = Message {
        revision: receiver.revision,
        reply_to: Some(id),
        ..message(task, target, method, &call.args)?
    };
    if method.kind == MethodKind::Read && !is_own {
        return Ok(Some(Direct { call, message }));
    }
    if method.task {
        wait.kind = WaitKind::Task;
    }
    send(imports, message).map(|()| None)
}

fn fetch(
    imports: &Imports,
    task: &Message,
    (id, wait): (WaitId, &mut Wait),
    TaskRequest { head, body }: TaskRequest,
) -> Result<(), TaskError> {
    wait.kind = WaitKind::Fetch;
    let origin = functions::check(&imports.scope, head.as_bytes(), &body, true);
    wait.name = origin.map_err(|refusal| TaskError::new(refusal.code, refusal.message))?;
    let callback = Message {
        target: task.target.clone(),
        method: REPLY.into(),
        args: Box::default(),
        on_behalf_of: None,
        reply_to: Some(id),
        ..*task
    };
    wait.number = imports.effects().fetch(Fetch {
        origin: wait.name.clone(),
        head: head.as_bytes().into(),
        body: body.into(),
        callback,
        result_param: Arc::default(),
    })?;
    Ok(())
}

fn respond(wait: &mut Wait, part: String) -> Result<(), TaskError> {
    (wait.kind, wait.number) = (WaitKind::Respond, wait.since_ms + PART_WAIT_MS);
    if part.len() > PART_LIMIT {
        let detail = format!("a part of a response may have {PART_LIMIT} bytes, not {}", part.len());
        return Err(TaskError::new(Code::TooLarge.as_str(), detail));
    }
    wait.name = part.into();
    Ok(())
}

/// A call in the task's trace.
fn message(task: &Message, target: GrainName, method: &Method, args: &[u8]) -> Result<Message, CallFailure> {
    let args = by_name(args, method).map_err(|why| CallFailure::before(Code::BadArguments, why))?;
    Ok(Message {
        target,
        method: method.name.as_str().into(),
        args: args.into(),
        on_behalf_of: None,
        reply_to: None,
        ..*task
    })
}

fn send(imports: &Imports, message: Message) -> Result<(), TaskError> {
    Ok(imports
        .effects()
        .send(Arc::new(message), 0, imports.scope.env.wall_ms())?)
}

fn call_error(error: GuestCallError) -> TaskError {
    TaskError {
        error: error.error.map(Box::from),
        ..TaskError::new(&error.code, error.message)
    }
}

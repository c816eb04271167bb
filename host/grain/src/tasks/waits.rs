//! Begins the waits that a step has asked for. One that is refused ends at once, with an error for the task to handle.

use std::sync::Arc;

use granary_core::api::Code;
use granary_core::guest::wit::tasks::{TaskRequest, Wait as NewWait, WaitKind as What};
use granary_core::guest::{GuestCall, TurnFailure};
use granary_core::message::Principal;
use granary_core::system::{Message, Repeats, TIME_LIMIT_MS, TaskError, Wait, WaitId, WaitKind};

use super::backoff::REQUEST_RETRY_LIMIT_MS;
use super::outgoing::{Outgoing, message};
use super::protocol::invalid;
use super::{single_use, streams};
use crate::turn::host::Imports;

/// Bytes of one part of a streamed response, in JSON.
const PART_LIMIT: usize = 512 << 10;
/// How long a part waits to be taken. The host that has its client may be gone.
const PART_WAIT_MS: u64 = 60_000;

/// What a step does to its task's waits.
pub(super) struct Begun {
    pub(super) new: Vec<(WaitId, Wait)>,
    /// Earlier calls and requests that have had another attempt, or have run out of time.
    pub(super) repeated: Vec<(WaitId, Wait)>,
    /// See [`Outgoing::has_acted`].
    pub(super) has_acted: bool,
}

/// `task` is the call that has started the task.
pub(super) async fn begin(
    imports: &Arc<Imports>,
    task: &Message,
    new: Vec<NewWait>,
    is_ending: bool,
) -> Result<Begun, TurnFailure> {
    let has_calls = new.iter().any(|new| matches!(new.kind, What::Call(_)));
    let pending = imports.effects().pending_calls(has_calls);
    let mut outgoing = Outgoing::new(imports, task, is_ending);
    let repeated = outgoing.resume(pending).await;
    let mut waits = Vec::with_capacity(new.len());
    for new in new {
        let id = new
            .number
            .try_into()
            .ok()
            .and_then(|number| imports.effects().wait_id(number));
        let id = id.ok_or_else(|| invalid(format_args!("a wait has the number {}", new.number)))?;
        let mut wait = Wait::new(WaitKind::Condition, imports.scope.env.wall_ms());
        wait.is_shielded = new.is_shielded;
        if let Err(error) = prepare(imports, (task, &mut outgoing), (id, &mut wait), new).await {
            (wait.repeats, wait.end) = (None, Some((wait.since_ms, Arc::new(Err(error)))));
        }
        waits.push((id, wait));
    }
    outgoing.read(&mut waits).await;
    Ok(Begun {
        new: waits,
        repeated,
        has_acted: outgoing.has_acted,
    })
}

async fn prepare(
    imports: &Imports,
    (task, outgoing): (&Message, &mut Outgoing<'_>),
    (id, wait): (WaitId, &mut Wait),
    new: NewWait,
) -> Result<(), TaskError> {
    let running = &imports.scope.running;
    match new.kind {
        What::Sleep(until_ms) => (wait.kind, wait.number) = (WaitKind::Sleep, until_ms.min(TIME_LIMIT_MS)),
        What::Condition => {}
        What::Body(request) => (wait.kind, wait.number) = (WaitKind::Body, request),
        What::Url(path) => {
            (wait.kind, wait.name) = (WaitKind::Url, single_use::wait_name(&path));
            return Ok(());
        }
        What::Respond(part) => return respond(wait, part),
        What::Signal(name) => {
            wait.kind = WaitKind::Signal;
            let found = running.contract.method(&name).filter(|(_, method)| method.signal);
            let unknown = || format!("`{}` has no signal `{name:.80}`: declare a method as one", running.kind);
            let (_, method) = found.ok_or_else(|| TaskError::new(Code::UnknownMethod.as_str(), unknown()))?;
            wait.name = method.name.as_str().into();
        }
        What::Fetch(TaskRequest { head, body }) => {
            wait.kind = WaitKind::Fetch;
            allow_repeats(imports, wait, new.retry_for)?;
            return outgoing.fetch(id, wait, head, body);
        }
        What::Call(made) => {
            let made = GuestCall {
                kind: made.grain_type,
                key: made.key,
                method: made.method,
                args: made.args.into_bytes(),
            };
            wait.kind = WaitKind::Call;
            allow_repeats(imports, wait, new.retry_for)?;
            return outgoing.call(id, wait, made).await;
        }
    }
    if let Some(args) = new.restart {
        let (_, method) = running.method_for(Principal::Host, &task.method)?;
        let mut restart = message(task, task.target.clone(), method, args.as_bytes())?;
        restart.revision = running.revision;
        wait.restart = Some(Arc::new(restart));
    }
    Ok(())
}

fn allow_repeats(imports: &Imports, wait: &mut Wait, retry_for_ms: Option<u64>) -> Result<(), TaskError> {
    let refuse = |code: Code, why: &str| Err(TaskError::new(code.as_str(), why));
    if imports.scope.running.contract.rules().is_earlier() {
        return retry_for_ms.map_or(Ok(()), |_| {
            refuse(
                Code::EffectNotAllowed,
                "`retryFor` needs a module that is built with the current SDK",
            )
        });
    }
    if wait.kind == WaitKind::Fetch && retry_for_ms > Some(REQUEST_RETRY_LIMIT_MS) {
        let why = "a request's `retryFor` may be at most 12 hours, because servers forget idempotency keys";
        return refuse(Code::BadRequest, why);
    }
    let mut salt = [0; 8];
    imports.scope.env.fill_random(&mut salt);
    wait.repeats = Some(Arc::new(Repeats {
        until_ms: retry_for_ms.map(|for_ms| wait.since_ms.saturating_add(for_ms).min(TIME_LIMIT_MS)),
        salt: u64::from_le_bytes(salt),
        ..Repeats::default()
    }));
    Ok(())
}

fn respond(wait: &mut Wait, part: String) -> Result<(), TaskError> {
    if part.is_empty() {
        streams::begin_silence(wait);
        return Ok(());
    }
    (wait.kind, wait.number) = (WaitKind::Respond, wait.since_ms + PART_WAIT_MS);
    if part.len() > PART_LIMIT {
        let detail = format!("a part of a response may have {PART_LIMIT} bytes, not {}", part.len());
        return Err(TaskError::new(Code::TooLarge.as_str(), detail));
    }
    wait.name = part.into();
    Ok(())
}

//! The turn for a batch of WebSocket frames. Each frame is a call of its hook with a caller of its own, and all share one commit.
//!
//! **Not here:** what follows from a batch that fails (`granary_services`).

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{CallId, RequestId};
use granary_core::identity::Identity;
use granary_core::message::{Once, Request, Work};
use granary_core::reply_table::Outcome;
use granary_core::system::{
    Encoding, Frame, SOCKET_METHOD, SOCKET_REASON_LIMIT, SOCKET_UNANSWERED, SocketEvent, TASK_METHOD,
};
use granary_schema::description::SocketHook;
use serde_json::json;

use crate::environment::Guest;
use crate::report::Report;
use crate::staged::TurnEffects;
use crate::transactions::context::Context;
use crate::transactions::failures::is_outage;
use crate::turn::TurnEnd;
use crate::turn::method::Turn;
use crate::turn::scope::Scope;

/// A batch begins no further frame after this long, so that calls get their turns and the first frames their replies.
const BATCH_TIME: Duration = Duration::from_millis(10);
/// Nor after it has sent this much. Every frame then has most of a turn's limit, whatever others have sent.
const BATCH_BYTES: usize = 512 << 10;

/// Only a host makes this call: no contract has such a method, so every other caller is refused earlier.
pub(crate) fn is_batch(request: &Request) -> bool {
    matches!(&request.work, Work::Call { method, .. } if &**method == SOCKET_METHOD)
}

/// Runs frames until the batch is large enough. The reply is their number, and a failure has that of the frames before it.
pub(crate) async fn run(turn: &mut Turn<'_, impl Guest>, mut request: Box<Request>) -> TurnEnd {
    let frames = match take_frames(&mut request, turn.effects) {
        Ok(frames) => frames,
        Err(failure) => return TurnEnd::Refused(failure),
    };
    let end = run_frames(turn, &request, &frames).await;
    // If the last frame's transaction is aborted, the whole batch runs again.
    if let Some(last) = &mut turn.request {
        request.work = super::frames::work(&frames, turn.running.revision);
        *last = request;
    }
    end
}

async fn run_frames(turn: &mut Turn<'_, impl Guest>, request: &Request, frames: &[Frame]) -> TurnEnd {
    let (until, mut count) = (turn.env.time().plus_nanos(BATCH_TIME.as_nanos() as u64), 0_u64);
    for frame in frames {
        if let Some(socket) = turn.effects.begin_frame(frame)
            && let Err(mut end) = deliver(turn, request, frame, socket.caller.clone()).await
        {
            if let TurnEnd::Undone(failure) | TurnEnd::Failed(failure) = &mut end {
                failure.error = Some(count.to_bytes());
            }
            return end;
        }
        if frame.event.is_end() {
            turn.effects.remove_socket(frame.socket);
        }
        count += 1;
        // A frame that has changed another grain ends the batch. If a later frame failed, this one would run again, and a
        // call with other arguments, such as a new random ID, would take effect a second time.
        if turn.has_written
            || turn.effects.deletes()
            || turn.effects.event_bytes() > BATCH_BYTES
            || turn.env.time() > until
        {
            break;
        }
    }
    TurnEnd::Done(Outcome::Value(count.to_bytes()))
}

/// Refuses frames that have no socket here, since a commit would create a deleted grain again.
fn take_frames(request: &mut Request, effects: &TurnEffects) -> Result<Vec<Frame>, CallFailure> {
    let Work::Call { args, .. } = &mut request.work else {
        unreachable!("a batch is a call");
    };
    let frames = Vec::<Frame>::from_bytes(&std::mem::take(args));
    let frames = frames.map_err(|error| CallFailure::before(Code::BadArguments, format!("invalid frames: {error}")))?;
    match frames.iter().any(|frame| effects.socket(frame.socket).is_some()) {
        true => Ok(frames),
        false => Err(CallFailure::before(
            Code::NotFound,
            "the grain no longer has this WebSocket",
        )),
    }
}

/// Runs a frame's hook. An error that it returns closes the socket, and commits unless the hook is atomic.
async fn deliver(
    turn: &mut Turn<'_, impl Guest>,
    batch: &Request,
    frame: &Frame,
    caller: Identity,
) -> Result<(), TurnEnd> {
    let (contract, call) = (&turn.running.contract, call_id(frame));
    if matches!(&frame.event, SocketEvent::Close(1006, reason) if &**reason == SOCKET_UNANSWERED) {
        turn.env.report(batch.id, Report::SocketUnanswered);
    }
    let (hook, event) = match &frame.event {
        SocketEvent::Text(text) => (SocketHook::Message, json!({ "text": &**text })),
        SocketEvent::Binary(bytes) => (SocketHook::Message, json!({ "binary": BASE64_STANDARD.encode(bytes) })),
        SocketEvent::Close(code, reason) => (SocketHook::Close, json!({ "code": code, "reason": &**reason })),
        SocketEvent::Remove | SocketEvent::Failed(_) => return Ok(()),
    };
    let (method, args) = match contract.socket_hook(hook) {
        Some(method) => (method.name.as_str(), format!(r#"["{}",{event}]"#, frame.socket)),
        // A task may be waiting until the socket is closed, which only a poll shows.
        None if hook == SocketHook::Close && contract.tasks.is_some() => (TASK_METHOD, "[]".to_owned()),
        None => {
            turn.effects
                .close_socket(frame.socket, 1003, "this grain takes no messages");
            return Ok(());
        }
    };
    let request = Request {
        id: RequestId(call.0),
        work: Work::Call {
            method: method.into(),
            args: args.into_bytes(),
            read: false,
            revision: turn.running.revision,
        },
        identity: caller,
        // Only the root of the hook's own calls, so that they take effect once although the frame may run again.
        once: Some(Once::root(call)),
        ..batch.clone()
    };
    // The row is evaluated after each frame, so that a duplicate closes the socket that has caused it.
    let (code, reason, message) = match turn.run_method(Box::new(request)).await {
        _ if turn.rerun.take().is_some() => {
            let failure = CallFailure::before(Code::Overloaded, "the grain's revision was replaced");
            return Err(TurnEnd::Failed(failure));
        }
        TurnEnd::Done(Outcome::Value(_)) => return Ok(()),
        TurnEnd::Done(Outcome::GuestError { message, .. } | Outcome::Undone { message, .. }) => {
            (1008, message.clone(), message)
        }
        // Only an application error's message is meant for the client.
        TurnEnd::Done(Outcome::PassedOn { code, message, .. }) => {
            (1011, code.to_string(), format!("{code}: {message}"))
        }
        // The frame would otherwise be repeated for ever, as if the grain had been unavailable.
        TurnEnd::Failed(failure) if failure.code == Code::Deadline => {
            return Err(TurnEnd::Failed(CallFailure::before(Code::TurnTimeout, failure.detail)));
        }
        undone @ TurnEnd::Undone(_) if turn.request.is_some() => return Err(undone),
        TurnEnd::Refused(failure) | TurnEnd::Undone(failure) | TurnEnd::Failed(failure) => {
            return Err(TurnEnd::Failed(failure));
        }
    };
    let (reason, message) = (&reason[..reason.floor_char_boundary(SOCKET_REASON_LIMIT)], &*message);
    turn.effects.close_socket(frame.socket, code, reason);
    turn.env
        .report(RequestId(call.0), Report::HookFailed { method, message });
    Ok(())
}

/// Ends a batch whose last frame has run in a transaction, and does not run again. A failure becomes final unless an outage
/// has aborted the run. The frame would otherwise be repeated for ever, and no other socket's after it.
pub(crate) fn end_transaction(scope: &Scope, context: &Context, end: &mut TurnEnd) {
    let is_aborted = context.check().is_err();
    let failure = match end {
        TurnEnd::Undone(failure) => failure,
        TurnEnd::Failed(failure) if is_aborted => failure,
        _ => return,
    };
    let code = match failure.code {
        Code::Deadline => Code::TurnTimeout,
        code if is_aborted && is_outage(code) => return,
        code if code.is_retryable() => Code::Trap,
        code => code,
    };
    let method = &*context.method;
    scope.env.report(scope.id, Report::HookUndone { method, failure });
    failure.code = code;
}

/// A frame may run again on a host of another release, so this derivation must never change.
fn call_id(frame: &Frame) -> CallId {
    let hash = blake3::derive_key("granary 2026 call of a frame", &(frame.socket, frame.number).to_bytes());
    CallId(std::array::from_fn(|at| hash[at]))
}

//! The turn for a batch of WebSocket frames. Each frame is a call of its hook with a caller of its own, and all share one commit.
//!
//! **Not here:** which frames run (`granary_core::system`), and what follows from a batch that fails (`granary_services`).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use granary_core::api::{CallFailure, Code};
use granary_core::guest::LogLevel;
use granary_core::id::{CallId, Lsn, RequestId, Seq};
use granary_core::identity::Identity;
use granary_core::message::{Once, Request, Work};
use granary_core::reply_table::Outcome;
use granary_core::system::{
    Encoding, Frame, SOCKET_METHOD, SOCKET_REASON_LIMIT, SOCKET_UNANSWERED, SocketEvent, TASK_METHOD,
};
use granary_grain::activation::TurnEnd;
use granary_grain::staged::TurnEffects;
use granary_schema::description::SocketHook;
use serde_json::json;

use super::admission::admit_soon;
use super::effects::Recorder;
use super::row;
use super::tasks::Plan;
use super::turn::{self, Turn};
use super::turn_calls::TurnCalls;
use crate::activation::grain::Grain;
use crate::activation::resident_instance::ResidentInstance;

/// A batch begins no further frame after this long, so that calls get their turns and the first frames their replies.
const BATCH_TIME: Duration = Duration::from_millis(10);
/// Nor after it has sent this much. Every frame then has most of a turn's limit, whatever others have sent.
const BATCH_BYTES: usize = 512 << 10;

/// Only a host makes this call: no contract has such a method, so every other caller is refused earlier.
pub(in crate::activation) fn is_batch(request: &Request) -> bool {
    matches!(&request.work, Work::Call { method, .. } if &**method == SOCKET_METHOD)
}

/// Like [`turn::run`].
pub(in crate::activation) async fn run(
    grain: &Arc<Grain>,
    seq: Seq,
    resident: &mut ResidentInstance,
    mut request: Request,
    effects: TurnEffects,
) -> (Turn, TurnEffects) {
    resident.is_resting = false;
    grain.parts.metrics.turns.inc();
    let memory_before = resident.memory_bytes();
    let frames = admit_soon(grain, &request)
        .await
        .and_then(|()| take_frames(&mut request, &effects));
    let mut batch = Batch {
        grain,
        seq,
        resident,
        request,
        effects,
        seen: Lsn(0),
        has_written: false,
    };
    let mut end = match frames {
        Ok(frames) => batch.run(&frames).await.map_or_else(TurnEnd::Failed, TurnEnd::Done),
        Err(failure) => TurnEnd::Refused(failure),
    };
    let changes = turn::changes(grain, batch.resident, &end, (true, memory_before)).unwrap_or_else(|failure| {
        end = TurnEnd::Failed(failure);
        None
    });
    (
        Turn {
            end,
            changes,
            seen: batch.seen,
            rerun: None,
        },
        batch.effects,
    )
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

struct Batch<'a> {
    grain: &'a Arc<Grain>,
    seq: Seq,
    resident: &'a mut ResidentInstance,
    request: Request,
    effects: TurnEffects,
    seen: Lsn,
    /// Whether a frame has changed another grain. That ends the batch: if a later frame failed, this one would run again, and a
    /// call with other arguments, such as a new random ID, would take effect a second time.
    has_written: bool,
}

impl Batch<'_> {
    async fn run(&mut self, frames: &[Frame]) -> Result<Outcome, CallFailure> {
        let (began, mut count) = (Instant::now(), 0_u64);
        for frame in frames {
            if let Some(socket) = self.effects.begin_frame(frame) {
                if matches!(&frame.event, SocketEvent::Close(1006, reason) if &**reason == SOCKET_UNANSWERED) {
                    let message = "a handler has accepted a WebSocket but returned another response, so the socket is \
                        closed: return the response of `accept`, or refuse with a status of 300 or above";
                    self.grain.note(LogLevel::Warn, message.to_owned());
                }
                let delivered = self.deliver(frame, socket.caller.clone()).await;
                delivered.map_err(|failure| CallFailure {
                    error: Some(count.to_bytes()),
                    ..failure
                })?;
            }
            if frame.event.is_end() {
                self.effects.remove_socket(frame.socket);
            }
            count += 1;
            if self.has_written
                || self.effects.deletes()
                || self.effects.event_bytes() > BATCH_BYTES
                || began.elapsed() > BATCH_TIME
            {
                break;
            }
        }
        Ok(Outcome::Value(count.to_bytes()))
    }

    /// Runs a frame's hook. An error that it returns commits, and closes the socket.
    async fn deliver(&mut self, frame: &Frame, caller: Identity) -> Result<(), CallFailure> {
        let running = self.resident.deployment.clone();
        let (hook, event) = match &frame.event {
            SocketEvent::Text(text) => (SocketHook::Message, json!({ "text": &**text })),
            SocketEvent::Binary(bytes) => (SocketHook::Message, json!({ "binary": BASE64_STANDARD.encode(bytes) })),
            SocketEvent::Close(code, reason) => (SocketHook::Close, json!({ "code": code, "reason": &**reason })),
            SocketEvent::Remove | SocketEvent::Failed(_) => return Ok(()),
        };
        let (method, plan) = match running.contract.socket_hook(hook) {
            Some(method) => (method.name.as_str(), running.contract.tasks.map(|_| Plan::Ordinary)),
            // A task may be waiting until the socket is closed, which only a poll shows.
            None if hook == SocketHook::Close && running.contract.tasks.is_some() => {
                (TASK_METHOD, Some(Plan::Drop(Vec::new())))
            }
            None => {
                self.effects
                    .close_socket(frame.socket, 1003, "this grain takes no messages");
                return Ok(());
            }
        };
        let call = call_id(frame);
        let request = Request {
            id: RequestId(call.0),
            work: Work::Call {
                method: method.into(),
                args: format!(r#"["{}",{event}]"#, frame.socket).into_bytes(),
                read: false,
                revision: running.revision,
            },
            identity: caller,
            // Only the root of the hook's own calls, so that they take effect once although the frame may run again.
            once: Some(Once {
                call,
                fingerprint: [0; 16],
                client: 0,
                legacy: None,
                alias: None,
                exact: None,
            }),
            ..self.request.clone()
        };
        let (code, reason, message) = match self.call(request, plan).await? {
            Outcome::Value(_) => return Ok(()),
            Outcome::GuestError { message, .. } => (1008, message.clone(), message),
            // Only an application error's message is meant for the client.
            Outcome::PassedOn { code, message, .. } => (1011, code.to_string(), format!("{code}: {message}")),
        };
        let reason = &reason[..reason.floor_char_boundary(SOCKET_REASON_LIMIT)];
        self.effects.close_socket(frame.socket, code, reason);
        let (parts, grain) = (&self.grain.parts, &self.grain.name);
        parts.metrics.delivery_errors.inc();
        let message =
            format!("`{method}` returned an error, so its WebSocket is closed; its turn is committed: {message}");
        parts.records.note(grain, RequestId(call.0), LogLevel::Warn, message);
        Ok(())
    }

    async fn call(&mut self, request: Request, plan: Option<Plan>) -> Result<Outcome, CallFailure> {
        let ResidentInstance {
            instance, deployment, ..
        } = &mut *self.resident;
        let recorder = Recorder::new(deployment, &request, &mut self.effects);
        let calls = TurnCalls::new(self.grain, self.seq, (&request, deployment), recorder, false);
        let (mut end, rerun) = turn::call(
            self.grain,
            &calls,
            (instance, &deployment.contract),
            request,
            (plan, false),
        )
        .await;
        self.seen = self.seen.max(calls.seen());
        self.has_written |= calls.has_written.load(Ordering::Relaxed);
        self.effects = calls
            .take_effects()
            .expect("a type with a hook or a task has a recorder");
        // After each frame, so that a duplicate closes the socket that has caused it.
        if turn::needs_row(self.resident, &end, &self.effects) {
            let evaluated = row::after_turn(
                self.grain,
                self.resident,
                (&mut self.effects, calls.id),
                calls.claimer(),
            );
            end = evaluated.await.err().unwrap_or(end);
        }
        match end {
            _ if rerun.is_some() => Err(CallFailure::before(
                Code::Overloaded,
                "the grain's revision was replaced",
            )),
            TurnEnd::Done(outcome) => Ok(outcome),
            // The frame would otherwise be repeated for ever, as if the grain had been unavailable.
            TurnEnd::Failed(failure) if failure.code == Code::Deadline => {
                Err(CallFailure::before(Code::TurnTimeout, failure.detail))
            }
            TurnEnd::Refused(failure) | TurnEnd::Undone(failure) | TurnEnd::Failed(failure) => Err(failure),
        }
    }
}

/// A frame may run again on a host of another release, so this derivation must never change.
fn call_id(frame: &Frame) -> CallId {
    let hash = blake3::derive_key("granary 2026 call of a frame", &(frame.socket, frame.number).to_bytes());
    CallId(std::array::from_fn(|at| hash[at]))
}

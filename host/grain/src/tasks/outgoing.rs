//! Makes the calls and requests of a step: the new ones, and those whose next attempt is due.
//!
//! A task has one call of a method under way per grain. Otherwise a refund could overtake the charge that has
//! to be repeated. A call of a task may take months, so it holds later ones up only between its attempts.

use std::collections::BTreeSet;
use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::guest::{GuestCall, GuestCallError, TurnHost};
use granary_core::id::GrainName;
use granary_core::message::Principal;
use granary_core::system::{
    Attempt, Fetch, Message, OUTBOX_BYTE_LIMIT, REPLY, Repeats, TaskError, TaskResult, Unsent, UnsentRequest, Wait,
    WaitId, WaitKind,
};
use granary_schema::description::{Method, MethodKind};

use super::backoff;
use crate::arguments::by_name;
use crate::messages::functions::target_of;
use crate::requests::functions;
use crate::rules::Rule;
use crate::turn::host::Imports;
use crate::turn::scope::Scope;

/// Reads that a step makes concurrently.
const AT_ONCE: usize = 256;

/// The calls and requests of one step.
pub(super) struct Outgoing<'a> {
    imports: &'a Arc<Imports>,
    /// The call that has started the task.
    task: &'a Message,
    /// See [`Attempt::groups`].
    groups: Vec<u64>,
    /// Whether the task ends in this step, so that no later one could make its calls.
    is_ending: bool,
    now_ms: u64,
    /// The grains that have yet to reply to a call. A read must not overtake that.
    callees: BTreeSet<GrainName>,
    /// Those of them to which no further call may go yet.
    blocked: BTreeSet<GrainName>,
    unsent_bytes: usize,
    /// The step makes these itself, because a read leaves nothing at its callee that could hold a reply.
    reads: Vec<(WaitId, GuestCall, Message)>,
    /// Whether it has made a request, or called anything but a read.
    pub(super) has_acted: bool,
}

impl<'a> Outgoing<'a> {
    pub(super) fn new(imports: &'a Arc<Imports>, task: &'a Message, is_ending: bool) -> Outgoing<'a> {
        let effects = imports.effects();
        Outgoing {
            imports,
            task,
            groups: effects.held_groups(),
            is_ending,
            now_ms: imports.scope.env.wall_ms(),
            callees: BTreeSet::new(),
            blocked: BTreeSet::new(),
            unsent_bytes: effects.tasks().map_or(0, |tasks| tasks.unsent_bytes),
            reads: Vec::new(),
            has_acted: false,
        }
    }

    /// Goes through the task's pending calls and requests in order, and returns those that it has changed.
    pub(super) async fn resume(&mut self, pending: Vec<(WaitId, Arc<Wait>)>) -> Vec<(WaitId, Wait)> {
        let mut changed = Vec::new();
        for (id, wait) in pending {
            if !self.is_due(&wait) {
                self.note(&wait);
                continue;
            }
            let mut wait = Arc::unwrap_or_clone(wait);
            self.advance(id, &mut wait).await;
            self.note(&wait);
            changed.push((id, wait));
        }
        changed
    }

    fn is_due(&self, wait: &Wait) -> bool {
        let is_next = || wait.is_unsent() && repeats_of(wait).due_ms.is_none() && !self.is_blocked(wait);
        backoff::due_ms(wait).is_some_and(|due_ms| due_ms <= self.now_ms) || is_next()
    }

    fn is_blocked(&self, wait: &Wait) -> bool {
        wait.callee.as_ref().is_some_and(|callee| self.blocked.contains(callee))
    }

    fn note(&mut self, wait: &Wait) {
        let Some(callee) = wait.callee.as_ref().filter(|_| wait.end.is_none()) else {
            return;
        };
        let may_come_back = wait.kind == WaitKind::Call && wait.repeats.as_ref().is_some_and(|it| it.next.is_some());
        if (wait.is_unsent() || may_come_back && !self.is_ending)
            && Rule::CallsInOrder.holds()
            && !self.is_blocked(wait)
        {
            self.blocked.insert(callee.clone());
        }
        if !self.callees.contains(callee) {
            self.callees.insert(callee.clone());
        }
    }

    async fn advance(&mut self, id: WaitId, wait: &mut Wait) {
        let (repeats, is_blocked) = (repeats_of(wait).clone(), self.is_blocked(wait));
        update(wait, |it| it.due_ms = None);
        if repeats.is_sent {
            // No failure has come back, so the callee's task has started.
            return update(wait, |it| it.failure = None);
        }
        if backoff::deadline_ms(&repeats).is_some_and(|deadline_ms| deadline_ms < self.now_ms) {
            return self.end(wait, expired(wait.kind, repeats.failure));
        }
        let Some(next) = repeats.next.filter(|_| !is_blocked) else {
            return;
        };
        let made = match next {
            Unsent::Request(request) => self.request(id, wait, request),
            Unsent::Call(message) => self.send(wait, message),
            Unsent::Arguments(args) => match self.resolve(id, wait, args.as_bytes()).await {
                Ok((message, _)) => self.send(wait, Arc::new(message)),
                Err(refusal) => Err(refusal),
            },
        };
        made.unwrap_or_else(|refusal| self.refuse(wait, refusal));
    }

    /// Begins a new call.
    pub(super) async fn call(&mut self, id: WaitId, wait: &mut Wait, call: GuestCall) -> Result<(), TaskError> {
        (wait.kind, wait.name) = (WaitKind::Call, super::table::shortened(&call.method));
        let target = target_of(&call)?;
        wait.callee = Some(target.clone());
        self.reserve(wait, call.args.len())?;
        let made = match self.resolve(id, wait, &call.args).await {
            // The task keeps its own grain on this revision, so nothing can repair the call.
            Err(refusal) if target == self.task.target => return Err(refusal),
            Err(refusal) => {
                update(wait, |it| {
                    it.next = Some(Unsent::Arguments(String::from_utf8_lossy(&call.args).into()))
                });
                Err(refusal)
            }
            Ok((message, _)) if self.is_blocked(wait) => {
                update(wait, |it| it.next = Some(Unsent::Call(Arc::new(message))));
                Ok(())
            }
            Ok((message, true)) if target != self.task.target && !self.callees.contains(&target) => {
                self.reads.push((id, call, message));
                return Ok(());
            }
            Ok((message, _)) => self.send(wait, Arc::new(message)),
        };
        made.unwrap_or_else(|refusal| self.refuse(wait, refusal));
        self.note(wait);
        Ok(())
    }

    /// Begins a new request.
    pub(super) fn fetch(&mut self, id: WaitId, wait: &mut Wait, head: String, body: Vec<u8>) -> Result<(), TaskError> {
        wait.kind = WaitKind::Fetch;
        let (head, body) = (head.into_bytes().into(), body.into());
        let request = Arc::new(UnsentRequest { head, body });
        if let Err(refusal) = self.request(id, wait, Arc::clone(&request)) {
            let next = Unsent::Request(request);
            self.reserve(wait, next.cost()).map_err(|_| refusal.clone())?;
            update(wait, |it| it.next = Some(next));
            self.refuse(wait, refusal);
        }
        Ok(())
    }

    /// Makes the reads among the new `waits`.
    pub(super) async fn read(&mut self, waits: &mut [(WaitId, Wait)]) {
        let (reads, mut waits) = (std::mem::take(&mut self.reads), waits.iter_mut());
        for batch in reads.chunks(AT_ONCE) {
            let made = batch.iter().map(|(_, call, _)| call.clone()).collect();
            for ((id, _, message), reply) in batch.iter().zip(self.imports.clone().invoke(made).await) {
                let Some((_, wait)) = waits.find(|(other, _)| other == id) else {
                    return;
                };
                // A deadlock means that the callee's own step is reading this grain, which a message does not wait for.
                let is_worth_a_message =
                    |code| code == Code::Deadlock || wait.repeats.is_some() && !backoff::is_decided(code);
                match reply {
                    Err(error) if Code::from_word(&error.code).is_some_and(is_worth_a_message) => {
                        let sent = self.send(wait, Arc::new(message.clone()));
                        sent.unwrap_or_else(|refusal| self.refuse(wait, refusal));
                    }
                    reply => self.end(wait, reply.map(Box::from).map_err(call_error)),
                }
            }
        }
    }

    /// Makes room for keeping a call or request between its attempts.
    fn reserve(&mut self, wait: &Wait, bytes: usize) -> Result<(), TaskError> {
        if wait.repeats.is_some() && self.unsent_bytes + bytes > OUTBOX_BYTE_LIMIT {
            let detail = format!(
                "the pending calls of the grain's tasks would have more than {OUTBOX_BYTE_LIMIT} bytes: make them in batches"
            );
            return Err(TaskError::new(Code::OutboxFull.as_str(), detail));
        }
        self.unsent_bytes += bytes;
        Ok(())
    }

    /// The message for a call, and whether its method is a read.
    async fn resolve(&mut self, id: WaitId, wait: &mut Wait, args: &[u8]) -> Result<(Message, bool), TaskError> {
        let Scope { env, running, .. } = &self.imports.scope;
        let target = wait.callee.clone().expect("a call has a callee");
        // The task keeps its own grain on this revision, so a call to it must not wait for another.
        let receiver = match target == *env.name() {
            true => running.clone(),
            false => env.find(running, &target.kind).await?,
        };
        let (name, method) = receiver.method_for(Principal::Grain, &wait.name)?;
        let is_read = method.kind == MethodKind::Read;
        let message = Message {
            revision: receiver.revision,
            reply_to: Some(id),
            ..message(self.task, target, method, args)?
        };
        wait.name = name.clone();
        if method.task {
            wait.kind = WaitKind::Task;
        }
        update(wait, |it| {
            it.can_be_buried = !is_read && !receiver.contract.description.stateless
        });
        self.has_acted |= !is_read;
        Ok((message, is_read))
    }

    fn send(&mut self, wait: &mut Wait, call: Arc<Message>) -> Result<(), TaskError> {
        update(wait, |it| it.next = Some(Unsent::Call(call.clone())));
        let groups = if wait.kind == WaitKind::Task {
            self.groups.clone()
        } else {
            Vec::new()
        };
        let message = match attempt_of(wait, groups) {
            None => call,
            attempt => Arc::new(Message {
                attempt,
                ..Arc::unwrap_or_clone(call)
            }),
        };
        self.imports.effects().send(message, 0, self.now_ms)?;
        let is_task = wait.kind == WaitKind::Task;
        update(wait, |it| {
            (it.is_sent, it.attempts) = (true, it.attempts + 1);
            it.due_ms = (is_task && it.failure.is_some()).then_some(self.now_ms + backoff::GRACE_MS);
        });
        Ok(())
    }

    fn request(&mut self, id: WaitId, wait: &mut Wait, request: Arc<UnsentRequest>) -> Result<(), TaskError> {
        let (UnsentRequest { head, body }, until_ms) = (&*request, wait.repeats.as_ref().and_then(|it| it.until_ms));
        let retry_for_ms = until_ms.map_or(0, |until_ms| until_ms.saturating_sub(wait.since_ms));
        self.has_acted = true;
        let origin = functions::check(&self.imports.scope, head, body, Some(retry_for_ms));
        wait.name = origin.map_err(|refusal| TaskError::new(refusal.code, refusal.message))?;
        let callback = Message {
            target: self.task.target.clone(),
            method: REPLY.into(),
            args: Box::default(),
            on_behalf_of: None,
            reply_to: Some(id),
            // With a `retryFor` of zero, the only attempt may wait for its turn like any other request.
            attempt: attempt_of(wait, Vec::new()).map(|attempt| {
                Arc::new(Attempt {
                    deadline_ms: attempt.deadline_ms.filter(|_| retry_for_ms > 0),
                    ..Arc::unwrap_or_clone(attempt)
                })
            }),
            ..*self.task
        };
        wait.number = self.imports.effects().fetch(Fetch {
            origin: wait.name.clone(),
            head: head.clone(),
            body: body.clone(),
            callback,
            result_param: Arc::default(),
        })?;
        update(wait, |it| {
            (it.next, it.is_sent, it.attempts) = (None, true, it.attempts + 1)
        });
        Ok(())
    }

    /// Counts an attempt that the step could not send.
    fn refuse(&self, wait: &mut Wait, refusal: TaskError) {
        update(wait, |it| it.attempts += 1);
        match backoff::postponed(wait, &refusal, 0, self.now_ms).filter(|_| backoff::is_repairable(&refusal)) {
            Some(repeats) => wait.repeats = Some(Arc::new(repeats)),
            None => self.end(wait, Err(refusal)),
        }
    }

    fn end(&self, wait: &mut Wait, result: TaskResult) {
        (wait.repeats, wait.end) = (None, Some((self.now_ms, Arc::new(result))));
    }
}

/// A call in the task's trace.
pub(super) fn message(task: &Message, target: GrainName, method: &Method, args: &[u8]) -> Result<Message, CallFailure> {
    let args = by_name(args, method).map_err(|why| CallFailure::before(Code::BadArguments, why))?;
    Ok(Message {
        target,
        method: method.name.as_str().into(),
        args: args.into(),
        on_behalf_of: None,
        reply_to: None,
        attempt: None,
        ..*task
    })
}

fn repeats_of(wait: &Wait) -> &Repeats {
    wait.repeats.as_ref().expect("only a wait that is repeated is ever due")
}

/// Does nothing for a task with earlier rules.
fn update(wait: &mut Wait, change: impl FnOnce(&mut Repeats)) {
    if let Some(repeats) = &mut wait.repeats {
        change(Arc::make_mut(repeats));
    }
}

/// What the receiver has to know of a wait's next attempt, if anything.
fn attempt_of(wait: &Wait, groups: Vec<u64>) -> Option<Arc<Attempt>> {
    let repeats = wait.repeats.as_deref();
    (repeats.is_some() || !groups.is_empty()).then(|| {
        Arc::new(Attempt {
            number: repeats.map_or(0, |it| it.attempts + 1),
            deadline_ms: repeats.and_then(backoff::deadline_ms),
            salt: repeats.map_or(0, |it| it.salt),
            groups,
        })
    })
}

/// The result of a wait whose next attempt would come too late, as after an outage of its own grain.
fn expired(kind: WaitKind, last: Option<TaskError>) -> TaskResult {
    let late = "its `retryFor` has passed before another attempt could be made";
    match (kind, last) {
        (WaitKind::Fetch, last) => {
            let message = last.map_or_else(|| late.to_owned(), |last| format!("{late}: {}", last.message));
            let result = serde_json::json!({"Err": {"code": "timeout", "message": message}});
            Ok(result.to_string().into_bytes().into())
        }
        (_, last) => Err(last.unwrap_or_else(|| TaskError::new(Code::Deadline.as_str(), late))),
    }
}

fn call_error(error: GuestCallError) -> TaskError {
    TaskError {
        error: error.error.map(Box::from),
        ..TaskError::new(&error.code, error.message)
    }
}

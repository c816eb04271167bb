//! The values in the sections of a grain's [`Effects`](super::Effects).

use std::sync::Arc;

use super::encoding::{Encoding, fields};
use super::task_ids::{CANCEL, REPLY, TaskId, WaitId};
use super::timing::Repeat;
use crate::codec::{DecodeError, Reader};
use crate::id::{GrainName, RequestId, Revision, SpanId};
use crate::identity::Identity;

/// Bytes of one message's arguments.
pub const ARGUMENT_LIMIT: usize = 1 << 20;

/// What an entry counts for in byte limits, besides its names and arguments.
const ENTRY_COST: usize = 64;

/// A call that no turn waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The receiver.
    pub target: GrainName,
    /// The receiver's method.
    pub method: Arc<str>,
    /// A JSON object of arguments by name, because messages outlive revisions.
    pub args: Box<[u8]>,
    /// The revision of the target's type that the message was checked against.
    pub revision: Revision,
    /// The request that caused the message.
    pub request: RequestId,
    /// The sending turn's span, if the request is traced.
    pub span: Option<SpanId>,
    /// The caller of a message that a grain delivers to itself for somebody else: a client's, or a retried dead letter.
    pub on_behalf_of: Option<Arc<Identity>>,
    /// The sender's wait for this message's result, or the receiver's that it ends.
    pub reply_to: Option<WaitId>,
    /// The nonce of the activation that has numbered it, or zero.
    pub nonce: u64,
    /// Set on some of a task's calls and requests, and on the reply to an attempt that has not run.
    pub attempt: Option<Arc<Attempt>>,
}

/// What a task's call or request tells its receiver.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attempt {
    /// Counts from 1 if the task repeats what an operator can repair, and is 0 otherwise.
    pub number: u32,
    /// After this Unix time, the attempt must not begin.
    pub deadline_ms: Option<u64>,
    /// Random, and the same in all attempts. Their ID or idempotency key derives from this.
    pub salt: u64,
    /// The hashes of the groups in which the task, or one that awaits it, has a place.
    pub groups: Vec<u64>,
}
fields!(Attempt: number, deadline_ms, salt, groups);

/// Follows the fields that all messages have, where the older format has 0 or 1.
const HAS_WAIT: u8 = 2;
/// Likewise, and comes before that.
const HAS_NONCE: u8 = 3;
/// Likewise, and comes first.
const HAS_ATTEMPT: u8 = 4;

impl Encoding for Message {
    fn put(&self, out: &mut Vec<u8>) {
        self.target.put(out);
        self.method.put(out);
        self.args.put(out);
        (self.revision, (self.request, self.span)).put(out);
        if let Some(attempt) = &self.attempt {
            out.push(HAS_ATTEMPT);
            attempt.put(out);
        }
        if self.nonce != 0 {
            out.push(HAS_NONCE);
            out.extend_from_slice(&self.nonce.to_le_bytes());
        }
        if let Some(wait) = self.reply_to {
            out.push(HAS_WAIT);
            wait.put(out);
        }
        self.on_behalf_of.put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Message, DecodeError> {
        let ((target, method), args) = Encoding::take(reader)?;
        let (revision, (request, span)) = Encoding::take(reader)?;
        let has_attempt = reader.rest().first() == Some(&HAS_ATTEMPT);
        let attempt = has_attempt.then(|| reader.byte().and_then(|_| Encoding::take(reader)));
        let attempt = attempt.transpose()?;
        let has_nonce = reader.rest().first() == Some(&HAS_NONCE);
        let nonce = has_nonce.then(|| reader.byte().and_then(|_| reader.array()));
        let nonce = nonce.transpose()?.map_or(0, u64::from_le_bytes);
        let has_wait = reader.rest().first() == Some(&HAS_WAIT);
        let reply_to = has_wait.then(|| reader.byte().and_then(|_| WaitId::take(reader)));
        Ok(Message {
            target,
            method,
            args,
            revision,
            request,
            span,
            reply_to: reply_to.transpose()?,
            nonce,
            attempt,
            on_behalf_of: Encoding::take(reader)?,
        })
    }
}

impl Message {
    /// The wait that this message ends, if it is a reply.
    pub fn replies_to(&self) -> Option<WaitId> {
        self.reply_to.filter(|_| *self.method == *REPLY)
    }

    /// Whether the receiver's host handles it, instead of a method.
    pub fn is_internal(&self) -> bool {
        self.reply_to.is_some() && [REPLY, CANCEL].contains(&&*self.method)
    }

    /// Whether it is a task's call.
    pub fn is_awaited(&self) -> bool {
        self.reply_to.is_some() && !self.is_internal()
    }

    /// The number of its attempt, if its task repeats it after a failure that an operator can repair.
    pub fn repeatable_attempt(&self) -> Option<u32> {
        Some(self.attempt.as_ref()?.number).filter(|number| *number > 0)
    }

    /// Whether it is too late for this attempt to begin.
    pub fn has_expired(&self, wall_ms: u64) -> bool {
        let deadline_ms = self.attempt.as_ref().and_then(|attempt| attempt.deadline_ms);
        deadline_ms.is_some_and(|deadline_ms| deadline_ms < wall_ms)
    }

    /// Bytes that the message counts for in limits.
    pub fn cost(&self) -> usize {
        let target = self.target.kind.as_str().len() + self.target.key.as_str().len();
        ENTRY_COST + target + self.method.len() + self.args.len()
    }
}

/// One lifetime of a sending grain. Message numbers restart when a grain is deleted and created again.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sender {
    /// The grain.
    pub grain: GrainName,
    /// See [`Header::generation`](super::Header::generation).
    pub generation: u64,
}
fields!(Sender: grain, generation);

/// How far a receiver has processed one sender's messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    /// Every message up to this number has run or is a dead letter.
    pub number: u64,
    /// How often the next message has trapped.
    pub traps: u32,
    /// When the mark last changed. It only selects the marks that are worth checking.
    pub at_ms: u64,
}
fields!(Mark: number, traps, at_ms);

/// A call of a grain's own method at a later time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    /// Distinguishes the schedule from earlier ones of the same name. Assigned at commit.
    pub number: u64,
    /// The next run, in Unix milliseconds.
    pub next_ms: u64,
    /// The runs after that.
    pub repeat: Repeat,
    /// The call to make.
    pub message: Arc<Message>,
    /// How often the next run has trapped.
    pub traps: u32,
    /// After a trap, the time of the next attempt.
    pub retry_ms: Option<u64>,
}
fields!(Schedule: number, next_ms, repeat, message, traps, retry_ms);

impl Schedule {
    /// When the next attempt is due.
    pub fn due_ms(&self) -> u64 {
        self.retry_ms.unwrap_or(self.next_ms)
    }
}

/// A message or a scheduled run that its receiver has given up on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    /// The call that failed.
    pub message: Arc<Message>,
    /// The sender of a message.
    pub sender: Option<GrainName>,
    /// The name of a schedule.
    pub schedule: Option<Arc<str>>,
    /// The code of the last failure.
    pub code: Arc<str>,
    /// Its description.
    pub detail: Arc<str>,
    /// When the receiver gave up, in Unix milliseconds.
    pub at_ms: u64,
}
fields!(DeadLetter: message, sender, schedule, code, detail, at_ms);

impl DeadLetter {
    /// Who has caused the delivery. For a client's message and an operator's retry, `sender` is the receiver itself.
    pub fn caller(&self) -> Identity {
        match (&self.message.on_behalf_of, &self.sender, &self.schedule) {
            (Some(caller), ..) => Identity::clone(caller),
            (None, Some(sender), _) => Identity::Grain(sender.clone()),
            (None, None, Some(name)) => Identity::Schedule(name.clone()),
            (None, None, None) => Identity::Callback,
        }
    }

    /// The message for another attempt, which has the same caller as the first.
    pub fn retry(&self) -> Message {
        Message {
            on_behalf_of: Some(Arc::new(self.caller())),
            reply_to: None,
            attempt: None,
            ..Message::clone(&self.message)
        }
    }

    /// The task that it stands for, if it is no message: one that is paused, stalled or has failed.
    pub fn task(&self) -> Option<TaskId> {
        Some(self.message.reply_to.filter(|wait| wait.number == 0)?.task)
    }
}

/// The values of a grain that belong to no entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// The last number given to a message, schedule or dead letter.
    pub last_number: u64,
    /// When to check which marks and retries can be dropped.
    pub sweep_ms: Option<u64>,
}
fields!(Counters: last_number, sweep_ms);

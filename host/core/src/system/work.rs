//! The requests that hosts make to a grain about its effects, and their replies.

use std::sync::Arc;

use super::encoding::{Encoding, fields};
use super::entries::{DeadLetter, Message, Schedule, Sender};
use super::events::Cursor;
use super::fetches::{Claim, ClaimFetch, CompleteFetch, PendingFetch};
use super::presence::Declaration;
use crate::codec::{DecodeError, Reader};
use crate::id::{GrainName, Revision};

/// A request about a grain's effects. A successful reply is the [`Encoding`] of the type that the variant names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SystemWork {
    /// Run messages, in order. Replies with a [`Receipt`].
    Deliver(Batch),
    /// Do whatever is due. Replies with [`Awake`].
    Wake,
    /// Asks a sender about a mark. Replies `true` if the mark is still needed.
    Probe {
        /// The grain that has the mark.
        target: GrainName,
        /// The sender's generation that the mark is for.
        generation: u64,
        /// The mark's number.
        number: u64,
    },
    /// Drop these marks, unless their numbers have changed. The reply is empty.
    Forget(Vec<(Sender, u64)>),
    /// Store a client's message for this grain in the grain's own outbox. The reply is empty.
    Post {
        /// The message.
        message: Arc<Message>,
        /// How long to wait before delivering it.
        delay_ms: u64,
    },
    /// Replies with a [`Listing`].
    List {
        /// Dead letters are listed from the first id above this one.
        after: u64,
    },
    /// Remove dead letters. Replies with their count, a `u64`.
    Resolve {
        /// `None` selects all of them.
        id: Option<u64>,
        /// Whether to deliver them again.
        retries: bool,
    },
    /// Take charge of sending an HTTP request. Replies with [`Claimed`](super::Claimed).
    ClaimFetch(ClaimFetch),
    /// Run an HTTP request's callback. Replies with a `bool`.
    CompleteFetch(CompleteFetch),
    /// Replies with the [`Run`](super::Run) of a topic's events after a cursor, or with an empty one at its head.
    ReadTopic(Arc<str>, Option<Cursor>),
    /// Record which users are connected to a host. Replies with a `bool`.
    Declare(Declaration),
}

/// Consecutive messages from one sender to one target, starting at the oldest unacknowledged one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The sender.
    pub sender: Sender,
    /// The sender's Lamport clock.
    pub clock: u64,
    /// From the receiver's last [`Receipt::Ticket`].
    pub ticket: Option<u64>,
    /// The messages with their numbers, ascending.
    pub messages: Vec<(u64, Arc<Message>)>,
}
fields!(Batch: sender, clock, ticket, messages);

/// A receiver's reply to a [`Batch`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Receipt {
    /// Every message up to this number is durably processed. If that is none of the batch, its first one failed.
    Through(u64),
    /// The receiver has no mark for the sender, and ran nothing.
    Ticket(u64),
}

/// A grain's reply to [`SystemWork::Wake`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Awake {
    /// When to wake the grain again. A duration, because the clocks of hosts differ.
    pub wait_ms: Option<u64>,
    /// Marks to probe.
    pub marks: Vec<(Sender, u64)>,
    /// HTTP requests, which the waking host has to send or watch. `wait_ms` does not account for them.
    pub fetches: Vec<PendingFetch>,
    /// The claims of hosts with present users, which the waking host has to watch.
    pub leases: Vec<Claim>,
}
fields!(Awake: wait_ms, marks, fetches, leases);

impl Awake {
    /// Asks for another wake-up and nothing else.
    pub fn after(wait_ms: u64) -> Awake {
        Awake {
            wait_ms: Some(wait_ms),
            ..Awake::default()
        }
    }
}

/// A bounded view of a grain's effects, for operators. Arguments that did not fit are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// All schedules, by name.
    pub schedules: Vec<(Arc<str>, Schedule)>,
    /// The number of pending messages.
    pub message_count: u64,
    /// The first of them, with the due time of delayed ones.
    pub messages: Vec<(Option<u64>, Arc<Message>)>,
    /// The number of dead letters.
    pub dead_letter_count: u64,
    /// One page of them, by id.
    pub dead_letters: Vec<(u64, DeadLetter)>,
}
fields!(Listing: schedules, message_count, messages, dead_letter_count, dead_letters);

impl SystemWork {
    /// Bytes that the request counts for in a mailbox.
    pub fn cost(&self) -> usize {
        match self {
            SystemWork::Deliver(batch) => batch.messages.iter().map(|(_, message)| message.cost()).sum(),
            SystemWork::Post { message, .. } => message.cost(),
            SystemWork::CompleteFetch(complete) => complete.cost(),
            SystemWork::Forget(marks) => size_of_val(&marks[..]),
            SystemWork::Declare(declared) => size_of_val(&declared.users[..]),
            _ => 0,
        }
    }

    /// Whether a second copy of the request has the same effect and the same reply.
    pub fn is_idempotent(&self) -> bool {
        !matches!(self, SystemWork::Post { .. } | SystemWork::Resolve { .. })
    }

    /// Whether the request may run guest code.
    pub fn runs_turns(&self) -> bool {
        matches!(
            self,
            SystemWork::Deliver(_) | SystemWork::Wake | SystemWork::CompleteFetch(_)
        )
    }

    /// The number of a batch's last message.
    pub(crate) fn last_number(&self) -> Option<u64> {
        match self {
            SystemWork::Deliver(batch) => batch.messages.last().map(|(number, _)| *number),
            _ => None,
        }
    }

    /// The newest revision that the request's messages were written for.
    pub fn revision(&self) -> Option<Revision> {
        match self {
            SystemWork::Deliver(batch) => batch.messages.iter().map(|(_, message)| message.revision).max(),
            SystemWork::Declare(declared) => {
                let hook = declared.on_join.as_ref().or(declared.on_leave.as_ref());
                hook.map(|hook| hook.revision)
            }
            _ => None,
        }
    }
}

impl Encoding for SystemWork {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            SystemWork::Deliver(batch) => tagged(out, 0, batch),
            SystemWork::Wake => out.push(1),
            SystemWork::Probe {
                target,
                generation,
                number,
            } => tagged(out, 2, &(target.clone(), (*generation, *number))),
            SystemWork::Forget(marks) => tagged(out, 3, marks),
            SystemWork::Post { message, delay_ms } => tagged(out, 4, &(message.clone(), *delay_ms)),
            SystemWork::List { after } => tagged(out, 5, after),
            SystemWork::Resolve { id, retries } => tagged(out, 6, &(*id, *retries)),
            SystemWork::ClaimFetch(claim) => tagged(out, 7, claim),
            SystemWork::CompleteFetch(complete) => tagged(out, 8, complete),
            SystemWork::ReadTopic(topic, cursor) => tagged(out, 9, &(topic.clone(), *cursor)),
            SystemWork::Declare(declared) => tagged(out, 10, declared),
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<SystemWork, DecodeError> {
        match reader.byte()? {
            0 => Encoding::take(reader).map(SystemWork::Deliver),
            1 => Ok(SystemWork::Wake),
            2 => Encoding::take(reader).map(|(target, (generation, number))| SystemWork::Probe {
                target,
                generation,
                number,
            }),
            3 => Encoding::take(reader).map(SystemWork::Forget),
            4 => Encoding::take(reader).map(|(message, delay_ms)| SystemWork::Post { message, delay_ms }),
            5 => Encoding::take(reader).map(|after| SystemWork::List { after }),
            6 => Encoding::take(reader).map(|(id, retries)| SystemWork::Resolve { id, retries }),
            7 => Encoding::take(reader).map(SystemWork::ClaimFetch),
            8 => Encoding::take(reader).map(SystemWork::CompleteFetch),
            9 => Encoding::take(reader).map(|(topic, cursor)| SystemWork::ReadTopic(topic, cursor)),
            10 => Encoding::take(reader).map(SystemWork::Declare),
            _ => Err(reader.error("a system request from 0 to 10")),
        }
    }
}

impl Encoding for Receipt {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Receipt::Through(number) => tagged(out, 0, number),
            Receipt::Ticket(ticket) => tagged(out, 1, ticket),
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<Receipt, DecodeError> {
        match reader.byte()? {
            0 => Encoding::take(reader).map(Receipt::Through),
            1 => Encoding::take(reader).map(Receipt::Ticket),
            _ => Err(reader.error("a receipt from 0 to 1")),
        }
    }
}

fn tagged(out: &mut Vec<u8>, tag: u8, value: &impl Encoding) {
    out.push(tag);
    value.put(out);
}

//! The requests that hosts make to a grain about its effects, and their replies.

use std::sync::Arc;

use super::blobs::BlobRequest;
use super::encoding::{Encoding, fields, tagged};
use super::entries::{ARGUMENT_LIMIT, DeadLetter, Message, Schedule, Sender};
use super::events::Cursor;
use super::fetches::{Claim, ClaimFetch, CompleteFetch, Part, PendingFetch};
use super::presence::Declaration;
use super::retries::{Attempted, Retry};
use super::row::Contest;
use super::tasks::{Pull, Resume, TaskId, TaskRequest, TaskRerun, WaitId};
use super::transactions::TransactionRequest;
use crate::codec::{DecodeError, Reader};
use crate::id::{CallId, GrainName, Revision};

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
    /// Take charge of sending an HTTP request. Replies with [`Claimed`](super::Claimed).
    ClaimFetch(ClaimFetch),
    /// Run an HTTP request's callback. Replies with a `bool`.
    CompleteFetch(CompleteFetch),
    /// Replies with the [`Run`](super::Run) of a topic's events after a cursor, or with an empty one at its head.
    ReadTopic(Arc<str>, Option<Cursor>),
    /// Record which users are connected to a host. Replies with a [`DeclarationReply`](super::DeclarationReply).
    Declare(Declaration),
    /// Remove dead letters. Replies with [`Resolved`].
    Resolve(Resolution),
    /// Like `List` with this `after`. Replies with a [`Listing`] and [`Details`].
    Inspect(u64),
    /// Pause the grain's deliveries, or resume them. Replies whether they were paused, a `bool`.
    Pause(bool),
    /// Drop the grain's pending messages for this method, or all of them. Replies with their count, a `u64`.
    DropMessages(Option<Arc<str>>),
    /// List or change tasks.
    Tasks(TaskRequest),
    /// Hand a task the next part of a response. Replies with a [`PartReceipt`](super::PartReceipt).
    Part(Part),
    /// Replies with the grain's [`WaitGraph`](super::WaitGraph).
    WaitGraph,
    /// Fail a call that waits for the grain's upgrade in a cycle, with this explanation. The reply is empty.
    BreakCycle(Held, Arc<str>),
    /// End the wait of a single-use URL.
    Resume(Resume),
    /// Ask for a handler's response, or its next part.
    Pull(Pull),
    /// Replies with a `Vec` of the [`SocketId`](super::SocketId)s that are held under a claim.
    ListSockets(Claim),
    /// Replies with a [`RowReply`](super::RowReply).
    ReadRow(Option<Contest>),
    /// Makes a commit, so that none of an earlier activation can take effect any more. Replies with whether the grain has a row.
    Seal,
    /// A step of a transaction's commit.
    Transaction(TransactionRequest),
    /// Start a task again. Replies like `Tasks`.
    Rerun(TaskRerun),
    /// Fail this wait of another grain's task, which is in a cycle, with this explanation. The reply is empty.
    BreakWait((GrainName, WaitId), Arc<str>),
    /// Give up a claim whose request has not been sent. Replies whether it was still held, a `bool`.
    ReleaseFetch(ClaimFetch),
    /// Look at the list of blobs, or change it.
    Blobs(BlobRequest),
}

/// What waits for a grain's upgrade: a queued task, or the first message of a batch.
pub type Held = Result<TaskId, Batch>;

/// Which of a grain's dead letters to remove, and what becomes of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resolution {
    /// Only this one.
    pub id: Option<u64>,
    /// Only those for this method.
    pub method: Option<Arc<str>>,
    /// Only those that failed with this code.
    pub code: Option<Arc<str>>,
    /// Whether to deliver them again.
    pub retries: bool,
    /// Also retry those that are partly applied, and let them depart from their recorded calls.
    pub is_forced: bool,
    /// Call again the callees that returned an error, instead of replaying that.
    pub repeats_failed: bool,
}
fields!(Resolution: id, method, code, retries, is_forced, repeats_failed);

/// The reply to a [`Resolution`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Resolved {
    /// Dead letters that were retried or dropped.
    pub count: u64,
    /// Those that stay, because they are partly applied and the retry was not forced.
    pub skipped: u64,
}
fields!(Resolved: count, skipped);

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

impl Batch {
    /// The ID of the turn that runs the message with this number. It is the same in every attempt.
    pub fn call_id(&self, number: u64) -> CallId {
        let at = self.messages.binary_search_by_key(&number, |(number, _)| *number);
        let message = at.ok().map(|at| &self.messages[at].1);
        // A task's further attempts are new messages.
        let repeatable = message.filter(|message| message.repeatable_attempt().is_some());
        match repeatable.and_then(|message| message.reply_to.zip(message.attempt.as_ref())) {
            Some((wait, attempt)) => call_id(&(self.sender.clone(), wait), attempt.salt),
            None => call_id(&(self.sender.clone(), number), message.map_or(0, |it| it.nonce)),
        }
    }

    /// The first message with its number and its wait, if it is a task's call.
    pub fn first_call(&self) -> Option<(u64, &Message, WaitId)> {
        let (number, message) = self.messages.first().filter(|(_, message)| message.is_awaited())?;
        Some((*number, message, message.reply_to?))
    }

    pub fn has_only_replies(&self) -> bool {
        self.messages.iter().all(|(_, message)| message.replies_to().is_some())
    }
}

/// The ID of the turn that an effect causes. An effect that an earlier release has stored has no nonce, and keeps its ID.
pub fn call_id(identity: &impl Encoding, nonce: u64) -> CallId {
    let mut id = [0; 16];
    let mut hasher = blake3::Hasher::new_derive_key("granary 2026 call of an effect");
    hasher.update(&identity.to_bytes());
    if nonce != 0 {
        hasher.update(&nonce.to_le_bytes());
    }
    hasher.finalize_xof().fill(&mut id);
    CallId(id)
}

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
    /// The claims of hosts with present users or with sockets, which the waking host has to watch.
    pub leases: Vec<Claim>,
    /// Whether the grain has puts, which the waking host has to write to the store.
    pub has_puts: bool,
}
fields!(Awake: wait_ms, marks, fetches, leases, has_puts);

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

/// What a [`Listing`] does not show. Records have no replies, and long ones are cut.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Details {
    /// Since when the grain's deliveries are paused.
    pub paused_ms: Option<u64>,
    /// The number of messages, schedules and callbacks that wait for another attempt.
    pub retry_count: u64,
    /// The first of them.
    pub retries: Vec<Retry>,
    /// The attempts of the listed dead letters that have a record, by id.
    pub dead_calls: Vec<(u64, Attempted)>,
    /// The number of pending HTTP requests.
    pub fetch_count: u64,
    /// The first of them.
    pub fetches: Vec<FetchView>,
    /// The topics that have had durable events.
    pub topics: Vec<TopicView>,
}
fields!(Details: paused_ms, retry_count, retries, dead_calls, fetch_count, fetches, topics);

/// A pending HTTP request, without its path, headers and body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchView {
    /// The id that the guest knows.
    pub number: u64,
    /// Where it goes.
    pub origin: Arc<str>,
    /// The method that gets the result.
    pub callback: Arc<str>,
    /// Whether a host has begun to send it.
    pub is_claimed: bool,
}
fields!(FetchView: number, origin, callback, is_claimed);

/// A topic's history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicView {
    /// The topic.
    pub name: Arc<str>,
    /// The position after its last event.
    pub head: Cursor,
    /// How many events it keeps.
    pub kept: u64,
}
fields!(TopicView: name, head, kept);

impl SystemWork {
    /// Bytes that the request counts for in a mailbox.
    pub fn cost(&self) -> usize {
        match self {
            SystemWork::Deliver(batch) | SystemWork::BreakCycle(Err(batch), _) => {
                // A reply may be larger than a mailbox, and would then only fit into an empty one.
                let cost = |(_, message): &(u64, Arc<Message>)| message.cost().min(2 * ARGUMENT_LIMIT);
                batch.messages.iter().map(cost).sum()
            }
            SystemWork::Post { message, .. } => message.cost(),
            SystemWork::CompleteFetch(complete) => complete.cost(),
            SystemWork::Part(part) => part.value.len(),
            SystemWork::Resume(resume) => resume.value.len(),
            SystemWork::Rerun(rerun) => rerun.args.as_ref().map_or(0, |args| args.len()),
            SystemWork::Forget(marks) => size_of_val(&marks[..]),
            SystemWork::Declare(declared) => {
                (declared.users.len() + declared.connection_ids().count()) * size_of::<Arc<str>>()
            }
            _ => 0,
        }
    }

    /// Whether a second copy of the request has the same effect and the same reply.
    pub fn is_idempotent(&self) -> bool {
        use SystemWork::{DropMessages, Post, Resolve};
        match self {
            SystemWork::Tasks(request) => request.control.is_none(),
            SystemWork::Resume(_) | SystemWork::Rerun(_) | SystemWork::Blobs(BlobRequest::Delete(..)) => false,
            work => !matches!(work, Post { .. } | Resolve(_) | DropMessages(_)),
        }
    }

    /// Whether the request may run guest code.
    pub fn runs_turns(&self) -> bool {
        match self {
            SystemWork::Deliver(batch) => !batch.has_only_replies(),
            work => matches!(
                work,
                SystemWork::Wake | SystemWork::CompleteFetch(_) | SystemWork::Part(_)
            ),
        }
    }

    /// Whether the grain has to try its upgrade first. Only that shows whether tasks hold it back.
    pub fn needs_upgrade(&self) -> bool {
        match self {
            SystemWork::Tasks(request) => request.filter.is_behind,
            work => {
                work.runs_turns()
                    || matches!(
                        work,
                        SystemWork::WaitGraph | SystemWork::BreakCycle(..) | SystemWork::Rerun(_)
                    )
            }
        }
    }

    /// The number of a batch's last message.
    pub fn last_number(&self) -> Option<u64> {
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
                let of_connections = declared.connections.as_ref().map(|all| &all.on_disconnect);
                hook.or(of_connections).map(|hook| hook.revision)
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
            SystemWork::ClaimFetch(claim) => tagged(out, 7, claim),
            SystemWork::CompleteFetch(complete) => tagged(out, 8, complete),
            SystemWork::ReadTopic(topic, cursor) => tagged(out, 9, &(topic.clone(), *cursor)),
            SystemWork::Declare(declared) if let Some(connections) = &declared.connections => {
                tagged(out, 29, connections);
                declared.put(out);
            }
            SystemWork::Declare(declared) => tagged(out, 10, declared),
            SystemWork::Resolve(resolution) => tagged(out, 11, resolution),
            SystemWork::Inspect(after) => tagged(out, 12, after),
            SystemWork::Pause(is_paused) => tagged(out, 13, is_paused),
            SystemWork::DropMessages(method) => tagged(out, 14, method),
            SystemWork::Tasks(request) => tagged(out, 15, request),
            SystemWork::Part(part) => tagged(out, 16, part),
            SystemWork::WaitGraph => out.push(17),
            SystemWork::BreakCycle(held, detail) => tagged(out, 18, &(held.clone(), detail.clone())),
            SystemWork::Resume(resume) => tagged(out, 19, resume),
            SystemWork::Pull(pull) => tagged(out, 20, pull),
            SystemWork::ListSockets(claim) => tagged(out, 21, claim),
            SystemWork::ReadRow(contest) => tagged(out, 22, contest),
            SystemWork::Seal => out.push(23),
            SystemWork::Transaction(request) => tagged(out, 24, request),
            SystemWork::Rerun(rerun) => tagged(out, 25, rerun),
            SystemWork::BreakWait(caller, detail) => tagged(out, 26, &(caller.clone(), detail.clone())),
            SystemWork::ReleaseFetch(claim) => tagged(out, 27, claim),
            SystemWork::Blobs(request) => tagged(out, 28, request),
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
            7 => Encoding::take(reader).map(SystemWork::ClaimFetch),
            8 => Encoding::take(reader).map(SystemWork::CompleteFetch),
            9 => Encoding::take(reader).map(|(topic, cursor)| SystemWork::ReadTopic(topic, cursor)),
            10 => Encoding::take(reader).map(SystemWork::Declare),
            11 => Encoding::take(reader).map(SystemWork::Resolve),
            12 => Encoding::take(reader).map(SystemWork::Inspect),
            13 => Encoding::take(reader).map(SystemWork::Pause),
            14 => Encoding::take(reader).map(SystemWork::DropMessages),
            15 => Encoding::take(reader).map(SystemWork::Tasks),
            16 => Encoding::take(reader).map(SystemWork::Part),
            17 => Ok(SystemWork::WaitGraph),
            18 => Encoding::take(reader).map(|(held, detail)| SystemWork::BreakCycle(held, detail)),
            19 => Encoding::take(reader).map(SystemWork::Resume),
            20 => Encoding::take(reader).map(SystemWork::Pull),
            21 => Encoding::take(reader).map(SystemWork::ListSockets),
            22 => Encoding::take(reader).map(SystemWork::ReadRow),
            23 => Ok(SystemWork::Seal),
            24 => Encoding::take(reader).map(SystemWork::Transaction),
            25 => Encoding::take(reader).map(SystemWork::Rerun),
            26 => Encoding::take(reader).map(|(caller, detail)| SystemWork::BreakWait(caller, detail)),
            27 => Encoding::take(reader).map(SystemWork::ReleaseFetch),
            28 => Encoding::take(reader).map(SystemWork::Blobs),
            29 => Encoding::take(reader).map(|(connections, declared)| {
                SystemWork::Declare(Declaration {
                    connections: Some(connections),
                    ..declared
                })
            }),
            _ => Err(reader.error("a system request from 0 to 29")),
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

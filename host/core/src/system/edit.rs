//! One change to one entry of a grain's effects, and its encoding.
//!
//! ```text
//! section (1 byte), key (length-prefixed), 0 to remove the entry or 1 and the value (length-prefixed)
//! ```
//!
//! Every section is a map, so a host can apply, store and copy the edits of a section that it does not know. A new
//! kind of host-owned state therefore needs a new section tag, and no new commit format.

use std::sync::Arc;

use super::blobs::BlobEdit;
use super::encoding::Encoding;
use super::entries::{Counters, DeadLetter, Mark, Message, Schedule, Sender};
use super::events::Cursor;
use super::fetches::{Claim, Fetch, FetchProgress};
use super::retries::{Attempted, Retry, RetryKey};
use super::row::Row;
use super::sockets::{Socket, SocketId};
use super::tasks::TaskEdit;
use super::transactions::Intent;
use super::webhooks::Webhook;
use crate::codec::{DecodeError, Reader, put_bytes};
use crate::id::{CallId, GrainName};

/// A section's tag and an encoded key.
pub(super) type SectionKey = (u8, Box<[u8]>);

/// Sets an entry, or removes it if the value is `None`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Edit {
    /// Replaces the counters.
    Counters(Counters),
    /// A sendable message, by number.
    Outbox(u64, Option<Arc<Message>>),
    /// A message that is not sendable yet, by due time and then by the order of sending.
    Delayed((u64, u64), Option<Arc<Message>>),
    /// A mark, by sender.
    Mark(Sender, Option<Mark>),
    /// A schedule, by name.
    Schedule(Arc<str>, Option<Arc<Schedule>>),
    /// A dead letter, by id.
    DeadLetter(u64, Option<Arc<DeadLetter>>),
    /// A pending HTTP request, by number.
    Fetch(u64, Option<Arc<Fetch>>),
    /// The claim on a pending HTTP request, by its number.
    FetchProgress(u64, Option<FetchProgress>),
    /// A topic's head, by name.
    Topic(Arc<str>, Option<Cursor>),
    /// A durable event, by topic and offset.
    Event((Arc<str>, u64), Option<Arc<str>>),
    /// The version of a host's declaration of users, by its claim.
    Lease(Claim, Option<u64>),
    /// A user that is present under a claim. The value is always `true`.
    Present((Claim, Arc<str>), Option<bool>),
    /// A message, schedule or callback that waits for another attempt.
    Retry(RetryKey, Option<Arc<Retry>>),
    /// What the attempts of a dead letter have done, by its id.
    DeadCalls(u64, Option<Attempted>),
    /// Since when an operator has paused the grain's deliveries, in Unix milliseconds.
    Paused(Option<u64>),
    /// An entry of the table of tasks.
    Task(TaskEdit),
    /// A WebSocket.
    Socket(SocketId, Option<Arc<Socket>>),
    /// The number of its last message.
    SocketMark(SocketId, Option<u64>),
    /// A webhook, by the hash of its ID.
    Webhook(CallId, Option<Webhook>),
    /// The grain's row.
    Row(Option<Arc<Row>>),
    /// The low half of a topic's earlier epoch, by topic and last offset.
    Epoch((Arc<str>, u64), Option<u32>),
    /// The changes of a prepared transaction.
    Intent(Option<Arc<Intent>>),
    /// The participants of a transaction that this grain has committed as its root, until all have applied it.
    Decision(CallId, Option<Arc<Vec<GrainName>>>),
    /// An entry of the list of blobs.
    Blob(BlobEdit),
    /// An entry of a later release, by section and key.
    Unknown(SectionKey, Option<Box<[u8]>>),
}

/// Section tags, as stored.
mod section {
    pub(super) const COUNTERS: u8 = 0;
    pub(super) const OUTBOX: u8 = 1;
    pub(super) const DELAYED: u8 = 2;
    pub(super) const MARKS: u8 = 3;
    pub(super) const SCHEDULES: u8 = 4;
    pub(super) const DEAD_LETTERS: u8 = 5;
    pub(super) const FETCHES: u8 = 6;
    pub(super) const FETCH_PROGRESS: u8 = 7;
    pub(super) const TOPICS: u8 = 8;
    pub(super) const EVENTS: u8 = 9;
    pub(super) const LEASES: u8 = 10;
    pub(super) const PRESENT: u8 = 11;
    pub(super) const RETRIES: u8 = 12;
    pub(super) const DEAD_CALLS: u8 = 13;
    pub(super) const PAUSED: u8 = 14;
    pub(super) const TASKS: u8 = 15;
    pub(super) const TASK_PROGRESS: u8 = 16;
    pub(super) const WAITS: u8 = 17;
    pub(super) const SIGNALS: u8 = 18;
    pub(super) const TASK_EVENTS: u8 = 19;
    pub(super) const SOCKETS: u8 = 20;
    pub(super) const SOCKET_MARKS: u8 = 21;
    pub(super) const WEBHOOKS: u8 = 22;
    pub(super) const ROW: u8 = 23;
    pub(super) const EPOCHS: u8 = 24;
    pub(super) const INTENT: u8 = 25;
    pub(super) const DECISIONS: u8 = 26;
    pub(super) const EARLY_SIGNALS: u8 = 27;
    pub(super) const BLOBS: u8 = 28;
    pub(super) const UNWRITTEN: u8 = 29;
    pub(super) const TRANSFERS: u8 = 30;
}

impl Encoding for Edit {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Edit::Counters(counters) => put_entry(out, section::COUNTERS, &[], Some(&counters.to_bytes())),
            Edit::Outbox(key, value) => put_typed(out, section::OUTBOX, key, value.as_ref()),
            Edit::Delayed(key, value) => put_typed(out, section::DELAYED, key, value.as_ref()),
            Edit::Mark(key, value) => put_typed(out, section::MARKS, key, value.as_ref()),
            Edit::Schedule(key, value) => put_typed(out, section::SCHEDULES, key, value.as_ref()),
            Edit::DeadLetter(key, value) => put_typed(out, section::DEAD_LETTERS, key, value.as_ref()),
            Edit::Fetch(key, value) => put_typed(out, section::FETCHES, key, value.as_ref()),
            Edit::FetchProgress(key, value) => put_typed(out, section::FETCH_PROGRESS, key, value.as_ref()),
            Edit::Topic(key, value) => put_typed(out, section::TOPICS, key, value.as_ref()),
            Edit::Event(key, value) => put_typed(out, section::EVENTS, key, value.as_ref()),
            Edit::Lease(key, value) => put_typed(out, section::LEASES, key, value.as_ref()),
            Edit::Present(key, value) => put_typed(out, section::PRESENT, key, value.as_ref()),
            Edit::Retry(key, value) => put_typed(out, section::RETRIES, key, value.as_ref()),
            Edit::DeadCalls(key, value) => put_typed(out, section::DEAD_CALLS, key, value.as_ref()),
            Edit::Paused(value) => put_typed(out, section::PAUSED, &0_u32, value.as_ref()),
            Edit::Task(TaskEdit::Task(key, value)) => put_typed(out, section::TASKS, key, value.as_ref()),
            Edit::Task(TaskEdit::Progress(key, value)) => put_typed(out, section::TASK_PROGRESS, key, value.as_ref()),
            Edit::Task(TaskEdit::Wait(key, value)) => put_typed(out, section::WAITS, key, value.as_ref()),
            Edit::Task(TaskEdit::Signal(key, value)) => put_typed(out, section::SIGNALS, key, value.as_ref()),
            Edit::Task(TaskEdit::Event(key, value)) => put_typed(out, section::TASK_EVENTS, key, value.as_ref()),
            Edit::Task(TaskEdit::Early(key, value)) => put_typed(out, section::EARLY_SIGNALS, key, value.as_ref()),
            Edit::Socket(key, value) => put_typed(out, section::SOCKETS, key, value.as_ref()),
            Edit::SocketMark(key, value) => put_typed(out, section::SOCKET_MARKS, key, value.as_ref()),
            Edit::Webhook(key, value) => put_typed(out, section::WEBHOOKS, key, value.as_ref()),
            Edit::Row(value) => put_typed(out, section::ROW, &0_u32, value.as_ref()),
            Edit::Epoch(key, value) => put_typed(out, section::EPOCHS, key, value.as_ref()),
            Edit::Intent(value) => put_typed(out, section::INTENT, &0_u32, value.as_ref()),
            Edit::Decision(key, value) => put_typed(out, section::DECISIONS, key, value.as_ref()),
            Edit::Blob(BlobEdit::Blob(key, value)) => put_typed(out, section::BLOBS, key, value.as_ref()),
            Edit::Blob(BlobEdit::Unwritten(key, value)) => put_typed(out, section::UNWRITTEN, key, value.as_ref()),
            Edit::Blob(BlobEdit::Transfer(key, value)) => put_typed(out, section::TRANSFERS, key, value.as_ref()),
            Edit::Unknown((section, key), value) => put_entry(out, *section, key, value.as_deref()),
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<Edit, DecodeError> {
        let (section, key) = (reader.byte()?, reader.bytes()?);
        let value = bool::take(reader)?.then(|| reader.bytes()).transpose()?;
        match section {
            section::COUNTERS => Counters::from_bytes(value.unwrap_or_default()).map(Edit::Counters),
            section::OUTBOX => typed(key, value, Edit::Outbox),
            section::DELAYED => typed(key, value, Edit::Delayed),
            section::MARKS => typed(key, value, Edit::Mark),
            section::SCHEDULES => typed(key, value, Edit::Schedule),
            section::DEAD_LETTERS => typed(key, value, Edit::DeadLetter),
            section::FETCHES => typed(key, value, Edit::Fetch),
            section::FETCH_PROGRESS => typed(key, value, Edit::FetchProgress),
            section::TOPICS => typed(key, value, Edit::Topic),
            section::EVENTS => typed(key, value, Edit::Event),
            section::LEASES => typed(key, value, Edit::Lease),
            section::PRESENT => typed(key, value, Edit::Present),
            section::RETRIES => typed(key, value, Edit::Retry),
            section::DEAD_CALLS => typed(key, value, Edit::DeadCalls),
            section::PAUSED if key == [0] => typed(key, value, |_: u32, since_ms| Edit::Paused(since_ms)),
            section::TASKS => typed(key, value, TaskEdit::Task).map(Edit::Task),
            section::TASK_PROGRESS => typed(key, value, TaskEdit::Progress).map(Edit::Task),
            section::WAITS => typed(key, value, TaskEdit::Wait).map(Edit::Task),
            section::SIGNALS => typed(key, value, TaskEdit::Signal).map(Edit::Task),
            section::TASK_EVENTS => typed(key, value, TaskEdit::Event).map(Edit::Task),
            section::EARLY_SIGNALS => typed(key, value, TaskEdit::Early).map(Edit::Task),
            section::SOCKETS => typed(key, value, Edit::Socket),
            section::SOCKET_MARKS => typed(key, value, Edit::SocketMark),
            section::WEBHOOKS => typed(key, value, Edit::Webhook),
            section::ROW if key == [0] => typed(key, value, |_: u32, row| Edit::Row(row)),
            section::EPOCHS => typed(key, value, Edit::Epoch),
            section::INTENT if key == [0] => typed(key, value, |_: u32, intent| Edit::Intent(intent)),
            section::DECISIONS => typed(key, value, Edit::Decision),
            section::BLOBS => typed(key, value, BlobEdit::Blob).map(Edit::Blob),
            section::UNWRITTEN => typed(key, value, BlobEdit::Unwritten).map(Edit::Blob),
            section::TRANSFERS => typed(key, value, BlobEdit::Transfer).map(Edit::Blob),
            _ => Ok(Edit::Unknown((section, key.into()), value.map(Box::from))),
        }
    }
}

fn put_typed(out: &mut Vec<u8>, section: u8, key: &impl Encoding, value: Option<&impl Encoding>) {
    put_entry(out, section, &key.to_bytes(), value.map(Encoding::to_bytes).as_deref());
}

fn put_entry(out: &mut Vec<u8>, section: u8, key: &[u8], value: Option<&[u8]>) {
    out.push(section);
    put_bytes(out, key);
    value.is_some().put(out);
    value.iter().for_each(|value| put_bytes(out, value));
}

fn typed<K: Encoding, V: Encoding, E>(
    key: &[u8],
    value: Option<&[u8]>,
    edit: fn(K, Option<V>) -> E,
) -> Result<E, DecodeError> {
    Ok(edit(K::from_bytes(key)?, value.map(V::from_bytes).transpose()?))
}

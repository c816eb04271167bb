//! The replies that a grain keeps for calls which may come again.
//!
//! A call with a [`CallId`] leaves its reply in the callee's committed state. One commit has the reply and the call's
//! effect, so there is never one without the other. A repeat gets the stored reply and has no second effect.
//!
//! A reply is kept for [`AGE_LIMIT_MS`] at least: **no reply is dropped for another one before that**. A table that has
//! no room left says so ([`ReplyTable::room`]), and the call isn't begun. [`ENTRY_LIMIT`] and [`BYTE_LIMIT`] bound each
//! grain's table, [`CLIENT_LIMIT`] the part of one client. The last quarter of the bytes is reserved for clients
//! that have little in the table.
//!
//! A table is a pure function of the replies that were put in, in order: replay and replicas reach the same one.
//!
//! Ages are by the table's own clock ([`TableTime`]), which follows the host's monotonic clock while the grain is in
//! memory, and beyond ([`absent`]). On another host or after a start, the clock goes on from the newest reply. So no
//! wall clock that was set, or differs from another host's, ends an entry early. The newest reply then has its whole
//! window again. A type with another [`Window`] has a clock that runs faster or slower.
//!
//! Storage decodes and encodes whole tables, and must stay fast when they are large. So entries remain encoded until
//! one is needed (`entries`), and the index is built by the first lookup.

pub mod absent;
mod entries;
mod index;
mod window;

use std::sync::{Arc, OnceLock};

use self::entries::{Entries, Summary};
use self::index::Index;
pub use self::window::Window;
use crate::api::Code;
use crate::codec::{DecodeError, Reader, put_bytes, put_varint};
use crate::id::CallId;
use crate::time::Time;

/// How long a reply is kept, in [`TableTime`]: 10 minutes with the default [`Window`].
pub const AGE_LIMIT_MS: u64 = 10 * 60 * 1000;
/// How many replies one grain keeps: bounds the memory and the image of a grain with many clients.
pub const ENTRY_LIMIT: usize = 500_000;
/// Replies kept for one client: one that never stops must leave room for the others.
pub const CLIENT_LIMIT: usize = ENTRY_LIMIT / 2;
/// Bytes kept in one grain, [`StoredReply::cost`] each: a grain's image carries the table.
pub const BYTE_LIMIT: usize = 32 * 1024 * 1024;
/// A longer reply isn't stored, only the fact of the call: two thousand of them would fill the table.
pub const REPLY_LIMIT: usize = 16 * 1024;

/// Bytes of a table beyond which it takes only the replies of clients that have less than [`SMALL_CLIENT_BYTES`] in it.
/// A few busy clients would otherwise lock all others out.
const RESERVED_FROM: usize = BYTE_LIMIT / 4 * 3;
const SMALL_CLIENT_BYTES: usize = 64 * 1024;
/// Bytes that an entry counts for besides its reply.
const ENTRY_COST: usize = 64;

/// Milliseconds on a table's own clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TableTime(pub u64);

impl TableTime {
    /// The time at `now` on a clock that showed this at `then`.
    pub fn goes_on(self, then: Time, now: Time, window: Window) -> TableTime {
        TableTime(self.0.saturating_add(window.table_ms(now.nanos_since(then))))
    }
}

/// A table's clock on the host that has loaded it.
#[derive(Clone, Copy, Debug, Default)]
pub struct TableClock {
    shown: TableTime,
    loaded: Time,
    window: Window,
}

impl TableClock {
    /// The clock of a table that was loaded at `now`, when it showed `shown`, if that's known.
    pub fn start(table: &ReplyTable, shown: Option<TableTime>, now: Time) -> TableClock {
        TableClock {
            shown: shown.unwrap_or_default().max(table.newest()),
            loaded: now,
            window: Window::default(),
        }
    }

    /// The same clock, running at the rate of `window` from `now` on.
    pub fn with_window(self, window: Window, now: Time) -> TableClock {
        TableClock {
            shown: self.at(now),
            loaded: now,
            window,
        }
    }

    /// How long replies are kept.
    pub fn window(self) -> Window {
        self.window
    }

    /// The table's time at `now`.
    pub fn at(self, now: Time) -> TableTime {
        self.shown.goes_on(self.loaded, now, self.window)
    }
}

/// A method's outcome, with which a turn commits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The method's value as JSON.
    Value(Vec<u8>),
    /// The guest's own error: its value as JSON if it has one, a message, and the HTTP status that the guest chose.
    GuestError {
        /// The error's value as UTF-8 JSON.
        error: Option<Vec<u8>>,
        /// A text for a person.
        message: String,
        /// 400 to 599, if the guest chose one.
        status: Option<u16>,
    },
    /// The failure of a call that the method had made, which it passed on.
    PassedOn {
        /// The failure's code.
        code: Code,
        /// A text for a person.
        message: String,
        /// The error's value as UTF-8 JSON, if it has one.
        error: Option<Vec<u8>>,
        /// The HTTP status, if it isn't the code's.
        status: Option<u16>,
    },
    /// An atomic method's error, which has committed nothing but this reply.
    Undone {
        /// The error's value as UTF-8 JSON.
        error: Option<Vec<u8>>,
        /// A text for a person.
        message: String,
        /// 400 to 599, if the guest chose one.
        status: Option<u16>,
    },
}

impl Outcome {
    /// Bytes of the outcome's texts.
    fn len(&self) -> usize {
        match self {
            Outcome::Value(value) => value.len(),
            Outcome::GuestError { error, message, .. }
            | Outcome::PassedOn { error, message, .. }
            | Outcome::Undone { error, message, .. } => error.as_ref().map_or(0, Vec::len) + message.len(),
        }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Outcome::Value(value) => {
                out.push(1);
                put_bytes(out, value);
            }
            Outcome::GuestError { error, message, status } => {
                out.push(2 + u8::from(error.is_some()));
                put_failure(out, error.as_deref(), message, *status);
            }
            Outcome::Undone { error, message, status } => {
                out.push(6 + u8::from(error.is_some()));
                put_failure(out, error.as_deref(), message, *status);
            }
            Outcome::PassedOn {
                code,
                message,
                error,
                status,
            } => {
                out.push(4 + u8::from(error.is_some()));
                put_bytes(out, code.as_str().as_bytes());
                put_failure(out, error.as_deref(), message, *status);
            }
        }
    }

    /// Validates the stored form and returns its [`len`](Self::len). Does not allocate for a value.
    fn skip(reader: &mut Reader<'_>) -> Result<usize, DecodeError> {
        if reader.rest().first() == Some(&1) {
            reader.byte()?;
            return Ok(reader.bytes()?.len());
        }
        Ok(Outcome::decode(reader)?.as_ref().map_or(0, Outcome::len))
    }

    /// Reads the stored form; `None` for a reply that wasn't kept.
    fn decode(reader: &mut Reader<'_>) -> Result<Option<Outcome>, DecodeError> {
        let outcome = match reader.byte()? {
            0 => return Ok(None),
            1 => Outcome::Value(reader.bytes()?.to_vec()),
            form @ (2 | 3) => {
                let (error, message, status) = failure(reader, form == 3)?;
                Outcome::GuestError { error, message, status }
            }
            form @ (4 | 5) => {
                let code = Code::from_word(reader.text()?).ok_or_else(|| reader.error("an error code"))?;
                let (error, message, status) = failure(reader, form == 5)?;
                Outcome::PassedOn {
                    code,
                    message,
                    error,
                    status,
                }
            }
            form @ (6 | 7) => {
                let (error, message, status) = failure(reader, form == 7)?;
                Outcome::Undone { error, message, status }
            }
            _ => return Err(reader.error("a stored reply kind from 0 to 7")),
        };
        Ok(Some(outcome))
    }
}

fn put_failure(out: &mut Vec<u8>, error: Option<&[u8]>, message: &str, status: Option<u16>) {
    put_bytes(out, error.unwrap_or_default());
    put_bytes(out, message.as_bytes());
    put_varint(out, status.unwrap_or(0));
}

/// A failure's value, message and status.
type Failure = (Option<Vec<u8>>, String, Option<u16>);

fn failure(reader: &mut Reader<'_>, has_error: bool) -> Result<Failure, DecodeError> {
    let error = reader.bytes()?.to_vec();
    let message = reader.text()?.to_owned();
    let status: u16 = reader.varint()?;
    Ok((has_error.then_some(error), message, (status != 0).then_some(status)))
}

/// A reply that a repeated call gets instead of a second turn.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredReply {
    /// The call's id.
    pub call: CallId,
    /// Hash of method and arguments: the same id with other ones is a client's mistake.
    pub fingerprint: [u8; 16],
    /// Hash of the client that called, for [`CLIENT_LIMIT`].
    pub client: u64,
    /// When the call's turn ended.
    pub at: TableTime,
    /// The reply; `None` when it was longer than [`REPLY_LIMIT`].
    pub outcome: Option<Outcome>,
}

impl StoredReply {
    /// Bytes that the entry counts for in [`BYTE_LIMIT`].
    pub fn cost(&self) -> usize {
        ENTRY_COST + self.outcome.as_ref().map_or(0, Outcome::len)
    }

    /// Appends the stored form.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.call.0);
        out.extend_from_slice(&self.fingerprint);
        out.extend_from_slice(&self.client.to_le_bytes());
        put_varint(out, self.at.0);
        match &self.outcome {
            None => out.push(0),
            Some(outcome) => outcome.encode(out),
        }
    }

    /// Reads the stored form.
    pub fn decode(reader: &mut Reader<'_>) -> Result<StoredReply, DecodeError> {
        let call = CallId(reader.array()?);
        let fingerprint = reader.array()?;
        let client = u64::from_le_bytes(reader.array()?);
        let at = TableTime(reader.varint()?);
        let outcome = Outcome::decode(reader)?;
        Ok(StoredReply {
            call,
            fingerprint,
            client,
            at,
            outcome,
        })
    }
}

/// A grain's stored replies, oldest first.
#[derive(Debug, Default)]
pub struct ReplyTable {
    entries: Entries,
    index: OnceLock<Box<Index>>,
    bytes: usize,
    newest: TableTime,
}

impl Clone for ReplyTable {
    fn clone(&self) -> ReplyTable {
        ReplyTable {
            entries: self.entries.clone(),
            index: OnceLock::new(),
            ..*self
        }
    }
}

impl PartialEq for ReplyTable {
    fn eq(&self, other: &ReplyTable) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for ReplyTable {}

/// A reply that the table has no room for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoRoom {
    /// One more reply, of any client.
    Table,
    /// One more reply of this client.
    Client,
}

impl ReplyTable {
    /// No replies.
    pub fn new() -> ReplyTable {
        ReplyTable::default()
    }

    /// Whether the reply to one more call of this client would find room at `now`, however long it is.
    pub fn room(&self, client: u64, now: TableTime) -> Result<(), NoRoom> {
        if !self.is_needed(now) {
            return Ok(());
        }
        let (mut entries, mut bytes, mut of_client) = (self.len(), self.bytes, self.index().usage_of(client));
        // Expired replies leave when the new one is put in.
        let mut expired = self.entries.summaries().take_while(|entry| is_over(entry.at, now));
        loop {
            let no_room = if entries >= ENTRY_LIMIT || bytes + REPLY_LIMIT > BYTE_LIMIT {
                NoRoom::Table
            } else if of_client.entries >= CLIENT_LIMIT
                || (bytes >= RESERVED_FROM && of_client.bytes >= SMALL_CLIENT_BYTES)
            {
                NoRoom::Client
            } else {
                return Ok(());
            };
            let entry = expired.next().ok_or(no_room)?;
            entries -= 1;
            bytes -= entry.cost;
            if entry.client == client {
                of_client.remove(&entry);
            }
        }
    }

    /// Puts a reply in, and drops those that are too old by then.
    pub fn insert(&mut self, reply: Arc<StoredReply>) {
        let entry = Summary::of(&reply);
        if is_over(self.newest, entry.at) {
            *self = ReplyTable::new();
        }
        let number = self.entries.push(reply);
        if let Some(index) = self.index.get_mut() {
            index.add(&entry, number);
        }
        self.count_in(&entry);
        while let Some(oldest) = self.entries.first().filter(|oldest| is_over(oldest.at, entry.at)) {
            let number = self.entries.pop();
            self.bytes -= oldest.cost;
            if let Some(index) = self.index.get_mut() {
                index.remove(&oldest, number);
            }
        }
    }

    fn count_in(&mut self, entry: &Summary) {
        self.bytes += entry.cost;
        self.newest = self.newest.max(entry.at);
    }

    fn index(&self) -> &Index {
        self.index.get_or_init(|| Box::new(Index::of(&self.entries)))
    }

    /// The reply that `call` left, if it's still kept. A reply older than [`AGE_LIMIT_MS`] at `now` isn't.
    pub fn find(&self, call: CallId, now: TableTime) -> Option<&Arc<StoredReply>> {
        self.find_within(call, call, now)
    }

    /// Like [`find`](Self::find), given only the first 64 bits of the id, big-endian.
    pub(crate) fn find_by_prefix(&self, prefix: u64, now: TableTime) -> Option<&Arc<StoredReply>> {
        let id = |rest: u64| CallId((u128::from(prefix) << 64 | u128::from(rest)).to_be_bytes());
        self.find_within(id(0), id(u64::MAX), now)
    }

    fn find_within(&self, first: CallId, last: CallId, now: TableTime) -> Option<&Arc<StoredReply>> {
        if !self.is_needed(now) {
            return None;
        }
        let entry = self.entries.numbered(self.index().number_within(first, last)?);
        (!is_over(entry.at, now)).then_some(entry)
    }

    /// When the newest reply was put in.
    pub fn newest(&self) -> TableTime {
        self.newest
    }

    /// Whether a repeat could get any of the replies at `now`.
    pub fn is_needed(&self, now: TableTime) -> bool {
        !self.is_empty() && !is_over(self.newest, now)
    }

    /// The replies, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<StoredReply>> {
        self.last(self.len())
    }

    /// The `count` replies that were put in last, oldest first; fewer when others of them are too old by now.
    pub fn last(&self, count: usize) -> impl Iterator<Item = &Arc<StoredReply>> {
        (self.len().saturating_sub(count)..self.len()).map(|position| self.entries.at(position))
    }

    /// How many replies are kept.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether no reply is kept.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Bytes that the replies count for in [`BYTE_LIMIT`].
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Appends the stored form.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.entries.len() as u64);
        self.entries.encode(out);
    }

    /// Reads the stored form.
    pub fn decode(reader: &mut Reader<'_>) -> Result<ReplyTable, DecodeError> {
        let mut table = ReplyTable::new();
        let count = reader.varint()?;
        table.entries = Entries::decode(reader, count, |entry| table.count_in(entry))?;
        Ok(table)
    }
}

fn is_over(at: TableTime, now: TableTime) -> bool {
    now.0.saturating_sub(at.0) > AGE_LIMIT_MS
}

#[cfg(test)]
mod tests;

//! One change to one entry of a grain's effects, and its encoding.
//!
//! ```text
//! section (1 byte), key (length-prefixed), 0 to remove the entry or 1 and the value (length-prefixed)
//! ```
//!
//! Every section is a map, so a host can apply, store and copy the edits of a section that it does not know. A new
//! kind of host-owned state therefore needs a new section tag, and no new commit format.

use std::sync::Arc;

use super::encoding::Encoding;
use super::entries::{Counters, DeadLetter, Mark, Message, Schedule, Sender};
use super::fetches::{Fetch, FetchProgress};
use crate::codec::{DecodeError, Reader, put_bytes};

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

fn typed<K: Encoding, V: Encoding>(
    key: &[u8],
    value: Option<&[u8]>,
    edit: fn(K, Option<V>) -> Edit,
) -> Result<Edit, DecodeError> {
    Ok(edit(K::from_bytes(key)?, value.map(V::from_bytes).transpose()?))
}

//! A grain's topics: the bounded history of their durable events, and the cursors that name positions in it.
//!
//! A cursor is an epoch and an offset. The epoch's high half stands for the topic's history, and is new after a deletion.
//! Its low half is from the nonce of the activation that has published the event. So if
//! storage goes back in time, a cursor of a lost event is not taken for that of the new event at its offset.
//!
//! **Not here:** how subscribers get events (`granary_grain::events`).

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use super::encoding::{Encoding, fields};
use crate::api::{CallFailure, Code};
use crate::codec::{DecodeError, Reader};

/// Bytes of one event's JSON.
pub const EVENT_LIMIT: usize = 256 << 10;
/// Events that a topic keeps.
pub const HISTORY_LIMIT: usize = 1024;
/// Bytes of events that all topics of a grain keep together. Every image and full copy of the grain carries them.
pub const HISTORY_BYTE_LIMIT: usize = 1 << 20;
/// Topics with durable events per grain. Each keeps its position until the grain is deleted, also if
/// later revisions no longer declare it.
pub const TOPIC_LIMIT: usize = 1024;
/// What an event counts for in byte limits, besides its JSON.
const EVENT_COST: usize = 32;

/// The position after an event. Clients see it as opaque text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    /// Random. Zero before the first event.
    pub epoch: u64,
    /// How many events the topic has had in this history.
    pub offset: u64,
}
fields!(Cursor: epoch, offset);

/// Consecutive events of one topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Run {
    /// The position before the first of them.
    pub after: Cursor,
    /// Their JSON, each on one line.
    pub events: Vec<Arc<str>>,
    /// The cursors of the events at which the epoch changes.
    pub changes: Vec<Cursor>,
}

/// No position. It precedes the changes of a [`Run`] that has some.
const HAS_CHANGES: Cursor = Cursor { epoch: 0, offset: 1 };

impl Encoding for Run {
    fn put(&self, out: &mut Vec<u8>) {
        if !self.changes.is_empty() {
            HAS_CHANGES.put(out);
            self.changes.put(out);
        }
        self.after.put(out);
        self.events.put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Run, DecodeError> {
        let (changes, after) = match Cursor::take(reader)? {
            HAS_CHANGES => Encoding::take(reader)?,
            after => (Vec::new(), after),
        };
        let events = Encoding::take(reader)?;
        Ok(Run { after, events, changes })
    }
}

/// What one turn has for subscribers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Publication {
    /// Durable events, by topic.
    pub runs: Vec<(Arc<str>, Arc<Run>)>,
    /// Ephemeral events with their topics, in order.
    pub ephemeral: Vec<(Arc<str>, Arc<str>)>,
    /// Whether the commit then removed topics or a host's users, so that subscribers must check theirs.
    pub has_removed: bool,
}
fields!(Publication: runs, ephemeral, has_removed);

/// The durable events of a grain.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topics {
    pub rings: BTreeMap<Arc<str>, Ring>,
    pub bytes: usize,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ring {
    pub head: Option<Cursor>,
    /// The newest events, by offset.
    pub events: BTreeMap<u64, Arc<str>>,
    /// The low halves of the epochs before the head's, by their last offsets.
    pub epochs: BTreeMap<u64, u32>,
    pub bytes: usize,
}

impl Cursor {
    /// The position before the first event of any topic.
    pub const START: Cursor = Cursor { epoch: 0, offset: 0 };

    /// The position `count` events later.
    pub fn plus(self, count: u64) -> Cursor {
        let offset = self.offset.saturating_add(count);
        Cursor { offset, ..self }
    }

    /// Whether both are positions of one topic, with no deletion between them.
    pub fn has_history_of(self, other: Cursor) -> bool {
        self.epoch >> 32 == other.epoch >> 32
    }

    /// The same position in the epoch that has this low half.
    pub fn in_epoch(self, low: u32) -> Cursor {
        let epoch = (self.epoch >> 32 << 32 | u64::from(low)).max(1);
        Cursor { epoch, ..self }
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Cursor::START => f.write_str("start"),
            Cursor { epoch, offset } => write!(f, "{epoch:016x}-{offset}"),
        }
    }
}

impl FromStr for Cursor {
    type Err = CallFailure;

    fn from_str(text: &str) -> Result<Cursor, CallFailure> {
        let parse = |(epoch, offset): (&str, &str)| {
            let epoch = u64::from_str_radix(epoch, 16).ok().filter(|epoch| *epoch != 0)?;
            let offset = offset.parse().ok()?;
            Some(Cursor { epoch, offset })
        };
        let cursor = text.split_once('-').map_or(Some(Cursor::START), parse);
        // Comparing with the text rejects signs, leading zeros and a truncated epoch.
        cursor.filter(|cursor| cursor.to_string() == text).ok_or_else(|| {
            let text: String = text.chars().take(64).collect();
            let detail = format!("{text:?} is not a cursor: expected `start`, or a cursor exactly as it was received");
            CallFailure::before(Code::BadCursor, detail)
        })
    }
}

impl Run {
    /// The position after `count` of the events.
    pub fn cursor(&self, count: usize) -> Cursor {
        let cursor = self.after.plus(count as u64);
        let passed = self.changes.partition_point(|change| change.offset <= cursor.offset);
        let epoch = self.changes[..passed].last().unwrap_or(&cursor).epoch;
        Cursor { epoch, ..cursor }
    }

    /// The position after the last event.
    pub fn end(&self) -> Cursor {
        self.cursor(self.events.len())
    }

    /// Bytes that the events count for in limits.
    pub fn cost(&self) -> usize {
        self.events.iter().map(|event| event_cost(event)).sum()
    }
}

impl Publication {
    /// An empty run under this name, which no topic can have, says that the commit has replaced the grain's state. Hosts
    /// that do not know it ignore it, as any topic without subscribers.
    pub const REPLACED: &str = "";

    /// Bytes that the publication counts for in queues.
    pub fn cost(&self) -> usize {
        let durable = self.runs.iter().map(|(topic, run)| topic.len() + run.cost());
        let ephemeral = self.ephemeral.iter();
        let ephemeral = ephemeral.map(|(topic, event)| topic.len() + event_cost(event));
        durable.chain(ephemeral).sum()
    }
}

pub fn event_cost(event: &str) -> usize {
    EVENT_COST + event.len()
}

impl Topics {
    pub fn head(&self, topic: &str) -> Option<Cursor> {
        self.rings.get(topic)?.head
    }

    /// The events after `cursor`, or all that are kept if it is not in the history. Without a cursor, only the head.
    pub fn read(&self, topic: &str, cursor: Option<Cursor>) -> Run {
        let Some((ring, head)) = self.rings.get(topic).zip(self.head(topic)) else {
            return Run::default();
        };
        let at = |offset| {
            let cursor = Cursor { offset, ..head };
            ring.epochs
                .range(offset..)
                .next()
                .map_or(cursor, |(_, low)| cursor.in_epoch(*low))
        };
        let wanted = match cursor.unwrap_or(head) {
            cursor if cursor.offset <= head.offset && cursor == at(cursor.offset) => cursor.offset,
            _ => 0,
        };
        let newer = ring.events.range(wanted.saturating_add(1)..);
        let events: Vec<_> = newer.map(|(_, event)| event.clone()).collect();
        let offset = head.offset.saturating_sub(events.len() as u64);
        let changes = ring.epochs.range(offset..).map(|(last, _)| at(last + 1)).collect();
        let after = at(offset);
        Run { after, events, changes }
    }

    pub(super) fn set_head(&mut self, topic: Arc<str>, head: Option<Cursor>) {
        self.change(topic, |ring| ring.head = head);
    }

    pub(super) fn set_event(&mut self, (topic, offset): (Arc<str>, u64), event: Option<Arc<str>>) {
        self.change(topic, |ring| {
            ring.bytes += event.as_deref().map_or(0, event_cost);
            let old = match event {
                Some(event) => ring.events.insert(offset, event),
                None => ring.events.remove(&offset),
            };
            ring.bytes -= old.as_deref().map_or(0, event_cost);
        });
    }

    pub(super) fn set_epoch(&mut self, (topic, last): (Arc<str>, u64), low: Option<u32>) {
        self.change(topic, |ring| {
            ring.epochs.remove(&last);
            ring.epochs.extend(low.map(|low| (last, low)));
        });
    }

    fn change(&mut self, topic: Arc<str>, change: impl FnOnce(&mut Ring)) {
        let ring = self.rings.entry(topic.clone()).or_default();
        self.bytes -= ring.bytes;
        change(ring);
        self.bytes += ring.bytes;
        if ring.head.is_none() && ring.events.is_empty() && ring.epochs.is_empty() {
            self.rings.remove(&topic);
        }
    }
}

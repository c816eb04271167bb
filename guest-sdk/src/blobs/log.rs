//! A list whose older entries are in blobs.
//!
//! **Not here:** the blobs' format (`segments`), and the deletion of a dropped log's blobs (`dropped_logs`).

mod entry;
mod segments;
mod state;

use std::collections::VecDeque;
use std::fmt;
use std::marker::PhantomData;
use std::ops::{Range, RangeBounds};

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Context;
use crate::effects::EffectError;
use crate::host_functions::{self, refusal};

use self::segments::Segments;
use super::files::half_open;

/// From this size on, the tail's oldest entries are stored. The rest lets the newest page be read without the store.
const TAIL_BYTES: usize = 96 << 10;
/// The size of a segment, unless a single entry is larger.
const SEGMENT_BYTES: usize = 64 << 10;
/// What a push stores of a long tail, besides as much as it has added. More would use up the turn's allowance for puts.
const CATCH_UP_BYTES: usize = 512 << 10;
/// The JSON of one slice, which has to fit into the grain's memory.
const SLICE_BYTES: usize = 8 << 20;

/// A list that can grow to gigabytes while its grain stays small.
///
/// ```
/// use granary_sdk::blobs::Log;
/// use granary_sdk::effects::EffectError;
/// use granary_sdk::prelude::*;
///
/// #[derive(Default, Serialize, Deserialize)]
/// pub struct Diary {
///     notes: Log<String>,
/// }
///
/// #[grain]
/// impl Diary {
///     pub fn write(&mut self, ctx: &Context, note: String) -> Result<u64, EffectError> {
///         self.notes.push(ctx, note)
///     }
///
///     #[read]
///     pub fn page(&self, ctx: &Context, before: u64) -> Result<Vec<String>, EffectError> {
///         self.notes.slice(ctx, before.saturating_sub(50)..before)
///     }
/// }
///
/// let host = granary_sdk::testing::Host::new().with::<Diary>();
/// assert_eq!(host.grain::<Diary>("alice").write("Rain.".into()), Ok(0));
/// assert_eq!(host.grain::<Diary>("alice").page(1).unwrap(), ["Rain."]);
/// ```
///
/// The newest entries, up to 96 KiB, are in memory. The older ones are in **segments**, which are hidden [blobs](super)
/// of the grain and count for its quota. So a log cannot be sent to another grain. An operation that returns an
/// error leaves the entries as they were.
///
/// # Upgrades
///
/// An entry is stored as JSON when it is pushed, and upgrades do not convert it. `T` must therefore read everything that
/// earlier revisions have pushed. An upgrade checks that for the entries in memory.
///
/// A field can change from `Vec<T>` or `VecDeque<T>` to `Log<T>` without a migration, and a migration can use
/// `Log::from`. The following pushes then store the older entries. After the first change, a rollback to the `Vec` fails.
///
/// # Deleting
///
/// A writing method that drops a log, as by replacing it or removing it from a map, also deletes its segments. They stay
/// until the grain is deleted if an upgrade drops the log, or if your own code has serialized or deserialized it. Call
/// [`clear`](Self::clear) first in those cases.
pub struct Log<T> {
    /// The entries from `start` to `first`, if there are any.
    segments: Option<Segments>,
    start: u64,
    /// The index of the tail's first entry.
    first: u64,
    /// The JSON of the newest entries.
    tail: VecDeque<Box<str>>,
    /// With a line feed for each entry.
    tail_bytes: usize,
    /// Whether the log is unchanged since it was made from a list.
    is_list: bool,
    entry: PhantomData<fn() -> T>,
}

impl<T> Log<T> {
    /// Creates an empty log.
    pub const fn new() -> Self {
        Self {
            segments: None,
            start: 0,
            first: 0,
            tail: VecDeque::new(),
            tail_bytes: 0,
            is_list: true,
            entry: PhantomData,
        }
    }

    /// Returns the index that the next entry gets. It counts [dropped](Self::drop_before) entries too.
    pub fn len(&self) -> u64 {
        self.first + self.tail.len() as u64
    }

    /// Returns whether the log holds no entry.
    pub fn is_empty(&self) -> bool {
        self.start == self.len()
    }

    /// Returns the index of the oldest entry that has not been [dropped](Self::drop_before).
    pub const fn start(&self) -> u64 {
        self.start
    }

    /// Deletes the entries before this index. The others keep their indexes.
    ///
    /// This reads and rewrites the segment that has the index, so do not call it after every push.
    ///
    /// # Errors
    /// As for [`Blobs::get`](super::Blobs::get) and [`Blobs::put`](super::Blobs::put).
    pub fn drop_before(&mut self, ctx: &Context, index: u64) -> Result<(), EffectError> {
        ctx.note_effect(self.remove_before(ctx, index.min(self.len())))
    }

    /// Deletes all entries. The next one gets the index 0.
    ///
    /// # Errors
    /// `effect_not_allowed` in a turn that cannot change blobs.
    pub fn clear(&mut self, ctx: &Context) -> Result<(), EffectError> {
        self.drop_before(ctx, u64::MAX)?;
        *self = Self::new();
        Ok(())
    }

    fn remove_before(&mut self, ctx: &Context, index: u64) -> Result<(), EffectError> {
        if index <= self.start {
            return Ok(());
        }
        match &self.segments {
            Some(segments) if index < self.first => segments.delete_before(ctx, index)?,
            Some(segments) => {
                segments.delete(ctx)?;
                self.segments = None;
            }
            None => {}
        }
        self.remove_from_tail(index.saturating_sub(self.first) as usize);
        (self.start, self.is_list) = (index, false);
        Ok(())
    }

    fn append(&mut self, json: Box<str>) {
        self.tail_bytes += json.len() + 1;
        self.tail.push_back(json);
    }

    fn remove_from_tail(&mut self, count: usize) {
        self.tail_bytes -= self.tail.drain(..count).map(|json| json.len() + 1).sum::<usize>();
        self.first += count as u64;
        if self.tail.capacity() > 4 * self.tail.len() + 1024 {
            self.tail.shrink_to_fit();
        }
    }

    fn push_json(&mut self, ctx: &Context, json: Box<str>) -> Result<u64, EffectError> {
        let (index, bytes) = (self.len(), json.len() + 1);
        self.append(json);
        // After an error, the segments that were stored stay, and the new entry is still in the tail.
        self.is_list = false;
        self.store_oldest(ctx, CATCH_UP_BYTES + bytes).inspect_err(|_| {
            self.tail.pop_back();
            self.tail_bytes -= bytes;
        })?;
        Ok(index)
    }

    /// Moves about `budget` bytes from a long tail to segments, as far as the host has room.
    fn store_oldest(&mut self, ctx: &Context, mut budget: usize) -> Result<(), EffectError> {
        while self.tail_bytes >= TAIL_BYTES && budget > 0 {
            let (mut count, mut bytes) = (0, 0);
            for json in &self.tail {
                if count > 0 && bytes + json.len() >= SEGMENT_BYTES {
                    break;
                }
                (count, bytes) = (count + 1, bytes + json.len() + 1);
            }
            if bytes as u64 > host_functions::blob_room(ctx).map_err(refusal)? {
                break;
            }
            let (end, entries) = (self.first + count as u64, self.tail.range(..count).map(|json| &**json));
            match &self.segments {
                Some(segments) => segments.put(ctx, end, entries)?,
                None => self.segments = Some(Segments::create(ctx, end, entries)?),
            }
            self.remove_from_tail(count);
            budget = budget.saturating_sub(bytes);
        }
        Ok(())
    }

    fn set_json(&mut self, ctx: &Context, index: u64, json: Box<str>) -> Result<(), EffectError> {
        if !(self.start..self.len()).contains(&index) {
            let why = format!("the log has no entry {index}, only {}..{}", self.start, self.len());
            return Err(EffectError::new("bad_arguments", why));
        }
        if let Some(segments) = self.segments.as_ref().filter(|_| index < self.first) {
            return segments.replace(ctx, index, &json);
        }
        let old = &mut self.tail[(index - self.first) as usize];
        self.tail_bytes = self.tail_bytes - old.len() + json.len();
        (*old, self.is_list) = (json, false);
        Ok(())
    }
}

impl<T: Serialize + DeserializeOwned> Log<T> {
    /// Appends an entry, and returns its index. This never waits for the store: while that is unavailable, the entries
    /// stay in the grain.
    ///
    /// # Errors
    /// `bad_arguments` if the entry would not read back from its JSON, as with NaN. `too_large` if that JSON has 4 MiB
    /// or more, and `blob_quota` if the grain's quota is used up.
    pub fn push(&mut self, ctx: &Context, entry: T) -> Result<u64, EffectError> {
        let index = entry::encode(&entry).and_then(|json| self.push_json(ctx, json));
        ctx.note_effect(index)
    }

    /// Replaces an entry, which rewrites its segment.
    ///
    /// # Errors
    /// `bad_arguments` if the log has no such entry, and otherwise as for [`push`](Self::push) and
    /// [`slice`](Self::slice). A segment cannot grow beyond 4 MiB.
    pub fn set(&mut self, ctx: &Context, index: u64, entry: T) -> Result<(), EffectError> {
        let result = entry::encode(&entry).and_then(|json| self.set_json(ctx, index, json));
        ctx.note_effect(result)
    }

    /// Returns copies of those entries in the range that the log has, oldest first.
    ///
    /// # Errors
    /// `too_large` if they have more than 8 MiB of JSON, `bad_reply` if one is no `T`, and `not_found` if a segment has
    /// been deleted. A transient failure if the store is needed and unavailable.
    pub fn slice(&self, ctx: &Context, range: impl RangeBounds<u64>) -> Result<Vec<T>, EffectError> {
        let Range { start, end } = half_open(&range);
        ctx.note_effect(self.read(ctx, start.max(self.start)..end.min(self.len())))
    }

    /// Returns a copy of an entry, or `None` if the log does not have it.
    ///
    /// # Errors
    /// As for [`slice`](Self::slice).
    pub fn get(&self, ctx: &Context, index: u64) -> Result<Option<T>, EffectError> {
        Ok(self.slice(ctx, index..=index)?.pop())
    }

    /// Returns copies of the newest `count` entries, oldest first.
    ///
    /// # Errors
    /// As for [`slice`](Self::slice).
    pub fn last(&self, ctx: &Context, count: u64) -> Result<Vec<T>, EffectError> {
        self.slice(ctx, self.len().saturating_sub(count)..)
    }

    fn read(&self, ctx: &Context, range: Range<u64>) -> Result<Vec<T>, EffectError> {
        let (mut entries, mut bytes) = (Vec::new(), 0);
        let mut add = |index: u64, json: &str| {
            bytes += json.len() + 1;
            if bytes > SLICE_BYTES {
                let why = format!("the entries {range:?} of a log have more than {SLICE_BYTES} bytes: read fewer");
                return Err(EffectError::new("too_large", why));
            }
            entries.push(entry::decode(index, json)?);
            Ok(())
        };
        if let Some(segments) = &self.segments {
            segments.read(ctx, range.start..range.end.min(self.first), &mut add)?;
        }
        for index in range.start.max(self.first)..range.end {
            add(index, &self.tail[(index - self.first) as usize])?;
        }
        Ok(entries)
    }
}

impl<T> Default for Log<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> fmt::Debug for Log<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Log({}..{})", self.start, self.len())
    }
}

/// # Panics
/// If [`Log::push`] would refuse an entry. In a migration, the grain then stays on its old revision.
impl<T: Serialize + DeserializeOwned> FromIterator<T> for Log<T> {
    fn from_iter<I: IntoIterator<Item = T>>(entries: I) -> Self {
        let mut log = Self::new();
        for (index, entry) in entries.into_iter().enumerate() {
            log.append(entry::encode(&entry).unwrap_or_else(|error| panic!("entry {index}: {}", error.message)));
        }
        log
    }
}

/// # Panics
/// Like `from_iter`.
impl<T: Serialize + DeserializeOwned> From<Vec<T>> for Log<T> {
    fn from(entries: Vec<T>) -> Self {
        Self::from_iter(entries)
    }
}

//! A bounded copy in memory of the commits that this host has stored lately, for backups and the archive.
//!
//! The tape records only while it has readers. A reader that falls too far behind is dropped, so no commit ever waits.
//!
//! ```text
//! record = kind: u8, Unix milliseconds: u64, hash: 16, length: u32, commit
//! ```

mod saved;

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use granary_base::clock::wall_millis;
use granary_core::codec::Reader;
use granary_core::commit::Commit;
use granary_protocol::archive::Mark;

/// The tape grows and shrinks in chunks, so that no append copies what is there.
const CHUNK: usize = 256 << 10;
const HEADER: usize = 29;

/// The commits that readers have not confirmed yet.
#[derive(Debug, Default)]
pub struct Tape {
    is_recording: AtomicBool,
    inner: Mutex<Inner>,
}

/// One record of a tape.
#[derive(Clone, Copy, Debug)]
pub struct TapeRecord<'a> {
    /// Whether it is a grain's state on request, rather than an append.
    pub is_restated: bool,
    /// When it was recorded.
    pub time_ms: u64,
    /// The hash of the commit, or of the copied one for an image.
    pub hash: [u8; 16],
    /// The encoded commit.
    pub commit: &'a [u8],
}

#[derive(Debug, Default)]
struct Inner {
    id: u64,
    /// All but the last one are full. The first begins at `start`.
    chunks: VecDeque<Vec<u8>>,
    start: u64,
    end: u64,
    leases: HashMap<u64, Lease>,
}

#[derive(Debug)]
struct Lease {
    offset: u64,
    /// How far the tape may grow beyond `offset`.
    limit: u64,
    expires: Option<Instant>,
}

impl Tape {
    /// Keeps up to `limit` bytes for `reader`, for the time `holds` or for ever, and frees what it has read before
    /// `mark`. Returns `mark` if the tape is unbroken from there, and otherwise its end.
    pub fn open(&self, reader: u64, mark: Option<Mark>, limit: u64, holds: Option<Duration>) -> Mark {
        let mut inner = self.lock();
        if inner.leases.is_empty() {
            // Few enough bits for JSON.
            inner.id = getrandom::u64().expect("the operating system has random bytes") >> 11;
        }
        let kept = inner.leases.get(&reader).map(|lease| lease.offset..=inner.end);
        let mark = mark.filter(|mark| mark.tape == inner.id && kept.is_some_and(|kept| kept.contains(&mark.offset)));
        let (tape, offset) = (inner.id, mark.map_or(inner.end, |mark| mark.offset));
        let expires = holds.map(|holds| Instant::now() + holds);
        inner.leases.insert(reader, Lease { offset, limit, expires });
        self.trim(&mut inner);
        Mark { tape, offset }
    }

    /// Keeps nothing more for `reader`.
    pub fn close(&self, reader: u64) {
        let mut inner = self.lock();
        inner.leases.remove(&reader);
        self.trim(&mut inner);
    }

    /// The tape's end.
    pub fn end(&self) -> Mark {
        let inner = self.lock();
        Mark {
            tape: inner.id,
            offset: inner.end,
        }
    }

    /// The bytes that the tape holds.
    pub fn bytes(&self) -> u64 {
        let inner = self.lock();
        inner.end - inner.start
    }

    /// Up to `limit` bytes from `from` on, which need not end with a record. `None` if `reader` has lost them.
    pub fn read(&self, reader: u64, from: Mark, limit: usize) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        // One chunk at a time, because appends wait for the lock.
        while bytes.len() < limit {
            let (inner, offset) = (self.lock(), from.offset + bytes.len() as u64);
            if from.tape != inner.id || !(inner.leases.get(&reader)?.offset..=inner.end).contains(&offset) {
                return None;
            }
            let at = (offset - inner.start) as usize;
            let rest = inner
                .chunks
                .get(at / CHUNK)
                .map_or(&[][..], |chunk| &chunk[at % CHUNK..]);
            if rest.is_empty() {
                break;
            }
            bytes.extend_from_slice(&rest[..rest.len().min(limit - bytes.len())]);
        }
        Some(bytes)
    }

    /// Records a grain's state, or its [absence](Commit::absence). Returns the record's offset and the state's size, by
    /// which all limits grow until their readers return: a grain may be larger than the limit.
    pub fn restate(&self, image: &Commit) -> (u64, usize) {
        let mut encoded = Vec::new();
        image.encode(&mut encoded);
        let mut inner = self.lock();
        let leases = inner.leases.values_mut();
        leases.for_each(|lease| lease.limit += (HEADER + encoded.len()) as u64);
        let offset = inner.end;
        self.push(&mut inner, true, image.head([0; 16]).hash, &encoded);
        (offset, encoded.len())
    }

    /// Records an append, which `publish` makes visible to reads of its grain. Both happen under the lock, so a
    /// state that is read after a mark has every commit from before that mark.
    pub(crate) fn record<T>(&self, commit: &Commit, encoded: &[u8], hash: [u8; 16], publish: impl FnOnce() -> T) -> T {
        let held = self.is_recording.load(Ordering::SeqCst).then(|| self.lock());
        let published = publish();
        // A reader that has come in between may have read the grain without this commit.
        let held = held.or_else(|| self.is_recording.load(Ordering::SeqCst).then(|| self.lock()));
        if let Some(mut inner) = held {
            let head = commit.head(hash);
            // An absence says only that a slot has moved or that a deletion is forgotten.
            if !head.is_nothing() {
                self.push(&mut inner, false, head.hash, encoded);
            }
        }
        published
    }

    fn push(&self, inner: &mut Inner, is_restated: bool, hash: [u8; 16], commit: &[u8]) {
        let end = inner.end + (HEADER + commit.len()) as u64;
        if end / CHUNK as u64 != inner.end / CHUNK as u64 {
            let now = Instant::now();
            let is_kept = |lease: &Lease| end - lease.offset <= lease.limit && lease.expires.is_none_or(|at| now < at);
            inner.leases.retain(|_, lease| is_kept(lease));
            self.trim(inner);
        }
        if inner.leases.is_empty() {
            return;
        }
        let (time, length) = (wall_millis().to_le_bytes(), (commit.len() as u32).to_le_bytes());
        for part in [&[u8::from(is_restated)][..], &time, &hash, &length, commit] {
            inner.extend(part);
        }
    }

    fn trim(&self, inner: &mut Inner) {
        let needed = inner.leases.values().map(|lease| lease.offset).min();
        self.is_recording.store(needed.is_some(), Ordering::SeqCst);
        let Some(needed) = needed else {
            *inner = Inner::default();
            return;
        };
        while needed - inner.start >= CHUNK as u64 {
            inner.chunks.pop_front();
            inner.start += CHUNK as u64;
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().expect("no panic under this lock")
    }
}

impl Inner {
    fn extend(&mut self, mut bytes: &[u8]) {
        self.end += bytes.len() as u64;
        while !bytes.is_empty() {
            if self.chunks.back().is_none_or(|chunk| chunk.len() == CHUNK) {
                self.chunks.push_back(Vec::with_capacity(CHUNK));
            }
            let chunk = self.chunks.back_mut().expect("one was just added");
            let (fits, rest) = bytes.split_at(bytes.len().min(CHUNK - chunk.len()));
            chunk.extend_from_slice(fits);
            bytes = rest;
        }
    }
}

impl TapeRecord<'_> {
    /// The first record of `bytes` with its length, unless it is incomplete.
    pub fn parse(bytes: &[u8]) -> Option<(TapeRecord<'_>, usize)> {
        let mut reader = Reader::new(bytes);
        let is_restated = reader.byte().ok()? == 1;
        let time_ms = u64::from_le_bytes(reader.array().ok()?);
        let hash = reader.array().ok()?;
        let length = u32::from_le_bytes(reader.array().ok()?) as usize;
        let record = TapeRecord {
            is_restated,
            time_ms,
            hash,
            commit: reader.take(length).ok()?,
        };
        Some((record, HEADER + length))
    }
}

#[cfg(test)]
mod tests {
    use granary_core::commit::CommitChange;
    use granary_core::id::{GrainKey, GrainName, GrainType};

    use super::*;

    fn deletion() -> Commit {
        let grain = GrainName::new(GrainType::new("t").unwrap(), GrainKey::new("k").unwrap());
        Commit {
            change: CommitChange::Delete,
            ..Commit::absence(grain)
        }
    }

    /// Returns whether the tape has kept it.
    fn record(tape: &Tape, body: &[u8]) -> bool {
        tape.record(&deletion(), body, [1; 16], || ());
        tape.bytes() > 0
    }

    #[test]
    fn no_mark_comes_between_a_commit_and_its_record() {
        let tape = Tape::default();
        let first = tape.record(&deletion(), b"raced", [1; 16], || tape.open(1, None, 1 << 20, None));
        let bytes = tape.read(1, first, usize::MAX).unwrap();
        assert_eq!(TapeRecord::parse(&bytes).unwrap().0.commit, b"raced");
        tape.record(&deletion(), b"", [2; 16], || assert!(tape.inner.try_lock().is_err()));
    }

    #[test]
    fn a_reader_gets_every_record_until_it_falls_too_far_behind() {
        let tape = Tape::default();
        assert!(!record(&tape, b"nobody reads"));
        let (slow, mut quick) = (tape.open(1, None, 1 << 20, None), tape.open(2, None, 1 << 20, None));
        for round in 0..40 {
            let body = vec![round; 100_000];
            assert!(record(&tape, &body));
            let bytes = tape.read(2, quick, usize::MAX).unwrap();
            let (read, length) = TapeRecord::parse(&bytes).unwrap();
            assert_eq!((read.commit, length), (&body[..], bytes.len()));
            assert!(TapeRecord::parse(&bytes[..length - 1]).is_none());
            quick = tape.end();
            assert_eq!(tape.open(2, Some(quick), 1 << 20, None), quick);
            assert!(tape.bytes() <= (1 << 20) + 2 * CHUNK as u64);
        }
        assert_eq!(tape.read(1, slow, 10), None);
        assert_eq!(
            tape.open(1, Some(slow), 1 << 20, None),
            quick,
            "it starts again at the end"
        );
        tape.close(1);
        tape.open(2, Some(quick), u64::MAX, Some(Duration::ZERO));
        record(&tape, &[0; CHUNK]);
        assert_eq!((tape.bytes(), record(&tape, b"expired")), (0, false));
        assert_ne!(tape.open(2, Some(quick), 1, None).tape, quick.tape);
    }
}

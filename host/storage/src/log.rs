//! The commit log: one prefix-durable order of records.
//!
//! [`CommitLog::append`] gives a record its place and its final position on the disk, and copies it into the group that
//! the writer takes next. The writer writes one group at a time, syncs, and reports. Meanwhile the next group fills:
//! the more records wait, the more share a sync (group commit, DeWitt et al. 1984). `company` decides when a sync is
//! worth it.
//!
//! A group is never started before the one before it is durable. So a sound group behind a bad one proves that the bad
//! one was once durable. This tells damage from a torn tail.
//!
//! Segments are used in the order of their incarnations and freed oldest first. Three threads touch a log besides its
//! callers: the writer, the one that prepares spare segments, and the checkpointer, which frees.
//!
//! **Not here:** which grain a record belongs to (`index`), what a record says (`granary_core::commit`).

mod company;
mod format;
pub(super) mod fuzzing;
mod group;
mod newer;
mod read;
pub(crate) mod register;
mod replay;
pub(crate) mod salvage;
mod scan;
mod segment;
mod spare;
#[cfg(test)]
mod tests;
mod writer;

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock};
use std::thread::JoinHandle;

use granary_core::id::Lsn;

pub(crate) use self::format::Incarnation;
use self::format::{BODY_START, GROUP_HEADER_LEN, record_header, record_len};
use self::group::{Group, Written};
pub(crate) use self::newer::newer_format;
pub(crate) use self::read::Records;
use self::register::Register;
pub(crate) use self::replay::Replayed;
pub(crate) use self::segment::Hold;
use granary_base::threads;

use self::segment::{Nonces, Segment};
use crate::config::StorageConfig;
use crate::fatal::Fatal;
use crate::files::Files;
use crate::{DurableSink, StorageError};

/// The folder of the log.
pub(crate) const LOG_DIR: &str = "log";

/// Where a record is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) lsn: Lsn,
    /// The use of the segment.
    pub(crate) incarnation: Incarnation,
    /// Where the record's header starts in the segment's file.
    pub(crate) offset: u32,
    /// Bytes of the body.
    pub(crate) len: u32,
}

/// The outcome of [`CommitLog::append`].
pub(crate) struct Placed {
    pub(crate) position: Position,
    /// Whether the record is the first in its segment.
    pub(crate) rolled: bool,
    /// Held until the position is in the index.
    pub(crate) hold: Hold,
}

/// The log of one data folder.
pub(crate) struct CommitLog {
    shared: Arc<Shared>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

/// The state that the log's threads share.
struct Shared {
    files: Arc<dyn Files>,
    register: Register,
    fatal: Fatal,
    nonces: Nonces,
    segment_bytes: u32,
    report_before_sync: bool,
    state: Mutex<LogState>,
    /// The writer waits here for records.
    work: Condvar,
    /// The preparer waits here for a segment to be taken.
    taken: Condvar,
    /// [`CommitLog::drain`] and [`CommitLog::settle`] wait here.
    progress: Condvar,
    sink: OnceLock<Arc<dyn DurableSink>>,
    durable: AtomicU64,
    pending_bytes: AtomicUsize,
    live_bytes: AtomicU64,
    committed_bytes: AtomicU64,
    groups: AtomicU64,
}

/// The state under the lock, which is held for a record's copy at most, never over I/O.
struct LogState {
    next_lsn: Lsn,
    next_incarnation: Incarnation,
    next_file: u64,
    /// The segments that hold records, the one that is being filled included.
    live: BTreeMap<Incarnation, Arc<Segment>>,
    /// The newest incarnation that holds or held records. A segment that is being freed has left `live`, but a crash
    /// may find its records still there. So later records must come behind them all the same.
    newest: Incarnation,
    /// The segment that is being filled. All others in `live` are sealed.
    tail: Option<Arc<Segment>>,
    /// Prepared segments, to be used from the front.
    free: VecDeque<Arc<Segment>>,
    /// Groups that the writer hasn't taken, oldest first. The last one is open while the tail has room.
    groups: VecDeque<Group>,
    /// The group that the writer is writing.
    writing: Option<Arc<Written>>,
    /// A buffer of a written group, for the next one.
    buffer: Vec<u8>,
    writer_waits: WriterWaits,
    /// Threads that wait on [`Shared::progress`]. Notifying takes a system call even if there are none.
    progress_waiters: usize,
    /// Batches of appends that are under way.
    batches: usize,
    stopping: bool,
    /// The disk failed: nothing becomes durable any more.
    dead: bool,
}

/// The writer's reason to wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WriterWaits {
    Not,
    ForRecords,
    /// For a time, and for more records.
    ForCompany,
}

impl CommitLog {
    /// Opens the log in the folder, hands every record that's there to `visit`, and starts the threads.
    pub(crate) fn open(
        files: Arc<dyn Files>,
        config: &StorageConfig,
        fatal: Fatal,
        visit: &mut dyn FnMut(Replayed<'_>) -> Result<(), StorageError>,
    ) -> Result<CommitLog, StorageError> {
        let nonces = Nonces::draw()?;
        let found = replay::replay(&*files, config, visit)?;
        let live_bytes = found.live.values().map(|segment| segment.live_bytes()).sum();
        let shared = Arc::new(Shared {
            register: Register::new(Arc::clone(&files), found.registered),
            files,
            fatal,
            nonces,
            segment_bytes: config.segment_bytes,
            report_before_sync: config.sabotage.report_before_sync,
            durable: AtomicU64::new(found.next_lsn.0 - 1),
            state: Mutex::new(LogState {
                next_lsn: found.next_lsn,
                next_incarnation: found.next_incarnation,
                next_file: found.next_file,
                newest: found.live.last_key_value().map_or(0, |(incarnation, _)| *incarnation),
                live: found.live,
                // A segment of format 1 gets no more groups.
                tail: found.tail.filter(|tail| tail.header.is_aligned),
                free: found.free,
                groups: VecDeque::new(),
                writing: None,
                buffer: Vec::new(),
                writer_waits: WriterWaits::Not,
                progress_waiters: 0,
                batches: 0,
                stopping: false,
                dead: false,
            }),
            work: Condvar::new(),
            taken: Condvar::new(),
            progress: Condvar::new(),
            sink: OnceLock::new(),
            pending_bytes: AtomicUsize::new(0),
            live_bytes: AtomicU64::new(live_bytes),
            committed_bytes: AtomicU64::new(0),
            groups: AtomicU64::new(0),
        });
        let log = CommitLog {
            shared: Arc::clone(&shared),
            threads: Mutex::new(Vec::new()),
        };
        log.spawn("log-writer", writer::run)?;
        log.spawn("log-spares", spare::run)?;
        Ok(log)
    }

    fn spawn(&self, name: &'static str, run: fn(&Shared)) -> Result<(), StorageError> {
        let shared = Arc::clone(&self.shared);
        let thread = threads::start(name, move || run(&shared))?;
        self.threads.lock().expect(UNPOISONED).push(thread);
        Ok(())
    }

    /// Sets the sink that hears of durability; only the first call counts.
    pub(crate) fn set_sink(&self, sink: Arc<dyn DurableSink>) {
        // A second sink would be a mistake of the host's start, not of a grain: the first goes on hearing.
        self.shared.sink.set(sink).ok();
    }

    /// Puts a record behind all others. `hash` is the commit's.
    pub(crate) fn append(&self, body: &[u8], hash: &[u8; 16]) -> Placed {
        let len = u32::try_from(body.len()).expect("a commit holds one memory at most, which is far below 4 GiB");
        let header = record_header(len, hash);
        let need = record_len(body.len());
        let mut state = self.shared.lock();
        assert!(!state.stopping, "nothing is appended to a closed log");
        let rolled = state.make_room(&self.shared, need);
        let lsn = state.next_lsn;
        state.next_lsn = Lsn(lsn.0 + 1);
        let group = state.groups.back_mut().expect("make_room leaves an open group");
        let segment = Arc::clone(&group.segment);
        let offset = group.push(&header, body);
        segment.set_used(u64::from(offset) + need as u64);
        let hold = segment.hold();
        self.shared.pending_bytes.fetch_add(need, Ordering::Relaxed);
        self.shared.live_bytes.fetch_add(need as u64, Ordering::Relaxed);
        self.shared.wake_writer(state);
        let position = Position {
            lsn,
            incarnation: segment.incarnation(),
            offset,
            len,
        };
        Placed { position, rolled, hold }
    }

    /// Runs `appends` and wakes the writer after them. Woken by the first, it would sync that one alone.
    pub(crate) fn batch(&self, appends: &mut dyn FnMut()) {
        self.shared.lock().batches += 1;
        appends();
        let mut state = self.shared.lock();
        state.batches -= 1;
        self.shared.wake_writer(state);
    }

    /// The place up to which all is durable.
    pub(crate) fn durable(&self) -> Lsn {
        Lsn(self.shared.durable.load(Ordering::Acquire))
    }

    /// Bytes of records that aren't durable.
    pub(crate) fn pending_bytes(&self) -> usize {
        self.shared.pending_bytes.load(Ordering::Relaxed)
    }

    /// Bytes in segments that aren't freed.
    pub(crate) fn live_bytes(&self) -> u64 {
        self.shared.live_bytes.load(Ordering::Relaxed)
    }

    /// Bytes of the records written since the start, without padding.
    pub(crate) fn committed_bytes(&self) -> u64 {
        self.shared.committed_bytes.load(Ordering::Relaxed)
    }

    /// Groups written since the start.
    pub(crate) fn groups(&self) -> u64 {
        self.shared.groups.load(Ordering::Relaxed)
    }

    /// Waits until everything appended is durable. False when the disk failed.
    pub(crate) fn drain(&self) -> bool {
        let mut state = self.shared.lock();
        while !state.dead && self.durable().0 + 1 < state.next_lsn.0 {
            state = self.shared.wait_for_progress(state);
        }
        !state.dead
    }

    /// Waits until the record at `lsn` is durable. False when the disk failed.
    pub(crate) fn wait_for(&self, lsn: Lsn) -> bool {
        let mut state = self.shared.lock();
        while !state.dead && self.durable() < lsn {
            state = self.shared.wait_for_progress(state);
        }
        !state.dead
    }

    /// Seals the segment that is being filled: the next record goes to another.
    pub(crate) fn seal(&self) {
        let mut state = self.shared.lock();
        if state.tail.as_ref().is_some_and(|tail| tail.live_bytes() > 0) {
            state.tail = None;
        }
    }

    /// The sealed segments with the bytes of records in each, oldest first.
    pub(crate) fn sealed(&self) -> Vec<(Incarnation, u64)> {
        let state = self.shared.lock();
        let tail = state.tail.as_ref().map(|tail| tail.incarnation());
        let sealed = state
            .live
            .values()
            .filter(|segment| Some(segment.incarnation()) != tail);
        sealed
            .map(|segment| (segment.incarnation(), segment.live_bytes()))
            .collect()
    }

    /// Waits until all records of a sealed segment are durable and in the index. False when the disk failed.
    pub(crate) fn settle(&self, incarnation: Incarnation) -> bool {
        let mut state = self.shared.lock();
        let Some(segment) = state.live.get(&incarnation).map(Arc::clone) else {
            return true;
        };
        while !state.dead && state.is_unwritten(incarnation) {
            state = self.shared.wait_for_progress(state);
        }
        let dead = state.dead;
        drop(state);
        // An append is between two short critical sections: it can't be long.
        while segment.is_held() {
            std::thread::yield_now();
        }
        !dead
    }

    /// Frees the oldest segment, whose records are all in durable images, for its next use.
    pub(crate) fn free(&self, incarnation: Incarnation) -> Result<(), StorageError> {
        let segment = {
            let mut state = self.shared.lock();
            let (oldest, _) = state.live.first_key_value().expect("a freed segment is live");
            assert_eq!(*oldest, incarnation, "segments are freed oldest first");
            state.live.remove(&incarnation).expect("it is the first")
        };
        self.shared
            .live_bytes
            .fetch_sub(segment.live_bytes(), Ordering::Relaxed);
        self.shared.recycle(&segment)?;
        Ok(())
    }

    /// Stops the threads. Unwritten records are lost, unless [`CommitLog::drain`] came before.
    pub(crate) fn stop(&self) {
        self.shared.lock().stopping = true;
        self.shared.work.notify_all();
        self.shared.taken.notify_all();
        let threads = std::mem::take(&mut *self.threads.lock().expect(UNPOISONED));
        for thread in threads {
            // A thread that panicked has said so; the log is as stopped as it can be.
            thread.join().ok();
        }
    }
}

impl Drop for CommitLog {
    /// A start may fail after the log was opened, and the threads must not outlive the log.
    fn drop(&mut self) {
        self.stop();
    }
}

const UNPOISONED: &str = "no thread panics while it holds the log's lock";

impl Shared {
    fn lock(&self) -> MutexGuard<'_, LogState> {
        self.state.lock().expect(UNPOISONED)
    }

    /// Waits until another group is durable, or the disk has failed.
    fn wait_for_progress<'a>(&self, mut state: MutexGuard<'a, LogState>) -> MutexGuard<'a, LogState> {
        state.progress_waiters += 1;
        state = self.progress.wait(state).expect(UNPOISONED);
        state.progress_waiters -= 1;
        state
    }

    /// Calls that are worked on: some of their commits may be on their way to the log.
    fn in_flight(&self) -> usize {
        self.sink.get().map_or(0, |sink| sink.in_flight())
    }

    /// Releases the lock, and wakes the writer if it has what it waits for.
    fn wake_writer(&self, mut state: MutexGuard<'_, LogState>) {
        let Some(group) = state.groups.front() else { return };
        let is_due = match state.writer_waits {
            WriterWaits::Not => false,
            // A group with another behind it gets no more records.
            _ if state.groups.len() > 1 => true,
            _ if state.batches > 0 => false,
            WriterWaits::ForRecords => true,
            WriterWaits::ForCompany => group.size().is_enough(self.in_flight()),
        };
        if is_due {
            state.writer_waits = WriterWaits::Not;
            drop(state);
            self.work.notify_one();
        }
    }

    /// Ends the process, or in tests marks the log as dead.
    fn die(&self, reason: &str) {
        (self.fatal)(reason);
        self.lock().dead = true;
        self.progress.notify_all();
    }
}

impl LogState {
    /// Makes sure that the last group is open and has room for `need` bytes. True when a new segment had to be taken.
    fn make_room(&mut self, shared: &Shared, need: usize) -> bool {
        let room = |tail: &Arc<Segment>| tail.header.file_len - tail.used();
        if let (Some(tail), Some(open)) = (&self.tail, self.groups.back())
            && Arc::ptr_eq(tail, &open.segment)
            && room(tail) >= need as u64
        {
            return false;
        }
        let with_header = need + GROUP_HEADER_LEN;
        let has_room = |tail: &Arc<Segment>| tail.next_group() + with_header as u64 <= tail.header.file_len;
        let fits = self.tail.as_ref().is_some_and(has_room);
        if !fits {
            self.take_segment(shared, with_header);
        }
        let tail = self.tail.as_ref().expect("just taken");
        let buffer = std::mem::take(&mut self.buffer);
        let start = tail.next_group();
        let added = start + GROUP_HEADER_LEN as u64 - tail.used();
        tail.set_used(start + GROUP_HEADER_LEN as u64);
        shared.live_bytes.fetch_add(added, Ordering::Relaxed);
        self.groups
            .push_back(Group::new(Arc::clone(tail), start, self.next_lsn, buffer));
        !fits
    }

    /// Seals the tail and takes the next segment, which the writer has to make when none is prepared.
    fn take_segment(&mut self, shared: &Shared, need: usize) {
        let file_len = u64::from(BODY_START) + need as u64;
        let segment = if file_len > u64::from(shared.segment_bytes) {
            self.plan(shared, file_len)
        } else if let Some(segment) = self.take_free(shared) {
            segment
        } else {
            self.plan(shared, u64::from(shared.segment_bytes))
        };
        shared.taken.notify_one();
        self.newest = segment.incarnation();
        self.live.insert(segment.incarnation(), Arc::clone(&segment));
        self.tail = Some(segment);
    }

    /// Whether a record of this segment isn't durable.
    fn is_unwritten(&self, incarnation: Incarnation) -> bool {
        let writing = self
            .writing
            .as_ref()
            .is_some_and(|group| group.segment.incarnation() == incarnation);
        writing
            || self
                .groups
                .iter()
                .any(|group| group.segment.incarnation() == incarnation)
    }
}

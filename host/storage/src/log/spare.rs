//! Keeps a prepared segment at hand, so that neither an append nor the writer waits for 16 MiB of zeros.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use granary_core::id::Lsn;

use super::format::SegmentHeader;
use super::segment::Segment;
use super::{CommitLog, LogState, Shared, UNPOISONED};

/// The pause after a failed try: the disk may be full, and the reserve refuses commits until it isn't.
const RETRY: Duration = Duration::from_secs(1);

/// Prepares segments until the log stops.
pub(super) fn run(shared: &Shared) {
    let mut state = shared.lock();
    while !state.stopping {
        if state.current_spare().is_some() {
            state = shared.taken.wait(state).expect(UNPOISONED);
            continue;
        }
        // A spare of the earlier format is used again, unless only its header may tell where the numbering goes on.
        let is_floor_kept = state.has_written() || shared.lsn_floor() == Lsn(1);
        let outdated = state.free.pop_front_if(|_| is_floor_kept);
        drop(state);
        let made = outdated.map_or_else(|| shared.make_spare(), |segment| shared.renew(&segment));
        state = shared.lock();
        if let Err(error) = made {
            tracing::warn!(%error, "cannot create a spare log segment; will retry");
            if !state.stopping {
                state = shared.taken.wait_timeout(state, RETRY).expect(UNPOISONED).0;
            }
        }
    }
}

impl CommitLog {
    /// Removes all spare segments but the one whose header has the highest floor.
    pub(crate) fn remove_spares(&self) -> io::Result<()> {
        loop {
            let mut state = self.shared.lock();
            let lowest = (0..state.free.len()).min_by_key(|at| state.free[*at].header.lsn_floor);
            let Some(segment) = lowest
                .filter(|_| state.free.len() > 1)
                .and_then(|at| state.free.remove(at))
            else {
                return Ok(());
            };
            drop(state);
            self.shared.remove(&segment)?;
        }
    }

    /// Replaces the spare segments whose header on the disk is damaged or gone, and the register if it is. Returns the
    /// paths of those files.
    pub(crate) fn verify_spares(&self) -> io::Result<Vec<String>> {
        let (shared, mut repaired) = (&*self.shared, Vec::new());
        let spares = shared.lock().free.clone();
        for spare in spares.iter().filter(|spare| !spare.is_intact(&*shared.files)) {
            // The writer may have taken it since. Then the next pass frees it, which writes its header again.
            let mut state = shared.lock();
            let Some(at) = state.free.iter().position(|free| Arc::ptr_eq(free, spare)) else {
                continue;
            };
            state.free.remove(at);
            drop(state);
            shared.make_spare()?;
            shared.remove(spare)?;
            repaired.push(spare.path());
        }
        repaired.extend(shared.register.verify()?);
        Ok(repaired)
    }

    /// The segments with records whose header on the disk is damaged or gone.
    pub(crate) fn damaged_segments(&self) -> Vec<String> {
        let state = self.shared.lock();
        let is_written = |segment: &&Arc<Segment>| !state.is_unwritten(segment.incarnation());
        let live: Vec<_> = state.live.values().filter(is_written).cloned().collect();
        drop(state);
        let damaged = live.iter().filter(|segment| !segment.is_intact(&*self.shared.files));
        damaged.map(|segment| segment.path()).collect()
    }
}

impl Shared {
    /// Makes a new segment file and puts it behind the free ones.
    fn make_spare(&self) -> io::Result<()> {
        let segment = {
            let mut state = self.lock();
            state.plan(self, u64::from(self.segment_bytes))
        };
        let mut floor = self.lsn_floor();
        let has_committed = || std::mem::replace(&mut floor, self.lsn_floor()) != floor;
        segment.create(&*self.files, &self.register, has_committed)?;
        self.lock().free.push_back(segment);
        Ok(())
    }

    /// Readies a freed segment for its next use, or removes one of an odd length.
    pub(super) fn recycle(&self, segment: &Segment) -> io::Result<()> {
        let floor = self.keep_floor();
        if segment.header.file_len != u64::from(self.segment_bytes) {
            floor?;
            return self.remove(segment);
        }
        let next = self.lock().next_use(self, segment);
        match floor {
            Ok(()) => next.prepare(&*self.files, &self.register)?,
            // There is no room for a spare, so this file has to keep the floor and stay listed.
            Err(error) if error.kind() == io::ErrorKind::StorageFull => next.rewrite_header()?,
            Err(error) => return Err(error),
        }
        self.lock().free.push_back(Arc::new(next));
        Ok(())
    }

    fn remove(&self, segment: &Segment) -> io::Result<()> {
        self.register.strike(segment.number())?;
        match self.files.remove(&segment.path()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => self.files.sync_dir(super::LOG_DIR),
        }
    }

    /// Keeps the next place in a spare's header while the log is empty. A crash may lose the file that is being freed.
    fn keep_floor(&self) -> io::Result<()> {
        let spare = {
            let mut state = self.lock();
            if state.has_written() {
                return Ok(());
            }
            state.free.pop_front()
        };
        spare.map_or_else(|| self.make_spare(), |segment| self.renew(&segment))
    }

    /// Gives a file a new header and puts it behind the free ones.
    fn renew(&self, segment: &Segment) -> io::Result<()> {
        let next = self.lock().next_use(self, segment);
        next.prepare(&*self.files, &self.register)?;
        self.lock().free.push_back(Arc::new(next));
        Ok(())
    }

    /// The least place of any later record, whatever a crash takes.
    fn lsn_floor(&self) -> Lsn {
        Lsn(self.durable.load(std::sync::atomic::Ordering::Acquire) + 1)
    }
}

impl LogState {
    /// A segment that has no file yet.
    pub(super) fn plan(&mut self, shared: &Shared, file_len: u64) -> Arc<Segment> {
        let number = self.next_file;
        self.next_file += 1;
        Arc::new(Segment::planned(number, self.next_header(shared, file_len)))
    }

    /// The next use of `segment`'s file, not prepared yet.
    fn next_use(&mut self, shared: &Shared, segment: &Segment) -> Segment {
        segment.next_use(self.next_header(shared, segment.header.file_len))
    }

    /// The free segment to use next, if any. Segments are used in the order of their incarnations. So a spare older
    /// than a segment planned in a hurry gets a newer incarnation, which the writer puts onto the disk.
    pub(super) fn take_free(&mut self, shared: &Shared) -> Option<Arc<Segment>> {
        let segment = self.free.remove(self.current_spare()?)?;
        if segment.incarnation() > self.newest {
            return Some(segment);
        }
        Some(Arc::new(self.next_use(shared, &segment)))
    }

    /// Where the first spare with the current format is.
    fn current_spare(&self) -> Option<usize> {
        self.free.iter().position(|free| free.header.is_aligned)
    }

    /// Whether a segment with durable records stays.
    fn has_written(&self) -> bool {
        self.live.values().any(|segment| segment.is_written())
    }

    fn next_header(&mut self, shared: &Shared, file_len: u64) -> SegmentHeader {
        let incarnation = self.next_incarnation;
        self.next_incarnation += 1;
        SegmentHeader {
            incarnation,
            nonce: shared.nonces.nonce(incarnation),
            lsn_floor: shared.lsn_floor(),
            file_len,
            is_aligned: true,
        }
    }
}

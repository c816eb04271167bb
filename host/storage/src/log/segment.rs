//! Segment files: made, filled with zeros once, and used again and again.
//!
//! A segment is *prepared* before its use. The file has its full length in written blocks, and a header with a new
//! incarnation is on the disk. So writing a group changes no metadata of the file system, and one fdatasync is one
//! write to the disk. No crash can leave groups under a header of another use.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use super::LOG_DIR;
use super::format::{BODY_START, Incarnation, SegmentHeader};
use super::register::Register;
use crate::files::{File, Files, UNFINISHED};

static ZEROS: [u8; 1 << 16] = [0; 1 << 16];
/// A sync of the log waits for all that the disk was given before it. This much takes about a millisecond, and a whole
/// segment twenty.
const PIECE_BYTES: u64 = 1 << 20;

/// One use of a segment file.
pub(super) struct Segment {
    pub(super) name: String,
    pub(super) header: SegmentHeader,
    /// Empty while the file is only planned: places are given out before it exists.
    file: OnceLock<Arc<dyn File>>,
    /// Whether the header is on the disk.
    prepared: AtomicBool,
    /// Whether a group of this use is durable.
    written: AtomicBool,
    /// Bytes up to the end of the last record that was placed.
    used: AtomicU64,
    /// Appends that aren't in the index yet: the segment can't be freed before they are.
    unindexed: AtomicU32,
}

impl Segment {
    /// A segment that has no file yet.
    pub(super) fn planned(number: u64, header: SegmentHeader) -> Segment {
        Segment {
            name: file_name(number),
            header,
            file: OnceLock::new(),
            prepared: AtomicBool::new(false),
            written: AtomicBool::new(false),
            used: AtomicU64::new(u64::from(BODY_START)),
            unindexed: AtomicU32::new(0),
        }
    }

    /// A segment whose header is on the disk already, used up to `used`.
    pub(super) fn existing(name: String, header: SegmentHeader, file: Arc<dyn File>, used: u64) -> Segment {
        Segment {
            name,
            header,
            file: OnceLock::from(file),
            prepared: AtomicBool::new(true),
            written: AtomicBool::new(used > u64::from(BODY_START)),
            used: AtomicU64::new(used),
            unindexed: AtomicU32::new(0),
        }
    }

    pub(super) fn incarnation(&self) -> Incarnation {
        self.header.incarnation
    }

    /// The file; `None` while the segment is only planned.
    pub(super) fn file(&self) -> Option<&Arc<dyn File>> {
        self.file.get()
    }

    pub(super) fn path(&self) -> String {
        path(&self.name)
    }

    pub(super) fn number(&self) -> u64 {
        file_number(&self.name).expect("segments' names are made of their numbers")
    }

    pub(super) fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// Bytes of records, headers included.
    pub(super) fn live_bytes(&self) -> u64 {
        self.used() - u64::from(BODY_START)
    }

    pub(super) fn set_used(&self, used: u64) {
        self.used.store(used, Ordering::Relaxed);
    }

    /// Where the next group would start.
    pub(super) fn next_group(&self) -> u64 {
        self.header.next_group(self.used() as usize) as u64
    }

    pub(super) fn is_written(&self) -> bool {
        self.written.load(Ordering::Acquire)
    }

    pub(super) fn set_written(&self) {
        self.written.store(true, Ordering::Release);
    }

    /// Keeps the segment from being freed while the returned value lives.
    pub(super) fn hold(self: &Arc<Segment>) -> Hold {
        self.unindexed.fetch_add(1, Ordering::AcqRel);
        Hold(Arc::clone(self))
    }

    /// Whether an append isn't in the index yet.
    pub(super) fn is_held(&self) -> bool {
        self.unindexed.load(Ordering::Acquire) > 0
    }

    /// The next use of the same file, whose records nobody needs any more.
    pub(super) fn next_use(&self, header: SegmentHeader) -> Segment {
        let file = self.file().expect("only segments with a file are used again");
        let next = Segment::existing(self.name.clone(), header, Arc::clone(file), u64::from(BODY_START));
        next.prepared.store(false, Ordering::Release);
        next
    }

    /// Puts the file and its header onto the disk, unless they are there. Must be done before the first group is
    /// written.
    pub(super) fn prepare(&self, files: &dyn Files, register: &Register) -> io::Result<()> {
        if self.prepared.load(Ordering::Acquire) {
            return Ok(());
        }
        match self.file() {
            None => self.create(files, register, || false)?,
            Some(_) => {
                // A power cut may leave noise instead of either header, so the file does not count meanwhile.
                register.strike(self.number())?;
                self.rewrite_header()?;
                register.enter(self.number())?;
            }
        }
        self.prepared.store(true, Ordering::Release);
        Ok(())
    }

    /// Writes the header of this use over that of the previous one.
    pub(super) fn rewrite_header(&self) -> io::Result<()> {
        let file = self.file().expect("only segments with a file are used again");
        file.write_at(&self.header.encode(), 0)?;
        file.sync()?;
        self.prepared.store(true, Ordering::Release);
        Ok(())
    }

    /// Whether the file under the segment's name has its header and length, as the next start requires.
    pub(super) fn is_intact(&self, files: &dyn Files) -> bool {
        let (expected, file) = (self.header.encode(), files.open(&self.path()));
        let mut found = vec![0; expected.len()];
        file.is_ok_and(|file| {
            file.uncache(0, u64::from(BODY_START));
            let is_read = file.read_at(&mut found, 0).is_ok();
            is_read && found[..] == expected[..] && file.len().is_ok_and(|len| len == self.header.file_len)
        })
    }

    /// Makes the start of the body look untouched.
    pub(super) fn wipe(&self) -> io::Result<()> {
        let file = self.file().expect("only segments with a file are wiped");
        let page = (self.header.file_len - u64::from(BODY_START)).min(u64::from(BODY_START));
        file.write_at(&ZEROS[..page as usize], u64::from(BODY_START))?;
        file.sync()
    }

    /// Prepares a planned segment by making its file, which gets its name only when it's complete. While the log
    /// `is_busy`, the zeros go to the disk in pieces, between which the log's syncs get their turn.
    pub(super) fn create(
        &self,
        files: &dyn Files,
        register: &Register,
        mut is_busy: impl FnMut() -> bool,
    ) -> io::Result<()> {
        let unfinished = path(&format!("{}{UNFINISHED}", self.name));
        let file = files.create(&unfinished)?;
        let mut at = 0;
        while at < self.header.file_len {
            let len = (self.header.file_len - at).min(ZEROS.len() as u64);
            file.write_at(&ZEROS[..len as usize], at)?;
            at += len;
            if at.is_multiple_of(PIECE_BYTES) && at < self.header.file_len && is_busy() {
                file.sync()?;
            }
        }
        file.write_at(&self.header.encode(), 0)?;
        file.sync()?;
        files.rename(&unfinished, &self.path())?;
        files.sync_dir(LOG_DIR)?;
        register.enter(self.number())?;
        self.file.set(file).ok().expect("a planned segment is made once");
        self.prepared.store(true, Ordering::Release);
        Ok(())
    }
}

/// Keeps a segment from being freed, see [`Segment::hold`].
pub(crate) struct Hold(Arc<Segment>);

impl Drop for Hold {
    fn drop(&mut self) {
        self.0.unindexed.fetch_sub(1, Ordering::AcqRel);
    }
}

/// The path of the segment file `name`.
pub(super) fn path(name: &str) -> String {
    format!("{LOG_DIR}/{name}")
}

/// The name of the `number`-th segment file.
pub(super) fn file_name(number: u64) -> String {
    format!("{number:08}.seg")
}

/// The number in a segment file's name.
pub(super) fn file_number(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(".seg")?;
    let number = digits.parse().ok()?;
    (file_name(number) == name).then_some(number)
}

/// Draws nonces from a key that never leaves this process, so that guests can't know them.
pub(super) struct Nonces {
    key: [u8; 32],
}

impl Nonces {
    /// Nonces from a new key.
    pub(super) fn draw() -> io::Result<Nonces> {
        let mut key = [0; 32];
        getrandom::fill(&mut key)
            .map_err(|error| io::Error::other(format!("cannot get random bytes from the operating system: {error}")))?;
        Ok(Nonces { key })
    }

    /// The nonce of a new use.
    pub(super) fn nonce(&self, incarnation: Incarnation) -> [u8; 16] {
        let mut nonce = [0; 16];
        nonce.copy_from_slice(&blake3::keyed_hash(&self.key, &incarnation.to_le_bytes()).as_bytes()[..16]);
        nonce
    }
}

#[cfg(test)]
mod tests {
    use granary_core::id::Lsn;

    use super::*;
    use crate::files::faulty::{Faults, FaultyFiles, Power};

    /// The bytes of a new segment of four pieces that are written before its first sync.
    fn written_before_sync(is_busy: bool) -> u64 {
        let files = FaultyFiles::new(Power::steady());
        files.set_faults(Faults {
            failing_sync: true,
            ..Faults::default()
        });
        let header = SegmentHeader {
            incarnation: 1,
            nonce: [0; 16],
            lsn_floor: Lsn(1),
            file_len: 4 * PIECE_BYTES,
            is_aligned: true,
        };
        let segment = Segment::planned(0, header);
        let register = Register::new(Arc::new(files.clone()), [].into());
        segment.create(&files, &register, || is_busy).unwrap_err();
        files.bytes(&format!("{}{UNFINISHED}", segment.path())).len() as u64
    }

    #[test]
    fn a_new_segment_is_synced_in_pieces_only_beside_a_busy_log() {
        assert_eq!(written_before_sync(true), PIECE_BYTES);
        assert_eq!(written_before_sync(false), 4 * PIECE_BYTES);
    }
}

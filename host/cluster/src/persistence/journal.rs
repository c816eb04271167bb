//! Records that a host's part in its cluster keeps besides commits: promises, seals, configurations, votes.
//!
//! ```text
//! granary cluster journal 3\n
//! group:  length (4 bytes, little-endian)  sum (8 bytes, start of the body's blake3)  body
//! body:   length (4 bytes, little-endian)  record, and so on
//! ```
//!
//! Zeros follow the first line and each group up to the next sector, so that an append touches no durable data.
//!
//! One thread writes the waiting records as one group, as the commit log does, and syncs before it begins the next.
//! Commits don't pass through here: an accepted commit is its own record in the commit log. A file that has grown much
//! is written anew with the records that still count, and the new file takes the old one's name.
//!
//! At a start, a bad group with nothing sound behind it is a torn tail: it was never answered, and is cut. Any other
//! bad group is damage, since a group begins when the one before is durable. The host then refuses to start: a
//! forgotten promise could let two activations commit.
//!
//! A group has one sum because a disk that loses power keeps any part of the unsynced bytes. With sums of their own,
//! the second of two records could be sound without the first.
//!
//! **Not here:** what the records say (`granary_protocol::cluster`); formats 1 and 2 ([`earlier`]).

mod earlier;

use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use granary_base::{syncs, threads};
use granary_protocol::cluster::ClusterRecord;
use granary_storage::{NewerFormat, SECTOR, StorageError};

use crate::wire;

/// Name of the journal's file in the cluster's folder.
pub(crate) const NAME: &str = "journal";
const FIRST_LINE: &[u8] = b"granary cluster journal 3\n";
const LINE_LIMIT: u64 = 256;
const HEADER: usize = 12;
/// Bytes of the length before each record of a group.
const LENGTH: usize = 4;
/// Bytes of records that go into one group, unless one record is longer.
const GROUP_WANTED: usize = 16 << 20;
/// The same for a rewrite, which has a record for every grain and must not need memory for all of them.
const REWRITTEN_GROUP: usize = 256 << 10;
/// A group of more bytes is damage: the longest record is a configuration of a thousand hosts.
const GROUP_MOST: usize = 128 << 20;
/// Bytes up to which a file isn't written anew.
const REWRITE_LEAST: u64 = 16 << 20;

/// A group that takes longer to become durable is worth a line in the log: others wait for this host's votes.
const SLOW: Duration = Duration::from_secs(1);

/// Orders to the journal's thread.
enum Order {
    Write { mark: u64, record: Vec<u8> },
    Rewrite(Box<dyn Iterator<Item = Vec<u8>> + Send>),
}

/// What the journal's thread has written since the last rewrite.
#[derive(Default)]
struct Written {
    /// Bytes in the file after the rewrite.
    base: AtomicU64,
    padding: AtomicU64,
}

/// The journal of one data folder; dropping it waits for ordered records.
pub(crate) struct Journal {
    orders: Option<mpsc::Sender<Order>>,
    thread: Option<JoinHandle<()>>,
    /// Bytes of records that were ordered since the last rewriting.
    appended: u64,
    written: Arc<Written>,
    /// Bytes of records that the thread hasn't synced yet.
    waiting: Arc<AtomicU64>,
}

impl Journal {
    /// Opens the journal, hands each record to `visit`, and starts the thread, which tells `durable` of marks. An error
    /// of the disk goes to `fatal`, which doesn't return outside of tests.
    pub(crate) fn open(
        dir: &Path,
        visit: &mut dyn FnMut(&[u8]) -> Result<(), StorageError>,
        durable: impl Fn(&[u64]) + Send + 'static,
        fatal: impl Fn(&str) + Send + 'static,
    ) -> Result<Journal, StorageError> {
        std::fs::create_dir_all(dir)?;
        let path = dir.join(NAME);
        let opened = OpenOptions::new().read(true).append(true).create(true).open(&path);
        let mut file = opened.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))?;
        let base = match replay(&path, &file, visit)? {
            Found::Nothing => {
                // Through a rename, because a torn write may leave noise in the whole sector.
                file = replace(dir, std::iter::empty())?;
                file.metadata()?.len()
            }
            Found::Sound(end) => {
                file.set_len(end as u64)?;
                end as u64
            }
            Found::Earlier(records) => {
                file = replace(dir, records.into_iter())?;
                file.metadata()?.len()
            }
        };
        file.sync_all()?;
        File::open(dir)?.sync_all()?;
        let (orders, ordered) = mpsc::channel();
        let folder = dir.to_owned();
        let waiting = Arc::<AtomicU64>::default();
        let unsynced = waiting.clone();
        let durable = move |marks: &[u64], bytes: u64| {
            unsynced.fetch_sub(bytes, Ordering::Relaxed);
            durable(marks);
        };
        let written = Arc::<Written>::default();
        written.base.store(base, Ordering::Relaxed);
        let counted = written.clone();
        let thread = threads::start("cluster-journal", move || {
            if let Err(error) = write(&folder, file, &ordered, &counted, &durable) {
                fatal(&format!("cannot write cluster/journal: {error}"));
            }
        })?;
        Ok(Journal {
            orders: Some(orders),
            thread: Some(thread),
            appended: 0,
            written,
            waiting,
        })
    }

    /// Orders a record to be written; its mark is told when all up to it is durable.
    pub(crate) fn append(&mut self, mark: u64, record: &[u8]) {
        let record = record.to_vec();
        let length = (record.len() + LENGTH) as u64;
        self.appended += length;
        self.waiting.fetch_add(length, Ordering::Relaxed);
        self.order(Order::Write { mark, record });
    }

    /// Returns whether the records should be written anew.
    pub(crate) fn needs_rewrite(&self) -> bool {
        let base = self.written.base.load(Ordering::Relaxed);
        let appended = self.appended + self.written.padding.load(Ordering::Relaxed);
        base + appended > REWRITE_LEAST && appended > 3 * base
    }

    /// Replaces all records that were appended so far with `records`. The journal's thread consumes the iterator: there
    /// is a record for every grain, and encoding them would stall the caller.
    pub(crate) fn rewrite(&mut self, records: impl Iterator<Item = Vec<u8>> + Send + 'static) {
        self.appended = 0;
        self.written.padding.store(0, Ordering::Relaxed);
        self.order(Order::Rewrite(Box::new(records)));
    }

    /// Counts the bytes of records that were ordered and aren't durable yet.
    pub(crate) fn waiting(&self) -> u64 {
        self.waiting.load(Ordering::Relaxed)
    }

    fn order(&self, order: Order) {
        if let Some(orders) = &self.orders {
            // The thread ends only after the disk has failed, and then the process does.
            let _ = orders.send(order);
        }
    }
}

impl Drop for Journal {
    fn drop(&mut self) {
        self.orders = None;
        if let Some(thread) = self.thread.take() {
            // The thread doesn't panic; nothing could be done about it here.
            let _ = thread.join();
        }
    }
}

/// Fails if a newer release wrote the journal in `dir`. Writes nothing, and leaves damage and I/O errors for
/// [`Journal::open`] to report.
pub(crate) fn check_format(dir: &Path) -> Result<(), StorageError> {
    let path = dir.join(NAME);
    let Ok(file) = File::open(&path) else { return Ok(()) };
    match replay(&path, &file, &mut |record| decode(dir, record).map(drop)) {
        Err(newer @ StorageError::NewerRelease(_)) => Err(newer),
        _ => Ok(()),
    }
}

/// Whether the journal in `dir`, which is in use, would fail a start or lose its end there. May take a second.
pub(crate) fn is_damaged(dir: &Path) -> bool {
    let path = dir.join(NAME);
    let sound_end = || {
        let file = File::open(&path).ok()?;
        // A group that is appended meanwhile would make the torn one before it look like damage.
        let len = file.metadata().ok()?.len();
        match replay(&path, file.take(len), &mut |_| Ok(())) {
            Ok(Found::Sound(end)) => Some((end, len as usize)),
            _ => None,
        }
    };
    match sound_end() {
        // A group that is being written is complete a moment later.
        Some((end, len)) if end < len => {
            std::thread::sleep(SLOW);
            sound_end().is_none_or(|(later, len)| later == end && later < len)
        }
        found => found.is_none(),
    }
}

/// Decodes a record of the journal in `dir`. Its checksum has matched, so an unknown record is newer, not damaged.
pub(crate) fn decode(dir: &Path, record: &[u8]) -> Result<ClusterRecord, StorageError> {
    wire::decode(record).ok_or_else(|| {
        let path = dir.join(NAME);
        StorageError::NewerRelease(format!(
            "{} contains records that this release cannot read",
            path.display()
        ))
    })
}

/// Encodes records as one group.
fn group(records: &[Vec<u8>]) -> Vec<u8> {
    let length: usize = records.iter().map(|record| LENGTH + record.len()).sum();
    let mut bytes = Vec::with_capacity(HEADER + length);
    bytes.extend_from_slice(&(length as u32).to_le_bytes());
    bytes.extend_from_slice(&[0; HEADER - LENGTH]);
    for record in records {
        bytes.extend_from_slice(&(record.len() as u32).to_le_bytes());
        bytes.extend_from_slice(record);
    }
    let sum = sum(&bytes[HEADER..]);
    bytes[LENGTH..HEADER].copy_from_slice(&sum);
    bytes
}

/// Bytes of zeros behind a first line or a group of `len` bytes.
fn padding(len: usize) -> usize {
    len.next_multiple_of(SECTOR) - len
}

fn pad(mut bytes: Vec<u8>) -> Vec<u8> {
    bytes.resize(bytes.len() + padding(bytes.len()), 0);
    bytes
}

fn sum(body: &[u8]) -> [u8; 8] {
    let mut sum = [0; 8];
    sum.copy_from_slice(&blake3::hash(body).as_bytes()[..8]);
    sum
}

/// Contents of a journal file.
enum Found {
    /// The file was never written to.
    Nothing,
    /// The sound groups end at this offset.
    Sound(usize),
    /// All records of a file in an earlier format.
    Earlier(Vec<Vec<u8>>),
}

/// Returns the body behind a length and a sum at the start of `bytes`, if it's sound.
fn sound(bytes: &[u8]) -> Option<&[u8]> {
    let length = u32::from_le_bytes(bytes.get(..LENGTH)?.try_into().ok()?) as usize;
    let body = bytes.get(HEADER..HEADER.checked_add(length)?)?;
    let is_sound = length > 0 && length <= GROUP_MOST && bytes[LENGTH..HEADER] == sum(body);
    is_sound.then_some(body)
}

/// Splits a group into records. Fails if the lengths don't fit, which nobody writes.
fn records<'a>(path: &Path, mut body: &'a [u8]) -> Result<Vec<&'a [u8]>, StorageError> {
    let mut found = Vec::new();
    while !body.is_empty() {
        let split = body.split_first_chunk::<LENGTH>();
        let split = split.and_then(|(length, rest)| rest.split_at_checked(u32::from_le_bytes(*length) as usize));
        let (record, rest) = split.ok_or_else(|| damaged(path, "invalid record lengths in a group"))?;
        found.push(record);
        body = rest;
    }
    Ok(found)
}

/// Hands all records of a file to `visit`.
fn replay(
    path: &Path,
    file: impl Read,
    visit: &mut dyn FnMut(&[u8]) -> Result<(), StorageError>,
) -> Result<Found, StorageError> {
    let (mut file, mut bytes) = (BufReader::new(file), Vec::new());
    (&mut file).take(LINE_LIMIT).read_until(b'\n', &mut bytes)?;
    if let Some(records) = earlier::read(path, &bytes, &mut file)? {
        records.iter().try_for_each(|record| visit(record))?;
        return Ok(Found::Earlier(records));
    }
    if bytes != FIRST_LINE {
        if FIRST_LINE.starts_with(&bytes) || earlier::is_torn_first_line(&bytes) {
            return Ok(Found::Nothing);
        }
        if let Some(newer) = NewerFormat::in_first_line("cluster journal", &bytes, FIRST_LINE) {
            return Err(newer.error(path));
        }
        return Err(damaged(path, "invalid header line"));
    }
    skip(&mut file, padding(bytes.len()))?;
    let end = each_sound(path, file, padding, &mut |body| {
        records(path, body)?.into_iter().try_for_each(&mut *visit)
    })?;
    Ok(Found::Sound(SECTOR + end))
}

fn skip(file: impl Read, bytes: usize) -> io::Result<()> {
    io::copy(&mut file.take(bytes as u64), &mut io::sink()).map(drop)
}

/// Hands sound bodies to `visit`, and returns where they end.
fn each_sound(
    path: &Path,
    mut file: impl Read,
    padding: fn(usize) -> usize,
    visit: &mut dyn FnMut(&[u8]) -> Result<(), StorageError>,
) -> Result<usize, StorageError> {
    let (mut end, mut bytes) = (0, Vec::new());
    loop {
        bytes.clear();
        (&mut file).take(HEADER as u64).read_to_end(&mut bytes)?;
        let length = bytes.first_chunk().map_or(0, |length| u32::from_le_bytes(*length));
        (&mut file).take(length.into()).read_to_end(&mut bytes)?;
        let Some(body) = sound(&bytes) else { break };
        visit(body)?;
        let padding = padding(bytes.len());
        skip(&mut file, padding)?;
        end += bytes.len() + padding;
    }
    file.read_to_end(&mut bytes)?;
    if (1..bytes.len()).any(|at| sound(&bytes[at..]).is_some()) {
        return Err(damaged(path, "checksum mismatch before the end of the journal"));
    }
    Ok(end)
}

fn damaged(path: &Path, what: &str) -> StorageError {
    StorageError::Corrupt(format!(
        "{}: {what}; this host cannot vote safely with an incomplete journal: wipe its data directory and join it as \
         a new host with --join",
        path.display()
    ))
}

/// Writes ordered records until the journal is dropped.
fn write(
    dir: &Path,
    mut file: File,
    ordered: &mpsc::Receiver<Order>,
    written: &Written,
    durable: &dyn Fn(&[u64], u64),
) -> io::Result<()> {
    let (mut records, mut marks, mut length) = (Vec::new(), Vec::new(), 0);
    while let Ok(first) = ordered.recv() {
        let mut next = Some(first);
        while let Some(order) = next {
            match order {
                Order::Write { mark, record } => {
                    length += record.len() + LENGTH;
                    records.push(record);
                    marks.push(mark);
                }
                Order::Rewrite(all) => {
                    // These records stand for all before, written or not.
                    records.clear();
                    file = replace(dir, all)?;
                    written.base.store(file.metadata()?.len(), Ordering::Relaxed);
                }
            }
            next = if length < GROUP_WANTED {
                ordered.try_recv().ok()
            } else {
                None
            };
        }
        if !records.is_empty() {
            let (began, group) = (Instant::now(), group(&records));
            written
                .padding
                .fetch_add(padding(group.len()) as u64, Ordering::Relaxed);
            file.write_all(&pad(group))?;
            syncs::timed(|| file.sync_data())?;
            if began.elapsed() > SLOW {
                let took_ms = began.elapsed().as_millis() as u64;
                tracing::warn!(
                    took_ms,
                    "slow disk: syncing the cluster journal delayed this host's votes"
                );
            }
        }
        durable(&marks, length as u64);
        records.clear();
        marks.clear();
        length = 0;
    }
    Ok(())
}

fn replace(dir: &Path, records: impl Iterator<Item = Vec<u8>>) -> io::Result<File> {
    let path: PathBuf = dir.join(format!("{NAME}.new"));
    let mut file = File::create(&path)?;
    file.write_all(&pad(FIRST_LINE.to_vec()))?;
    let (mut records, mut some, mut length) = (records.peekable(), Vec::new(), 0);
    while let Some(record) = records.next() {
        length += record.len();
        some.push(record);
        if length >= REWRITTEN_GROUP || records.peek().is_none() {
            file.write_all(&pad(group(&std::mem::take(&mut some))))?;
            length = 0;
        }
    }
    file.sync_all()?;
    std::fs::rename(&path, dir.join(NAME))?;
    File::open(dir)?.sync_all()?;
    OpenOptions::new().append(true).open(dir.join(NAME))
}

#[cfg(test)]
mod tests;

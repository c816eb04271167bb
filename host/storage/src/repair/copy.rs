//! The copy of the snapshot store: a file with every change to it, in order.
//!
//! sled's own recovery takes a damaged record for the end of a torn one and goes on without it. So a store that opens
//! may be stale or lack grains, and nothing says so. The copy does: it is checksummed throughout, written by ourselves,
//! and synced before the log is freed. A start compares the two, and makes a damaged or missing store anew from the
//! copy.
//!
//! ```text
//! file   = header (64 bytes), block*
//! header = magic: 8, salt: 16, host: 16, 0: 8, check: 16
//! block  = magic: u32, length of the payload: u32, round: u64, kind: u64, check: 16, payload, zeros up to the next multiple of 8
//! record = length of the key, key, 0 (removed) or 1, length of the value, value
//! ```
//!
//! Each block reaches the end of a sector: its payload ends with bytes of 0xff, which begin no record.
//!
//! Numbers are little-endian, lengths varints. A block's check is blake3 over the file's salt, the block's place, its
//! header and its payload. A *round* is what one flush of the store makes durable. Its changes are synced before its
//! end is written. So a bad block with a sound end behind it is damage; one without is left by a crash.
//!
//! **Not here:** comparing (`copied_heads`).

use std::io;
use std::sync::Arc;

use granary_core::codec::{Reader, put_bytes};
use granary_core::id::HostId;

use super::super::StorageError;
use super::super::files::{File, Files, SECTOR, UNFINISHED, join, list_finished};
use super::super::heads::{HeadChange, Table};
use crate::heads::value::HeadValue;
use crate::version::{NewerFormat, read_header};

pub(crate) const COPY_DIR: &str = "copy";
const MAGIC: [u8; 8] = *b"GRANCPY1";
const BLOCK_MAGIC: [u8; 4] = *b"CPB1";
const HEADER_LEN: usize = 64;
const BLOCK_HEADER_LEN: usize = 40;
/// Bytes after which a block is written: bounds the memory of a reader.
const BLOCK_BYTES: usize = 256 << 10;
/// The longest block: a longer claim is damage and must not reserve memory.
const BLOCK_LIMIT: usize = 64 << 20;

/// The number of a flush of the store, counted from 1.
pub(crate) type Round = u64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Changes = 0,
    /// The round is in the store, flushed.
    End = 1,
}

/// A copy that is being written.
pub(crate) struct Copy {
    file: Arc<dyn File>,
    pub(crate) number: u64,
    salt: [u8; 16],
    /// Where the next block goes.
    len: u64,
    /// Records that aren't in the file yet, behind room for the block's header.
    pending: Vec<u8>,
}

/// The outcome of reading a copy.
#[derive(Debug)]
pub(crate) struct Contents {
    pub(crate) host: HostId,
    /// The last round that has an end.
    pub(crate) ended: Round,
    /// Whether nothing follows the last end.
    pub(crate) clean: bool,
    /// Bytes up to the end of the last sound block.
    pub(crate) len: u64,
    /// The damage, if there is any.
    pub(crate) damage: Option<String>,
    number: u64,
    salt: [u8; 16],
}

/// Why a copy can't be read.
#[derive(Debug)]
pub(crate) enum CopyError {
    /// There is no copy.
    Missing,
    /// The damage, and the file.
    Damaged(String),
    Io(io::Error),
}

impl From<io::Error> for CopyError {
    fn from(error: io::Error) -> CopyError {
        CopyError::Io(error)
    }
}

impl From<CopyError> for StorageError {
    fn from(error: CopyError) -> StorageError {
        match error {
            CopyError::Missing => StorageError::Corrupt(format!(
                "the mirror in `{COPY_DIR}` is missing, so the snapshot store cannot be verified; run `granary \
                 repair` to rebuild the mirror"
            )),
            CopyError::Damaged(what) => StorageError::Corrupt(what),
            CopyError::Io(error) => StorageError::Io(error),
        }
    }
}

/// A change as the copy holds it.
pub(crate) struct CopiedChange<'a> {
    /// Whether the end of the round is in the file.
    pub(crate) ended: bool,
    pub(crate) key: &'a [u8],
    /// `None` when the key was removed.
    pub(crate) value: Option<&'a [u8]>,
}

impl Copy {
    /// Makes the `number`-th copy, which has its name, and counts, after [`Copy::publish`].
    pub(crate) fn create(files: &dyn Files, number: u64, host: HostId) -> io::Result<Copy> {
        files.make_dir(COPY_DIR)?;
        files.sync_dir("")?;
        let mut salt = [0; 16];
        getrandom::fill(&mut salt)
            .map_err(|error| io::Error::other(format!("cannot get random bytes from the operating system: {error}")))?;
        let file = files.create(&format!("{}{UNFINISHED}", path(number)))?;
        file.write_at(&encode_header(&salt, host), 0)?;
        Ok(Copy {
            file,
            number,
            salt,
            len: HEADER_LEN as u64,
            pending: Vec::new(),
        })
    }

    /// Gives a new copy its name, durably: from then on it counts.
    pub(crate) fn publish(&self, files: &dyn Files) -> io::Result<()> {
        self.file.sync()?;
        let name = path(self.number);
        files.rename(&format!("{name}{UNFINISHED}"), &name)?;
        files.sync_dir(COPY_DIR)
    }

    /// Paths of the copies before this one, which count no more.
    pub(crate) fn older(&self, files: &dyn Files) -> io::Result<Vec<String>> {
        let names = files.list(COPY_DIR)?.into_iter();
        let older = names.filter(|name| file_number(name).is_some_and(|number| number < self.number));
        Ok(older.map(|name| join(COPY_DIR, &name)).collect())
    }

    /// Goes on behind the last sound block.
    pub(crate) fn resume(files: &dyn Files, contents: &Contents) -> io::Result<Copy> {
        Ok(Copy {
            file: files.open(&path(contents.number))?,
            number: contents.number,
            salt: contents.salt,
            len: contents.len,
            pending: Vec::new(),
        })
    }

    /// Notes a change, for the next [`Copy::sync`] to write.
    pub(crate) fn note(&mut self, round: Round, change: &HeadChange) -> io::Result<()> {
        let (key, value) = change;
        put_bytes(&mut self.pending, key);
        match value {
            None => self.pending.push(0),
            Some(value) => {
                self.pending.push(1);
                put_bytes(&mut self.pending, value);
            }
        }
        if self.pending.len() >= BLOCK_BYTES {
            self.write_pending(round)?;
        }
        Ok(())
    }

    /// Makes all noted changes last.
    pub(crate) fn sync(&mut self, round: Round) -> io::Result<()> {
        self.write_pending(round)?;
        self.file.sync()
    }

    /// Notes durably that the store has flushed all changes of the round.
    pub(crate) fn end(&mut self, round: Round) -> io::Result<()> {
        self.write(round, Kind::End, &[])?;
        self.file.sync()
    }

    /// The copy's number, and the bytes that are written.
    pub(crate) fn written(&self) -> (u64, u64) {
        (self.number, self.len)
    }

    /// Bytes of the file.
    pub(crate) fn bytes(&self) -> u64 {
        self.len + self.pending.len() as u64
    }

    fn write_pending(&mut self, round: Round) -> io::Result<()> {
        if self.pending.is_empty() {
            return Ok(());
        }
        let mut pending = std::mem::take(&mut self.pending);
        let written = self.write(round, Kind::Changes, &pending);
        // Kept on an error: the block is written again at the same place.
        if written.is_ok() {
            pending.clear();
        }
        self.pending = pending;
        written
    }

    fn write(&mut self, round: Round, kind: Kind, payload: &[u8]) -> io::Result<()> {
        let unpadded = self.len as usize + BLOCK_HEADER_LEN + payload.len();
        let padded = [payload, &[0xff; SECTOR][..unpadded.next_multiple_of(SECTOR) - unpadded]].concat();
        let block = encode_block(&self.salt, self.len, round, kind, &padded);
        self.file.write_at(&block, self.len)?;
        self.len += block.len() as u64;
        Ok(())
    }
}

/// Whether the `number`-th copy has only sound blocks up to `len`. Calls `pace` between blocks, and returns true at once
/// if that returns false.
pub(crate) fn is_sound(files: &dyn Files, (number, len): (u64, u64), pace: &mut dyn FnMut() -> bool) -> bool {
    let Ok(file) = files.open(&path(number)) else {
        return false;
    };
    file.uncache(0, len);
    let Some((salt, _)) = read_header::<HEADER_LEN>(&*file).and_then(|header| decode_header(&header)) else {
        return false;
    };
    let mut at = HEADER_LEN as u64;
    while at < len && pace() {
        let Ok(Some((.., block_len))) = read_block(&*file, &salt, at, len) else {
            return false;
        };
        at += block_len;
    }
    true
}

/// Reads the newest copy and hands its changes on in order, each round after all of it was read. Damage is an error.
pub(crate) fn read(files: &dyn Files, visit: &mut dyn FnMut(CopiedChange<'_>)) -> Result<Contents, CopyError> {
    let contents = read_front(files, visit)?;
    match contents.damage {
        Some(damage) => Err(CopyError::Damaged(damage)),
        None => Ok(contents),
    }
}

/// As [`read`], but only stops at damage.
pub(crate) fn read_front(files: &dyn Files, visit: &mut dyn FnMut(CopiedChange<'_>)) -> Result<Contents, CopyError> {
    let Newest {
        number,
        file,
        salt,
        host,
    } = newest(files)?;
    let file_len = file.len()?;
    let mut contents = Contents {
        host,
        ended: 0,
        clean: true,
        len: HEADER_LEN as u64,
        damage: None,
        number,
        salt,
    };
    let mut open: Vec<Vec<u8>> = Vec::new();
    while let Some((round, kind, payload, len)) = read_block(&*file, &salt, contents.len, file_len)? {
        contents.len += len;
        match kind {
            Kind::Changes => open.push(payload),
            Kind::End => {
                open.drain(..).for_each(|payload| hand_on(true, &payload, visit));
                contents.ended = round;
            }
        }
    }
    if let Some(at) = later_end(&*file, &salt, contents.len, file_len)? {
        contents.damage = Some(format!(
            "the snapshot store mirror {} is damaged at byte {} (valid data follows at byte {at}); run `granary \
             repair` to rebuild it from the store",
            path(number),
            contents.len
        ));
    }
    contents.clean = open.is_empty() && contents.len == file_len;
    open.iter().for_each(|payload| hand_on(false, payload, visit));
    Ok(contents)
}

/// Returns the format of a copy, or of a head in it, if it is newer than ours.
pub(crate) fn newer_format(file: &dyn File) -> Option<NewerFormat> {
    let header = read_header::<HEADER_LEN>(file)?;
    let Some((salt, _)) = decode_header(&header) else {
        return NewerFormat::in_magic("mirror", header, &MAGIC, |ours| decode_header(ours).is_some());
    };
    let (mut at, file_len) = (HEADER_LEN as u64, file.len().ok()?);
    while let Some((_, _, payload, len)) = read_block(file, &salt, at, file_len).ok()? {
        let mut reader = Reader::new(&payload);
        while let Some((key, value)) = read_record(&mut reader) {
            if key.first() == Some(&Table::Grain.prefix())
                && let Some(newer) = value.and_then(HeadValue::newer_format)
            {
                return Some(newer);
            }
        }
        at += len;
    }
    None
}

/// The newest copy of the snapshot store.
struct Newest {
    number: u64,
    file: Arc<dyn File>,
    salt: [u8; 16],
    host: HostId,
}

fn newest(files: &dyn Files) -> Result<Newest, CopyError> {
    files.make_dir(COPY_DIR)?;
    let mut newest = None;
    for name in list_finished(files, COPY_DIR)? {
        let number = file_number(&name);
        let foreign = || {
            CopyError::Damaged(format!(
                "{COPY_DIR}/{name} is not a snapshot store mirror: move it out of the data directory"
            ))
        };
        newest = newest.max(Some(number.ok_or_else(foreign)?));
    }
    let number = newest.ok_or(CopyError::Missing)?;
    let file = files.open(&path(number))?;
    let mut header = [0; HEADER_LEN];
    if file.len()? >= HEADER_LEN as u64 {
        file.read_at(&mut header, 0)?;
    }
    let (salt, host) = decode_header(&header).ok_or_else(|| {
        CopyError::Damaged(format!(
            "the header of the snapshot store mirror {} is damaged; run `granary repair` to rebuild it from the store",
            path(number)
        ))
    })?;
    Ok(Newest {
        number,
        file,
        salt,
        host,
    })
}

fn hand_on(ended: bool, payload: &[u8], visit: &mut dyn FnMut(CopiedChange<'_>)) {
    let mut reader = Reader::new(payload);
    while let Some((key, value)) = read_record(&mut reader) {
        visit(CopiedChange { ended, key, value });
    }
}

fn read_record<'a>(reader: &mut Reader<'a>) -> Option<(&'a [u8], Option<&'a [u8]>)> {
    if reader.rest().is_empty() {
        return None;
    }
    let key = reader.bytes().ok()?;
    match reader.byte().ok()? {
        0 => Some((key, None)),
        _ => Some((key, Some(reader.bytes().ok()?))),
    }
}

type Block = (Round, Kind, Vec<u8>, u64);

/// The block at `at`, if a sound one starts there.
fn read_block(file: &dyn File, salt: &[u8; 16], at: u64, file_len: u64) -> io::Result<Option<Block>> {
    if at + BLOCK_HEADER_LEN as u64 > file_len {
        return Ok(None);
    }
    let mut header = [0; BLOCK_HEADER_LEN];
    file.read_at(&mut header, at)?;
    let len = u32::from_le_bytes(header[4..8].try_into().expect("4 bytes")) as usize;
    let end = at + (BLOCK_HEADER_LEN + len.next_multiple_of(8)) as u64;
    if header[..4] != BLOCK_MAGIC || len > BLOCK_LIMIT || end > file_len {
        return Ok(None);
    }
    let mut payload = vec![0; len];
    file.read_at(&mut payload, at + BLOCK_HEADER_LEN as u64)?;
    let word = |at: usize| u64::from_le_bytes(header[at..at + 8].try_into().expect("8 bytes"));
    let kind = match word(16) {
        0 => Kind::Changes,
        1 => Kind::End,
        _ => return Ok(None),
    };
    let sound = check(salt, at, &header[..24], &payload) == header[24..];
    Ok(sound.then(|| (word(8), kind, payload, end - at)))
}

/// Where behind `from` a sound end of a round starts.
fn later_end(file: &dyn File, salt: &[u8; 16], from: u64, file_len: u64) -> io::Result<Option<u64>> {
    const CHUNK: u64 = 1 << 20;
    let mut start = from + 8;
    while start < file_len {
        let mut chunk = vec![0; (file_len - start).min(CHUNK) as usize];
        file.read_at(&mut chunk, start)?;
        for (i, word) in chunk.as_chunks::<8>().0.iter().enumerate() {
            let at = start + i as u64 * 8;
            if word[..4] == BLOCK_MAGIC
                && let Some((_, Kind::End, ..)) = read_block(file, salt, at, file_len)?
            {
                return Ok(Some(at));
            }
        }
        start += CHUNK;
    }
    Ok(None)
}

fn check(salt: &[u8; 16], at: u64, header: &[u8], payload: &[u8]) -> [u8; 16] {
    let mut hasher = blake3::Hasher::new();
    hasher
        .update(salt)
        .update(&at.to_le_bytes())
        .update(header)
        .update(payload);
    let mut out = [0; 16];
    out.copy_from_slice(&hasher.finalize().as_bytes()[..16]);
    out
}

fn encode_block(salt: &[u8; 16], at: u64, round: Round, kind: Kind, payload: &[u8]) -> Vec<u8> {
    let mut block = Vec::with_capacity(BLOCK_HEADER_LEN + payload.len() + 8);
    block.extend_from_slice(&BLOCK_MAGIC);
    block.extend_from_slice(&(payload.len() as u32).to_le_bytes());
    block.extend_from_slice(&round.to_le_bytes());
    block.extend_from_slice(&(kind as u64).to_le_bytes());
    let check = check(salt, at, &block, payload);
    block.extend_from_slice(&check);
    block.extend_from_slice(payload);
    block.resize(block.len().next_multiple_of(8), 0);
    block
}

fn encode_header(salt: &[u8; 16], host: HostId) -> [u8; HEADER_LEN] {
    let mut out = [0; HEADER_LEN];
    out[..8].copy_from_slice(&MAGIC);
    out[8..24].copy_from_slice(salt);
    out[24..40].copy_from_slice(&host.0);
    let check = blake3::hash(&out[..48]);
    out[48..].copy_from_slice(&check.as_bytes()[..16]);
    out
}

fn decode_header(bytes: &[u8; HEADER_LEN]) -> Option<([u8; 16], HostId)> {
    let sound = bytes[..8] == MAGIC && blake3::hash(&bytes[..48]).as_bytes()[..16] == bytes[48..];
    let array = |at: usize| <[u8; 16]>::try_from(&bytes[at..at + 16]).expect("16 bytes");
    sound.then(|| (array(8), HostId(array(24))))
}

/// The newest copy's host.
pub(crate) fn host(files: &dyn Files) -> Result<HostId, CopyError> {
    Ok(newest(files)?.host)
}

/// The number that no copy has had yet.
pub(crate) fn next_number(files: &dyn Files) -> io::Result<u64> {
    files.make_dir(COPY_DIR)?;
    let numbers = files.list(COPY_DIR)?;
    Ok(numbers
        .iter()
        .filter_map(|name| file_number(name))
        .max()
        .map_or(1, |last| last + 1))
}

/// The path of the `number`-th copy.
pub(crate) fn path(number: u64) -> String {
    format!("{COPY_DIR}/{number:08}.copy")
}

fn file_number(name: &str) -> Option<u64> {
    let number = name.strip_suffix(".copy")?.parse().ok()?;
    (path(number) == join(COPY_DIR, name)).then_some(number)
}

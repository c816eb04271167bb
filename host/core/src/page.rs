//! Which bytes of a memory changed: patches of pages.
//!
//! A patch says "these ranges of this page now hold these bytes", over the page as it was before or over zeros. Ranges
//! are plain overwrites, not differences, so two patches of a page compose without the page itself. A checkpoint merges
//! a grain's deltas without its base image or its memory.
//!
//! ```text
//! patches = { page index: varint, over: u8 (0 = the page before, 1 = zeros), run*, end = 0 0 }
//! run     = skip: varint (bytes since the end of the last run), length: varint (>= 1), bytes
//! ```

use std::collections::BTreeMap;
use std::ops::Range;

use crate::codec::{DecodeError, Reader, put_varint};

/// A page's size in bytes: the kernel's unit of dirty tracking, not wasm's 64 KiB.
pub const PAGE_SIZE: usize = 4096;

/// A page's bytes.
pub type Page = [u8; PAGE_SIZE];

/// So many equal bytes end a run: starting another takes as many.
const GAP: usize = 4;

/// Bytes that are compared at once.
const LINE: usize = 64;

/// Most runs are pointers and counters. Up to this length, they are copied without calling `memcpy`.
const SHORT_RUN: usize = 16;

/// Bytes of a small turn's patch: room for them is made at once, not by doubling from eight.
const USUAL: usize = 192;
/// Likewise for a small grain's first turn, which changes several pages for the first time.
const USUAL_FIRST: usize = 1024;

/// The page that a patch is laid over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Over {
    /// The page as it was before.
    Previous,
    /// A page of zeros: the patch holds the whole page.
    Zeros,
}

/// Patches of any number of pages, in their stored form. Always well-formed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Patches {
    bytes: Vec<u8>,
}

/// One page's patch.
#[derive(Clone, Copy, Debug)]
pub struct Patch<'a> {
    /// Which page, counted from the memory's start.
    pub index: u32,
    /// The page that the patch is laid over.
    pub over: Over,
    runs: Reader<'a>,
}

impl Patches {
    /// No patches.
    pub fn new() -> Patches {
        Patches::default()
    }

    /// Takes the stored form after checking all of it: every run lies inside its page.
    pub fn from_bytes(bytes: &[u8]) -> Result<Patches, DecodeError> {
        let mut reader = Reader::new(bytes);
        while !reader.is_empty() {
            let patch = read_patch(&mut reader)?;
            debug_assert!(patch.runs().count() < PAGE_SIZE);
        }
        Ok(Patches { bytes: bytes.to_vec() })
    }

    /// Adds the patch that turns `before` into `after`. Returns whether they differed; equal pages add nothing.
    pub fn push_changes(&mut self, index: u32, before: &Page, after: &Page) -> bool {
        self.push(index, Over::Previous, before, after)
    }

    /// Adds the whole page, for when its bytes before aren't known. Zeros take no room.
    pub fn push_whole(&mut self, index: u32, page: &Page) {
        self.push(index, Over::Zeros, &[0; PAGE_SIZE], page);
    }

    /// Adds all of `other`'s patches after these.
    pub fn append(&mut self, other: &Patches) {
        self.bytes.extend_from_slice(&other.bytes);
    }

    /// Gives back the room for more, for patches that are kept for long.
    pub fn shrink_to_fit(&mut self) {
        self.bytes.shrink_to_fit();
    }

    /// The stored form.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Whether nothing changed.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// The patches in the order in which they apply.
    pub fn iter(&self) -> impl Iterator<Item = Patch<'_>> {
        let mut reader = Reader::new(&self.bytes);
        std::iter::from_fn(move || {
            (!reader.is_empty()).then(|| read_patch(&mut reader).expect("checked when it was made"))
        })
    }

    /// Writes the patches into `memory`. Pages beyond its end are an error; pages before that one are written.
    pub fn apply(&self, memory: &mut [u8]) -> Result<(), DecodeError> {
        // Not through `iter`, which reads each patch once more to find its end.
        let mut reader = Reader::new(&self.bytes);
        while !reader.is_empty() {
            let (index, over) = read_header(&mut reader)?;
            let page = memory
                .get_mut(index as usize * PAGE_SIZE..)
                .and_then(<[u8]>::first_chunk_mut);
            let page = page.ok_or(DecodeError {
                expected: "a page inside the memory",
                bytes_left: 0,
            })?;
            lay(over, &mut reader, page);
        }
        Ok(())
    }

    /// Copies the bytes that the patch of one page covers from `base`, which undoes it.
    pub fn revert(&self, base: &Page, page: &mut Page) {
        let mut reader = Reader::new(&self.bytes);
        let (_, over) = read_header(&mut reader).expect("checked when it was made");
        if over == Over::Zeros {
            *page = *base;
        }
        let mut at = 0;
        while let Some((offset, run)) = read_run(&mut reader, at).expect("checked when it was made") {
            at = offset + run.len();
            copy_run(&mut page[offset..at], &base[offset..at]);
        }
    }

    /// Adds the patch from `base` with `patch` laid over it to `after`. If they differ, returns the patch from `base` to
    /// `after`, as page 0. Only the lines in which either differs from the base are looked at twice.
    pub fn push_over_patch(&mut self, index: u32, (base, patch): (&Page, &Patches), after: &Page) -> Option<Patches> {
        let mut patched;
        let (before, patched_lines) = if patch.is_empty() {
            (base, 0)
        } else {
            patched = *base;
            let mut reader = Reader::new(&patch.bytes);
            let (_, over) = read_header(&mut reader).expect("checked when it was made");
            let lines = lay(over, &mut reader, &mut patched);
            (&patched, lines)
        };
        // Most written pages are as they were, and `memcmp` may use wider instructions than this crate is compiled for.
        if before == after {
            return None;
        }
        let lines = differing_lines(base, after);
        self.bytes.reserve(match patch.is_empty() {
            true => USUAL_FIRST.saturating_sub(self.bytes.len()),
            false => 2 * USUAL + patch.bytes.len(), // For both patches at once.
        });
        let first = self.bytes.len();
        self.push_lines(index, Over::Previous, (before, after), lines | patched_lines);
        if patch.is_empty() {
            // Both patches are the same, apart from their page's index.
            let mut reader = Reader::new(&self.bytes[first..]);
            reader.varint::<u32>().expect("just written");
            let bytes = [&[0], reader.rest()].concat();
            return Some(Patches { bytes });
        }
        // Made in the spare room here, so that the copy has its final size: it is kept while the grain is parked.
        let start = self.bytes.len();
        self.push_lines(0, Over::Previous, (base, after), lines);
        let bytes = self.bytes[start..].to_vec();
        self.bytes.truncate(start);
        Some(Patches { bytes })
    }

    fn push(&mut self, index: u32, over: Over, before: &Page, after: &Page) -> bool {
        self.push_lines(index, over, (before, after), differing_lines(before, after))
    }

    /// The pages are equal outside of `lines`.
    fn push_lines(&mut self, index: u32, over: Over, (before, after): (&Page, &Page), mut lines: u64) -> bool {
        if lines == 0 && over == Over::Previous {
            return false;
        }
        let start = self.bytes.len();
        self.bytes.reserve(USUAL);
        put_varint(&mut self.bytes, index);
        self.bytes.push(over as u8);
        let (mut run, mut written) = (0..0, 0);
        while lines != 0 {
            let line = lines.trailing_zeros() as usize;
            lines &= lines - 1;
            let mut bytes = without_gaps(differing_bytes(&before.as_chunks().0[line], &after.as_chunks().0[line]));
            while bytes != 0 {
                let first = bytes.trailing_zeros();
                let (from, len) = (line * LINE + first as usize, (bytes >> first).trailing_ones() as usize);
                // Clears the lowest run of ones.
                bytes &= bytes.wrapping_add(1 << first);
                if run.is_empty() || from - run.end >= GAP {
                    written = self.put_run(after, run, written);
                    run = from..from;
                }
                run.end = from + len;
            }
        }
        if run.is_empty() && over == Over::Previous {
            self.bytes.truncate(start);
            return false;
        }
        self.put_run(after, run, written);
        self.bytes.extend_from_slice(&[0, 0]);
        true
    }

    /// `written` is the end of the last run, and so is the result.
    fn put_run(&mut self, page: &Page, run: Range<usize>, written: usize) -> usize {
        if run.is_empty() {
            return written;
        }
        put_varint(&mut self.bytes, (run.start - written) as u32);
        put_varint(&mut self.bytes, run.len() as u32);
        match page[run.start..]
            .first_chunk::<SHORT_RUN>()
            .filter(|_| run.len() <= SHORT_RUN)
        {
            Some(chunk) => {
                self.bytes.extend_from_slice(chunk);
                self.bytes.truncate(self.bytes.len() - SHORT_RUN + run.len());
            }
            None => self.bytes.extend_from_slice(&page[run.clone()]),
        }
        run.end
    }
}

impl<'a> Patch<'a> {
    /// Changes `page` by the patch.
    pub fn lay(&self, page: &mut Page) {
        lay(self.over, &mut self.runs.clone(), page);
    }

    /// Offset in the page and bytes of each run, in rising order.
    pub fn runs(&self) -> impl Iterator<Item = (usize, &'a [u8])> + use<'a> {
        let mut reader = self.runs;
        let mut at = 0;
        std::iter::from_fn(move || {
            let run = read_run(&mut reader, at).expect("checked when it was made")?;
            at = run.0 + run.1.len();
            Some(run)
        })
    }
}

/// Applies the runs of one patch, and leaves `runs` behind them. Returns a bit for each line that it has written to.
fn lay(over: Over, runs: &mut Reader<'_>, page: &mut Page) -> u64 {
    let (mut at, mut lines) = (0, 0);
    if over == Over::Zeros {
        page.fill(0);
        lines = u64::MAX;
    }
    while let Some((offset, run)) = read_run(runs, at).expect("checked when it was made") {
        at = offset + run.len();
        copy_run(&mut page[offset..at], run);
        lines |= bits(offset / LINE..at.div_ceil(LINE));
    }
    lines
}

/// Two overlapping copies of a fixed size cover any length up to twice that.
fn copy_run(to: &mut [u8], from: &[u8]) {
    fn ends<const N: usize>(to: &mut [u8], from: &[u8]) {
        let last = from.len() - N;
        to[..N].copy_from_slice(&from[..N]);
        to[last..last + N].copy_from_slice(&from[last..last + N]);
    }
    match from.len() {
        1 => to[0] = from[0],
        2..4 => ends::<2>(to, from),
        4..8 => ends::<4>(to, from),
        8..=SHORT_RUN => ends::<8>(to, from),
        _ => to.copy_from_slice(from),
    }
}

/// A word with these bits set. The range must not be empty.
fn bits(range: Range<usize>) -> u64 {
    u64::MAX >> (64 - range.len()) << range.start
}

fn read_header(reader: &mut Reader<'_>) -> Result<(u32, Over), DecodeError> {
    let index = reader.varint()?;
    match reader.byte()? {
        0 => Ok((index, Over::Previous)),
        1 => Ok((index, Over::Zeros)),
        _ => Err(reader.error("a patch base of 0 or 1")),
    }
}

fn read_patch<'a>(reader: &mut Reader<'a>) -> Result<Patch<'a>, DecodeError> {
    let (index, over) = read_header(reader)?;
    let patch = Patch {
        index,
        over,
        runs: *reader,
    };
    let mut at = 0;
    while let Some((offset, run)) = read_run(reader, at)? {
        at = offset + run.len();
    }
    Ok(patch)
}

/// The next run behind byte `at` of the page, or `None` at the patch's end.
#[inline]
fn read_run<'a>(reader: &mut Reader<'a>, at: usize) -> Result<Option<(usize, &'a [u8])>, DecodeError> {
    let (skip, len): (u32, u32) = (reader.varint()?, reader.varint()?);
    if len == 0 {
        return if skip == 0 {
            Ok(None)
        } else {
            Err(reader.error("the end of a patch"))
        };
    }
    let offset = at + skip as usize;
    if offset + len as usize > PAGE_SIZE {
        return Err(reader.error("a run inside its page"));
    }
    Ok(Some((offset, reader.take(len as usize)?)))
}

/// A bit for each line that differs. Most of a page is equal.
fn differing_lines(before: &Page, after: &Page) -> u64 {
    let lines = before.as_chunks().0.iter().zip(after.as_chunks().0).enumerate();
    lines.fold(0, |all, (line, (before, after))| {
        all | u64::from(differ(before, after)) << line
    })
}

/// A bit for each byte that differs.
fn differing_bytes(before: &[u8; LINE], after: &[u8; LINE]) -> u64 {
    const LOW: u64 = u64::from_ne_bytes([0x7f; 8]);
    // Multiplying by this moves the top bits of all bytes into the top byte.
    const GATHER: u64 = 0x0002_0408_1020_4081;
    let words = before
        .as_chunks::<8>()
        .0
        .iter()
        .zip(after.as_chunks::<8>().0)
        .enumerate();
    words.fold(0, |all, (word, (before, after))| {
        let changed = u64::from_le_bytes(*before) ^ u64::from_le_bytes(*after);
        let nonzero = (((changed & LOW) + LOW) | changed) & !LOW;
        all | (nonzero.wrapping_mul(GATHER) >> 56) << (word * 8)
    })
}

/// Fills the gaps of fewer than [`GAP`] bits, except at the top of the word.
fn without_gaps(bits: u64) -> u64 {
    let widened = (0..GAP).fold(0, |all, shift| all | bits << shift);
    (0..GAP).fold(u64::MAX, |all, shift| all & widened >> shift) | bits
}

/// Without a branch for each word the compiler makes a few wide instructions of this; a comparison of slices would be a
/// call.
fn differ(before: &[u8; LINE], after: &[u8; LINE]) -> bool {
    let (before, after) = (before.as_chunks::<8>().0, after.as_chunks::<8>().0);
    let words = before.iter().zip(after);
    let differences = words.map(|(b, a)| u64::from_ne_bytes(*b) ^ u64::from_ne_bytes(*a));
    differences.fold(0, |all, one| all | one) != 0
}

/// Merges patches page by page, without the pages that they lie over.
#[derive(Debug, Default)]
pub struct PatchMerge {
    pages: BTreeMap<u32, Overlay>,
}

/// The known bytes of a page, with a bit for each.
#[derive(Debug)]
struct Overlay {
    page: Box<Page>,
    known: Box<[u64; PAGE_SIZE / 64]>,
    over: Over,
}

impl PatchMerge {
    /// Nothing merged yet.
    pub fn new() -> PatchMerge {
        PatchMerge::default()
    }

    /// Lays `patches` over what is merged so far.
    pub fn add(&mut self, patches: &Patches) {
        for patch in patches.iter() {
            let overlay = self.pages.entry(patch.index).or_insert_with(Overlay::unknown);
            if patch.over == Over::Zeros {
                *overlay = Overlay {
                    over: Over::Zeros,
                    ..Overlay::unknown()
                };
            }
            for (offset, run) in patch.runs() {
                overlay.lay(offset, run);
            }
        }
    }

    /// The merged patches: one a page, in page order.
    pub fn patches(&self) -> Patches {
        let mut out = Patches::new();
        for (index, overlay) in &self.pages {
            overlay.write(*index, &mut out.bytes);
        }
        out
    }
}

impl Overlay {
    fn unknown() -> Overlay {
        Overlay {
            page: Box::new([0; PAGE_SIZE]),
            known: Box::new([0; PAGE_SIZE / 64]),
            over: Over::Previous,
        }
    }

    fn lay(&mut self, offset: usize, run: &[u8]) {
        let end = offset + run.len();
        copy_run(&mut self.page[offset..end], run);
        for word in offset / 64..end.div_ceil(64) {
            self.known[word] |= bits(offset.saturating_sub(word * 64)..(end - word * 64).min(64));
        }
    }

    /// The first byte at or after `at` that is known, or the first that isn't.
    fn next(&self, at: usize, is_known: bool) -> Option<usize> {
        let mut words = self.known.iter().enumerate().skip(at / 64);
        words.find_map(|(nth, known)| {
            let wanted = if is_known { *known } else { !*known };
            let wanted = wanted & u64::MAX << at.saturating_sub(nth * 64);
            (wanted != 0).then(|| nth * 64 + wanted.trailing_zeros() as usize)
        })
    }

    fn write(&self, index: u32, out: &mut Vec<u8>) {
        put_varint(out, index);
        out.push(self.over as u8);
        let (mut at, mut written) = (0, 0);
        while let Some(from) = self.next(at, true) {
            let to = self.next(from, false).unwrap_or(PAGE_SIZE);
            put_varint(out, (from - written) as u32);
            put_varint(out, (to - from) as u32);
            out.extend_from_slice(&self.page[from..to]);
            (at, written) = (to, to);
        }
        out.extend_from_slice(&[0, 0]);
    }
}

#[cfg(test)]
mod tests;

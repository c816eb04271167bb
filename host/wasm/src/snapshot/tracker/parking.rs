//! Takes a tracker's pages out of their memory, as differences from the base image, and puts them into another memory.
//!
//! Committed content and what reads have changed since are kept apart. Otherwise the next commit would miss the latter.
//!
//! **Not here:** which memory they go into, and how it becomes the base image again ([`pool`](crate::pool)).

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use granary_core::codec::{DecodeError, Reader, put_bytes, put_varint};
use granary_core::commit::Delta;
use granary_core::page::{PAGE_SIZE, Page, Patches};

use super::{Known, Tracker, Was, is_dead, page};
use crate::snapshot::dirty::{Tracking, written_ever};
use crate::snapshot::{BaseImage, Span};

/// Copying a page takes about as long as decoding the runs in so many bytes of a patch.
const REVERTED_BY_RUNS: usize = 96;

/// The pages in which a memory differs from its base image.
#[derive(Debug, Default)]
pub(crate) struct ParkedPages {
    /// The committed content, in rising order. Each is [`Was::Short`], of any length, or [`Was::Unknown`].
    known: Vec<Known>,
    /// Changes that no commit holds. They lie over the committed content, or over the base where that is unknown.
    uncommitted: Patches,
}

/// What a memory needs in order to be the base image again, once [`ParkedPages::revert`] has run.
#[derive(Debug)]
pub(crate) struct Touched {
    /// How many pages were written or differed.
    pub(crate) count: usize,
    /// Those that may still differ.
    pub(crate) unreverted: Vec<u32>,
    /// The tracker's buffer for scans, which the instance's next grain reuses.
    pub(crate) found: Vec<u32>,
}

/// When a memory is small enough to be parked.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ParkingLimits {
    /// So many pages may differ in any way.
    pub(crate) dense_pages: usize,
    /// So many may differ if parking at least halves the memory that they and the base image take.
    pub(crate) sparse_pages: usize,
    /// So many may have been written, even if they no longer differ.
    pub(crate) written_pages: usize,
}

impl ParkedPages {
    /// The pages that `parts` make of `base`, all committed.
    pub(crate) fn of(base: &BaseImage, parts: &[Delta]) -> ParkedPages {
        let mut pages: BTreeMap<u32, Box<Page>> = BTreeMap::new();
        for patch in parts.iter().flat_map(|part| part.patches.iter()) {
            let page = pages.entry(patch.index);
            patch.lay(page.or_insert_with(|| Box::new(*base.page(patch.index))));
        }
        let known = pages
            .iter()
            .map(|(index, page)| parked(*index, difference(base, *index, page)));
        ParkedPages {
            known: known.filter(|known| !matches!(known.was, Was::Base)).collect(),
            uncommitted: Patches::new(),
        }
    }

    /// Writes the pages into a memory that holds the base image.
    pub(crate) fn apply(&self, memory: &mut [u8]) -> Result<(), DecodeError> {
        for known in &self.known {
            let start = known.index as usize * PAGE_SIZE;
            let page = memory.get_mut(start..start + PAGE_SIZE).ok_or(DecodeError {
                expected: "a page inside the memory",
                bytes_left: 0,
            })?;
            if let Was::Short(patch) = &known.was {
                patch.apply(page)?;
            }
        }
        self.uncommitted.apply(memory)
    }

    /// Undoes the committed patches in the memory that they were taken from. That is much less work than comparing pages.
    pub(crate) fn revert(&self, base: &BaseImage, memory: &mut [u8]) {
        let pages = memory.as_chunks_mut::<PAGE_SIZE>().0;
        for known in &self.known {
            let Was::Short(patch) = &known.was else { continue };
            let (base, page) = (base.page(known.index), &mut pages[known.index as usize]);
            match patch.as_bytes().len() {
                ..=REVERTED_BY_RUNS => patch.revert(base, page),
                _ => *page = *base,
            }
        }
    }

    /// Bytes of the heap that the pages take.
    pub(crate) fn heap_bytes(&self) -> usize {
        let patches: usize = self.known.iter().map(|known| patch_bytes(&known.was)).sum();
        self.known.capacity() * size_of::<Known>() + patches + self.uncommitted.as_bytes().len()
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.known.len() as u64);
        for known in &self.known {
            put_varint(out, known.index);
            // A patch is never empty, so no bytes stand for unknown content.
            match &known.was {
                Was::Short(patch) => put_bytes(out, patch.as_bytes()),
                _ => put_bytes(out, &[]),
            }
        }
        put_bytes(out, self.uncommitted.as_bytes());
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<ParkedPages, DecodeError> {
        let mut known: Vec<Known> = Vec::new();
        for _ in 0..reader.varint::<u64>()? {
            let index = reader.varint()?;
            if known.last().is_some_and(|last| last.index >= index) {
                return Err(reader.error("pages in rising order"));
            }
            let was = match reader.bytes()? {
                [] => Was::Unknown,
                bytes => Was::Short(Patches::from_bytes(bytes)?),
            };
            known.push(parked(index, was));
        }
        let uncommitted = Patches::from_bytes(reader.bytes()?)?;
        Ok(ParkedPages { known, uncommitted })
    }
}

impl Tracker {
    /// Follows a memory of `len` bytes to which `pages` were applied after it had been armed. Applying them has made
    /// them hot. `found` is a buffer for scans.
    pub(crate) fn unpark(
        tracking: &Arc<Tracking>,
        base: &Arc<BaseImage>,
        pages: ParkedPages,
        len: usize,
        found: Vec<u32>,
    ) -> Tracker {
        let unknown = pages.known.iter().filter(|known| matches!(known.was, Was::Unknown));
        Tracker {
            tracking: Arc::clone(tracking),
            base: Arc::clone(base),
            left: unknown.map(|known| known.index).collect(),
            known: pages.known,
            armed: len / PAGE_SIZE,
            copies: 0,
            keeps_cold_copies: false,
            found,
        }
    }

    /// Takes the pages that differ from the base out of the tracker, which is useless afterwards. Beyond `limits` it
    /// returns nothing and goes on as before.
    ///
    /// `is_collected`: nothing has touched the memory or the tracker since [`Tracker::collect`], whose scan still holds.
    pub(crate) fn park(
        &mut self,
        span: &Span<'_>,
        is_collected: bool,
        limits: ParkingLimits,
    ) -> io::Result<Option<(ParkedPages, Touched)>> {
        let differs = |known: &&Known| !matches!(known.was, Was::Base);
        let mut pages = self.known.iter().filter(differs).count();
        if pages > limits.sparse_pages {
            return Ok(None);
        }
        let mut written = std::mem::take(&mut self.found);
        if !is_collected {
            written.clear();
            self.tracking.dirty.scan(span, 0..self.armed, &mut written)?;
            written_ever(span, self.armed..span.bytes.len() / PAGE_SIZE, &mut written)?;
        }
        if written.len() > limits.written_pages {
            return Ok(None);
        }
        // Pages that a collection has protected again differ from the base, but no scan finds them.
        let mut touched = Vec::with_capacity(self.known.len() + written.len());
        touched.extend(self.known.iter().map(|known| known.index));
        touched.extend_from_slice(&written);
        touched.sort_unstable();
        touched.dedup();

        // The unreverted pages are moved to the front of `touched`.
        let (mut uncommitted, mut replacements, mut unreverted) = (Patches::new(), Vec::new(), 0);
        let count = touched.len();
        for next in 0..count {
            let index = touched[next];
            let at = self.known.binary_search_by_key(&index, |known| known.index).ok();
            let was = at.map_or(&Was::Base, |at| &self.known[at].was);
            let is_live = !is_dead(span, index);
            let is_written = || written.binary_search(&index).is_ok() || self.left.binary_search(&index).is_ok();
            let may_differ = is_live && !is_collected && is_written();
            let now = page(span, index);
            let mut is_unreverted = !is_live || matches!(was, Was::Unknown);
            if may_differ {
                let is_changed = match was {
                    Was::Base | Was::Unknown => uncommitted.push_changes(index, self.base.page(index), now),
                    Was::Short(patch) => uncommitted.push_changes(index, &self.patched(index, patch), now),
                    Was::Copy(copy) => uncommitted.push_changes(index, copy, now),
                };
                is_unreverted |= is_changed;
                pages += usize::from(is_changed && matches!(was, Was::Base));
                if pages > limits.sparse_pages {
                    return Ok(None);
                }
            }
            if is_unreverted {
                touched[unreverted] = index;
                unreverted += 1;
            }
            let committed = match was {
                Was::Copy(copy) => Some(&**copy),
                Was::Unknown if is_live && !may_differ => Some(now),
                _ => None,
            };
            replacements.extend(at.zip(committed.map(|page| difference(&self.base, index, page))));
        }
        if pages > limits.dense_pages {
            let kept = self.known.iter().map(|known| &known.was);
            let patches = kept.chain(replacements.iter().map(|(_, was)| was)).map(patch_bytes);
            if 2 * (patches.sum::<usize>() + uncommitted.as_bytes().len()) > (self.base.len() + pages) * PAGE_SIZE {
                return Ok(None);
            }
        }
        uncommitted.shrink_to_fit();
        let known = self.take_known(replacements);
        touched.truncate(unreverted);
        let touched = Touched {
            count,
            unreverted: touched,
            found: written,
        };
        Ok(Some((ParkedPages { known, uncommitted }, touched)))
    }

    /// The known pages that differ from the base, without spare room. `replacements` has new content by position.
    fn take_known(&mut self, replacements: Vec<(usize, Was)>) -> Vec<Known> {
        let mut all = std::mem::take(&mut self.known);
        for (at, was) in replacements {
            all[at].was = was;
        }
        all.retain(|known| !matches!(known.was, Was::Base));
        for known in &mut all {
            *known = parked(known.index, std::mem::replace(&mut known.was, Was::Base));
        }
        all.shrink_to_fit();
        all
    }
}

/// A page as it is kept while parked, and followed afterwards.
fn parked(index: u32, mut was: Was) -> Known {
    let mut quiet = None;
    if let Was::Short(patch) = &mut was {
        patch.shrink_to_fit();
        quiet = Some(0);
    }
    Known { index, was, quiet }
}

/// A page as its difference from the base, however long that is.
fn difference(base: &BaseImage, index: u32, page: &Page) -> Was {
    let mut patch = Patches::new();
    match patch.push_changes(0, base.page(index), page) {
        true => Was::Short(patch),
        false => Was::Base,
    }
}

fn patch_bytes(was: &Was) -> usize {
    match was {
        Was::Short(patch) => patch.as_bytes().len(),
        _ => 0,
    }
}

//! Follows one grain's memory: which pages differ from its last commit, and by what.
//!
//! For each page the tracker knows the committed content: the base image's page, a short difference from it, a copy, or
//! nothing. In the last case the page is saved whole when it changes next.
//!
//! A written page is **hot**: it stays writable, and every collection compares it with its committed content. The
//! comparison takes some hundred nanoseconds. Protecting the page again takes a system call, an interrupt of the other
//! processors and a fault with the next write. Allocators write to the same pages in every turn and often leave them as
//! they were, so "written" without "changed" is common.
//!
//! A page is kept as a short difference from the base, and as a copy only when the difference is long. Most grains are
//! called rarely and shouldn't pay for copies. After some collections without a change a page is protected again
//! (**cold**).
//!
//! Uncollected pages (after read-only turns) stay marked and join the next collection. The marks are the process' own:
//! one that takes a memory over is told which pages these are.

pub(super) mod parking;
mod undo;

use std::io;
use std::ops::Range;
use std::sync::Arc;

use granary_core::commit::Delta;
use granary_core::page::{PAGE_SIZE, Page, Patches};

use super::dirty::{Tracking, written_ever};
use super::image::ZEROS;
use super::{BaseImage, Span};

/// The longest difference from the base that is kept, in bytes: a quarter of a page. Longer ones take a copy.
const SHORT: usize = 1024;
/// Pages that a scan of a small grain finds: room for them is made at once.
const USUAL_PAGES: usize = 32;

/// Follows one grain's memory.
#[derive(Debug)]
pub struct Tracker {
    tracking: Arc<Tracking>,
    base: Arc<BaseImage>,
    /// Pages that are hot or weren't committed as the base has them, in the order of their index.
    known: Vec<Known>,
    /// Pages that the process before left uncollected, in rising order.
    left: Vec<u32>,
    /// How many pages are armed. Later ones came by growing since the last collection.
    armed: usize,
    /// How many pages are [`Was::Copy`].
    copies: usize,
    /// Whether a page keeps its copy when it cools, so that a write to it can be undone.
    keeps_cold_copies: bool,
    /// For scans; kept to save allocations.
    found: Vec<u32>,
}

/// A page that is hot or differs from the base.
#[derive(Debug)]
struct Known {
    index: u32,
    was: Was,
    /// For a hot page: how many collections have found it unchanged.
    quiet: Option<u8>,
}

/// A page's committed content.
#[derive(Debug)]
enum Was {
    /// The base's page.
    Base,
    /// The base's page with this patch.
    Short(Patches),
    /// This page.
    Copy(Box<Page>),
    /// Not kept. Such a page is never hot, since there's nothing to compare it with.
    Unknown,
}

impl Was {
    /// For a page with this difference from the base.
    fn of(patch: Patches) -> Was {
        match patch.as_bytes().len() {
            0 => Was::Base,
            1..=SHORT => Was::Short(patch),
            _ => Was::Unknown,
        }
    }
}

impl Tracker {
    /// Follows a memory that now holds `base` with `parts` applied, on which nothing else has run.
    pub fn arm(
        tracking: &Arc<Tracking>,
        span: &Span<'_>,
        base: &Arc<BaseImage>,
        parts: &[Delta],
    ) -> io::Result<Tracker> {
        let mut changed: Vec<u32> = parts
            .iter()
            .flat_map(|part| part.patches.iter())
            .map(|patch| patch.index)
            .collect();
        changed.sort_unstable();
        changed.dedup();
        Tracker::begin(tracking, span, base, &changed, Vec::new())
    }

    /// Follows a memory that another process has followed, and that nothing has run on since. `left` are the pages that
    /// were [`uncollected`](Tracker::uncollected) there.
    pub fn resume(
        tracking: &Arc<Tracking>,
        span: &Span<'_>,
        base: &Arc<BaseImage>,
        left: Vec<u32>,
    ) -> io::Result<Tracker> {
        let pages = span.bytes.len() / PAGE_SIZE;
        if left.last().is_some_and(|last| *last as usize >= pages) || !left.is_sorted() {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "pages beyond the end of memory",
            ));
        }
        let mut written = left.clone();
        written_ever(span, 0..pages, &mut written)?;
        written.sort_unstable();
        written.dedup();
        Tracker::begin(tracking, span, base, &written, left)
    }

    /// Follows a memory in which pages other than `changed` are the base's.
    fn begin(
        tracking: &Arc<Tracking>,
        span: &Span<'_>,
        base: &Arc<BaseImage>,
        changed: &[u32],
        left: Vec<u32>,
    ) -> io::Result<Tracker> {
        let mut tracker = Tracker {
            tracking: Arc::clone(tracking),
            base: Arc::clone(base),
            known: Vec::new(),
            left,
            armed: 0,
            copies: 0,
            keeps_cold_copies: false,
            found: Vec::new(),
        };
        for &index in changed {
            let page = page(span, index);
            let was = if tracker.left.binary_search(&index).is_ok() {
                Was::Unknown
            } else if tracking.dirty.sees_writes() {
                tracker.shorten(index, page)
            } else {
                tracker.copy(page).expect("comparing gets every copy that it needs")
            };
            if !matches!(was, Was::Base) {
                let quiet = None;
                tracker.known.push(Known { index, was, quiet });
            }
        }
        tracker.armed = span.bytes.len() / PAGE_SIZE;
        tracking.dirty.arm(span, 0..tracker.armed)?;
        Ok(tracker)
    }

    /// The pages whose changes no collection has taken, in rising order. Nothing changes for the next collection.
    pub fn uncollected(&self, span: &Span<'_>) -> io::Result<Vec<u32>> {
        let mut found = self.left.clone();
        self.tracking.dirty.scan(span, 0..self.armed, &mut found)?;
        written_ever(span, self.armed..span.bytes.len() / PAGE_SIZE, &mut found)?;
        // A dead page may have been discarded, which no scan shows. Reading it would bring it back.
        let known = self.known.iter().map(|known| known.index);
        found.extend(known.filter(|index| is_dead(span, *index)));
        found.sort_unstable();
        found.dedup();
        found.retain(|index| {
            let page = page(span, *index);
            match self.known.binary_search_by_key(index, |known| known.index) {
                _ if is_dead(span, *index) => true,
                Ok(at) => !self.is(&self.known[at].was, *index, page),
                Err(_) => page != self.base.page(*index),
            }
        });
        Ok(found)
    }

    /// Writes the changes since the last collection (or since `arm`) and takes them for committed. After an error the
    /// tracker doesn't know the memory any more: drop the activation.
    pub fn collect(&mut self, span: &Span<'_>, out: &mut Patches) -> io::Result<()> {
        let mut found = std::mem::take(&mut self.found);
        found.clear();
        found.reserve(USUAL_PAGES);
        self.tracking.dirty.scan(span, 0..self.armed, &mut found)?;
        if !self.left.is_empty() {
            found.extend_from_slice(&self.left);
            found.sort_unstable();
            found.dedup();
            // Dead ones are collected once they live again.
            self.left.retain(|index| is_dead(span, *index));
        }
        let pages = span.bytes.len() / PAGE_SIZE;
        if pages > self.armed {
            // Pages that came by growing were zeros. The file has the written ones.
            written_ever(span, self.armed..pages, &mut found)?;
            self.tracking.dirty.arm(span, self.armed..pages)?;
            self.armed = pages;
        }
        let mut cold = Vec::new();
        let mut at = 0;
        for &index in &found {
            if is_dead(span, index) {
                continue;
            }
            // Both lists rise: known pages before `at` come before this one, too.
            at += self.known[at..].partition_point(|known| known.index < index);
            self.collect_page(page(span, index), index, at, out, &mut cold);
        }
        self.found = found;
        self.arm_pages(span, &cold)
    }

    /// Protects hot pages and drops all copies, for a grain that has been idle for a while. Uncollected changes stay
    /// marked.
    pub fn rest(&mut self, span: &Span<'_>) -> io::Result<()> {
        if !self.tracking.dirty.sees_writes() {
            return Ok(());
        }
        self.keeps_cold_copies = false;
        let mut cold = Vec::new();
        for at in 0..self.known.len() {
            let Known { index, was, quiet } = &self.known[at];
            let page = page(span, *index);
            if (quiet.is_some() || matches!(was, Was::Copy(_))) && self.is(was, *index, page) {
                cold.push(*index);
                self.cool(at, page);
            }
        }
        self.known
            .retain(|known| known.quiet.is_some() || !matches!(known.was, Was::Base));
        self.known.shrink_to_fit();
        for known in &mut self.known {
            if let Was::Short(patch) = &mut known.was {
                patch.shrink_to_fit();
            }
        }
        self.found = Vec::new();
        self.arm_pages(span, &cold)
    }

    /// The memory as patches over the base image, without its dead pages. Nothing changes for the next collection.
    pub fn image(&self, span: &Span<'_>) -> io::Result<Patches> {
        let mut pages = self.uncollected(span)?;
        pages.extend(self.collected());
        pages.sort_unstable();
        pages.dedup();
        let mut image = Patches::new();
        for index in pages.into_iter().filter(|index| !is_dead(span, *index)) {
            image.push_changes(index, self.base.page(index), page(span, index));
        }
        Ok(image)
    }

    /// All pages whose collected content may differ from the base image.
    pub fn collected(&self) -> impl Iterator<Item = u32> {
        self.known.iter().map(|known| known.index)
    }

    /// How many pages are hot.
    pub fn hot_pages(&self) -> usize {
        self.known.iter().filter(|known| known.quiet.is_some()).count()
    }

    /// Collects one page that may have changed. `at` is its place in `known`, even if it isn't there yet.
    fn collect_page(&mut self, now: &Page, index: u32, at: usize, out: &mut Patches, cold: &mut Vec<u32>) {
        let sees_writes = self.tracking.dirty.sees_writes();
        let (base, none) = (self.base.page(index), Patches::new());
        if self.known.get(at).is_none_or(|known| known.index != index) {
            let patch = out.push_over_patch(index, (base, &none), now);
            if patch.is_some() || sees_writes {
                let (was, quiet) = (Was::Base, None);
                self.known.insert(at, Known { index, was, quiet });
                self.follow(at, now, (patch.is_some(), patch), cold);
            }
            return;
        }
        let with_patch = |patch: Option<Patches>| (patch.is_some(), patch);
        let change = match &self.known[at].was {
            Was::Base => with_patch(out.push_over_patch(index, (base, &none), now)),
            // Memory that was freed and cleared takes a few bytes this way, instead of a run of zeros.
            was @ (Was::Copy(_) | Was::Short(_)) if *now == ZEROS && !self.is(was, index, now) => {
                out.push_whole(index, now);
                (true, None)
            }
            Was::Copy(copy) => (out.push_changes(index, copy, now), None),
            Was::Short(patch) => with_patch(out.push_over_patch(index, (base, patch), now)),
            Was::Unknown => {
                out.push_whole(index, now);
                (true, None)
            }
        };
        self.follow(at, now, change, cold);
    }

    /// Decides how a page that was just collected is followed from here. `patch` is its difference from the base, if known.
    fn follow(&mut self, at: usize, now: &Page, (changed, patch): (bool, Option<Patches>), cold: &mut Vec<u32>) {
        let Known { index, quiet, .. } = self.known[at];
        if !changed {
            let quiet = quiet.map_or(0, |quiet| quiet.saturating_add(1));
            self.known[at].quiet = Some(quiet);
            if quiet >= self.tracking.quiet_commits && self.tracking.dirty.sees_writes() {
                cold.push(index);
                self.cool(at, now);
            }
            return;
        }
        if let Was::Copy(copy) = &mut self.known[at].was {
            **copy = *now;
            self.known[at].quiet = Some(0);
            return;
        }
        let mut was = patch.map_or_else(|| self.shorten(index, now), Was::of);
        if matches!(was, Was::Unknown) {
            was = self.copy(now).unwrap_or(Was::Unknown);
        }
        let is_cold = matches!(was, Was::Unknown);
        if is_cold {
            cold.push(index);
        }
        let quiet = (!is_cold).then_some(0);
        self.known[at] = Known { index, was, quiet };
    }

    /// Makes a page cold. The caller protects it.
    fn cool(&mut self, at: usize, page: &Page) {
        let Known { index, was, .. } = &self.known[at];
        let keeps_copy = self.keeps_cold_copies && self.tracking.has_room_for_cold_copies();
        if matches!(was, Was::Copy(_)) && !keeps_copy {
            let was = self.shorten(*index, page);
            self.known[at].was = was;
            self.copies -= 1;
            self.tracking.return_copies(1);
        }
        self.known[at].quiet = None;
    }

    /// A copy, if there's room for one.
    fn copy(&mut self, page: &Page) -> Option<Was> {
        self.tracking.take_copy().then(|| {
            self.copies += 1;
            Was::Copy(Box::new(*page))
        })
    }

    /// The page as a difference from the base, if short.
    fn shorten(&self, index: u32, page: &Page) -> Was {
        let mut patch = Patches::new();
        patch.push_changes(0, self.base.page(index), page);
        Was::of(patch)
    }

    fn patched(&self, index: u32, patch: &Patches) -> Page {
        let mut page = *self.base.page(index);
        patch.apply(&mut page).expect("a patch of one page");
        page
    }

    /// Whether a page has its committed content.
    fn is(&self, was: &Was, index: u32, page: &Page) -> bool {
        match was {
            Was::Base => page == self.base.page(index),
            Was::Short(patch) => *page == self.patched(index, patch),
            Was::Copy(copy) => **copy == *page,
            Was::Unknown => false,
        }
    }

    /// Protects pages, given in rising order, with one call for each run of neighbours.
    fn arm_pages(&self, span: &Span<'_>, pages: &[u32]) -> io::Result<()> {
        let mut run: Range<usize> = 0..0;
        for index in pages.iter().map(|index| *index as usize) {
            if index != run.end {
                self.tracking.dirty.arm(span, run)?;
                run = index..index;
            }
            run.end = index + 1;
        }
        self.tracking.dirty.arm(span, run)
    }
}

impl Drop for Tracker {
    fn drop(&mut self) {
        self.tracking.return_copies(self.copies);
    }
}

fn page<'a>(span: &Span<'a>, index: u32) -> &'a Page {
    let start = index as usize * PAGE_SIZE;
    span.bytes[start..start + PAGE_SIZE]
        .try_into()
        .expect("a page's length")
}

/// Whether all of a page is dead.
fn is_dead(span: &Span<'_>, index: u32) -> bool {
    let start = index as usize * PAGE_SIZE;
    span.dead.start <= start && start + PAGE_SIZE <= span.dead.end
}

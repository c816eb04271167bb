//! Gives pages their committed content back, which undoes everything that no collection has taken.
//!
//! A restored page stays marked as written, and so does the dead stack, which is left as it is. The pool relies on these
//! marks when it resets an instance for another grain.
//!
//! **Not here:** globals, and whether the instance can be used again ([`Occupant`](crate::Occupant)).

use std::io;

use granary_core::page::PAGE_SIZE;

use super::{Known, Tracker, Was, is_dead, page};
use crate::snapshot::Span;

impl Tracker {
    /// The live pages that differ from their committed content, for [`Tracker::restore`], or `None` if the content of a
    /// written page is not kept. `span` must have the length and the dead stack of the last collection.
    ///
    /// After an error the tracker does not know the memory any more.
    pub(crate) fn pages_to_undo(&mut self, span: &Span<'_>) -> io::Result<Option<Vec<u32>>> {
        assert_eq!(span.bytes.len(), self.armed * PAGE_SIZE, "growth cannot be undone");
        let mut written = self.left.clone();
        self.tracking.dirty.scan(span, 0..self.armed, &mut written)?;
        let (mut changed, mut cold) = (Vec::new(), Vec::new());
        written.retain(|index| !is_dead(span, *index));
        if written.iter().any(|index| matches!(self.was(*index), Was::Unknown)) {
            return Ok(None);
        }
        for index in written {
            let now = page(span, index);
            let is_changed = !self.is(self.was(index), index, now);
            changed.extend(is_changed.then_some(index));
            if !self.tracking.dirty.sees_writes() {
                continue;
            }
            // Pages cool as in a collection. Otherwise a run of failures would compare each time all that one turn wrote.
            let at = self.position(index).unwrap_or_else(|at| {
                let (was, quiet) = (Was::Base, None);
                self.known.insert(at, Known { index, was, quiet });
                at
            });
            match is_changed {
                true => self.known[at].quiet = Some(0),
                false => self.follow(at, now, (false, None), &mut cold),
            }
        }
        self.arm_pages(span, &cold)?;
        Ok(Some(changed))
    }

    /// Writes the committed content of the pages that [`Tracker::pages_to_undo`] has just returned.
    pub(crate) fn restore(&self, pages: &[u32], memory: &mut [u8]) {
        let memory = memory.as_chunks_mut::<PAGE_SIZE>().0;
        for &index in pages {
            memory[index as usize] = match self.was(index) {
                Was::Base => *self.base.page(index),
                Was::Short(patch) => self.patched(index, patch),
                Was::Copy(copy) => **copy,
                Was::Unknown => unreachable!("a page whose content is not kept is never undone"),
            };
        }
    }

    /// Keeps the content of cold pages too until [`Tracker::rest`], as far as there is room for copies.
    pub(crate) fn keep_all_pages(&mut self, span: &Span<'_>) -> io::Result<()> {
        let uncollected = self.uncollected(span)?;
        self.keeps_cold_copies = true;
        for at in 0..self.known.len() {
            let index = self.known[at].index;
            if matches!(self.known[at].was, Was::Unknown)
                && uncollected.binary_search(&index).is_err()
                && self.tracking.has_room_for_cold_copies()
                && let Some(copy) = self.copy(page(span, index))
            {
                self.known[at].was = copy;
            }
        }
        Ok(())
    }

    /// The bytes of the pages whose committed content is not kept.
    pub(crate) fn forgotten_bytes(&self) -> u64 {
        let forgotten = self.known.iter().filter(|known| matches!(known.was, Was::Unknown));
        (forgotten.count() * PAGE_SIZE) as u64
    }

    fn position(&self, index: u32) -> Result<usize, usize> {
        self.known.binary_search_by_key(&index, |known| known.index)
    }

    fn was(&self, index: u32) -> &Was {
        self.position(index).map_or(&Was::Base, |at| &self.known[at].was)
    }
}

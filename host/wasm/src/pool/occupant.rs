//! Follows and undoes the changes of the grain that occupies an instance, and decides whether it is small enough to be parked.

use std::io;
use std::sync::Arc;

use granary_core::commit::Delta;
use granary_core::page::Patches;

use super::parked::Parked;
use crate::instance::Instance;
use crate::instance::checkpoint::Checkpoint;
use crate::module::Module;
use crate::snapshot::{ParkingLimits, Touched, Tracker};

/// Changed pages up to which any grain is parked between turns. Each adds about a microsecond to a turn.
const SMALL_PAGES: usize = 32;
/// A grain may change one more page for so many pages of the base image, which its own instance would have to copy.
const BASE_PAGES_PER_PAGE: usize = 4;
/// The most changed pages of a grain that is parked between turns, whatever its base image.
const SMALL_PAGES_LIMIT: usize = 160;
/// The most changed pages of a grain that is parked when it rests. Bounds the delay of its next call. A larger base image
/// raises it to its own size, since a new instance has to copy that anyway.
const RESTING_PAGES: usize = 512;
/// A turn that writes more pages beside its base image's would spend longer on undoing them than parking is worth.
const WRITTEN_PAGES: usize = 1024;

/// The grain in an instance. Every method must be given that same instance.
#[derive(Debug)]
pub struct Occupant {
    tracker: Tracker,
    /// The instance as it was at the last delta or load, if that is known. A planned restart does not pass it on.
    pub(super) checkpoint: Option<Checkpoint>,
    /// Set while the instance may go back to the pool.
    pub(super) lease: Option<Lease>,
    /// [`Instance::entries`] at the last collection, while the tracker has that collection's scan.
    collected_at: Option<u64>,
    /// Whether the grain was too large to be parked. It is not tried again until it rests.
    is_large: bool,
    /// Set once the grain is parked.
    pub(super) touched: Option<Touched>,
}

/// How an attempt to undo changes in place has ended. The instance is unchanged unless it is [`Undo::Restored`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Undo {
    /// The instance equals one that is loaded from all deltas so far, apart from its dead stack.
    Restored,
    /// The earlier content of a written page was not kept. [`Occupant::keep_all_pages`] prevents that.
    PageForgotten,
    /// The memory has grown, the turn has failed by something other than a trap, or the earlier globals are unknown.
    NeedsNewInstance,
}

/// What a pooled instance was like before its grain came.
#[derive(Debug)]
pub(super) struct Lease {
    pub(super) memory_len: u64,
    /// The module's initial globals.
    pub(super) globals: Vec<u128>,
    /// How many grains have used the instance.
    pub(super) uses: u64,
    /// See [`Touched::found`].
    pub(super) found: Vec<u32>,
}

impl Occupant {
    /// The grain of an instance that is its own, and so is dropped when the grain is parked.
    pub fn new(tracker: Tracker) -> Occupant {
        Occupant {
            tracker,
            checkpoint: None,
            lease: None,
            collected_at: None,
            is_large: false,
            touched: None,
        }
    }

    /// The changes since the last call, or since the last commit. After an error the instance must be dropped.
    pub fn take_delta(&mut self, instance: &mut Instance) -> io::Result<Delta> {
        let mut patches = Patches::new();
        // Nothing can be undone after a collection that has failed halfway.
        let earlier = self.checkpoint.take();
        self.tracker.collect(&instance.span(), &mut patches)?;
        self.checkpoint = Some(instance.checkpoint(earlier));
        self.collected_at = Some(instance.entries());
        Ok(Delta {
            memory_len: instance.memory_len(),
            globals: instance.globals(),
            patches,
        })
    }

    /// Undoes all changes since the last delta, including those of reads and of a turn that has trapped. After an error the
    /// instance must be dropped.
    pub fn undo(&mut self, instance: &mut Instance) -> io::Result<Undo> {
        let checkpoint = self.checkpoint.as_ref();
        let Some((checkpoint, span)) = checkpoint.zip(checkpoint.and_then(|it| instance.span_at(it))) else {
            return Ok(Undo::NeedsNewInstance);
        };
        self.collected_at = None;
        let Some(pages) = self.tracker.pages_to_undo(&span)? else {
            return Ok(Undo::PageForgotten);
        };
        self.tracker.restore(&pages, instance.memory_mut());
        instance.return_to(checkpoint).map_err(io::Error::other)?;
        Ok(Undo::Restored)
    }

    /// Keeps the content of all pages until the grain rests, as far as the host's limit on copies allows. After an error
    /// the grain goes on without them.
    pub fn keep_all_pages(&mut self, instance: &mut Instance) -> io::Result<()> {
        self.tracker.keep_all_pages(&instance.span())
    }

    /// The most bytes that [`Occupant::keep_all_pages`] would allocate.
    pub fn forgotten_bytes(&self) -> u64 {
        self.tracker.forgotten_bytes()
    }

    /// The whole memory, over the module's base image. Nothing changes for the next delta.
    pub fn image(&self, instance: &mut Instance) -> io::Result<Delta> {
        Ok(Delta {
            patches: self.tracker.image(&instance.span())?,
            memory_len: instance.memory_len(),
            globals: instance.globals(),
        })
    }

    /// All pages that earlier deltas may have changed.
    pub fn changed_pages(&self) -> impl Iterator<Item = u32> {
        self.tracker.collected()
    }

    /// Pages with changes that no commit holds.
    pub fn uncommitted(&self, instance: &mut Instance) -> io::Result<Vec<u32>> {
        self.tracker.uncollected(&instance.span())
    }

    /// Returns the state of a small grain, whose instance no longer has it and belongs to [`Pool::release`](super::Pool::release).
    /// Costs a large grain nothing but the first attempt. After an error the grain goes on in its instance.
    pub fn park(&mut self, instance: &mut Instance) -> io::Result<Option<Parked>> {
        if self.is_large {
            return Ok(None);
        }
        let module = instance.module();
        let limits = ParkingLimits {
            dense_pages: small_pages(module),
            sparse_pages: small_pages(module),
            written_pages: WRITTEN_PAGES + module.base().len(),
        };
        self.park_within(instance, limits)
    }

    /// Whether the instance's copy of the base image is so large that a short pause is worth [`Occupant::park_idle`].
    pub fn has_large_base(instance: &Instance) -> bool {
        instance.module().base().len() > RESTING_PAGES
    }

    /// For a grain that has been idle for a while: parks it if that saves memory, and otherwise frees what only turns
    /// need. After an error the instance must be dropped.
    pub fn rest(&mut self, instance: &mut Instance) -> io::Result<Option<Parked>> {
        let parked = self.park_idle(instance)?;
        if parked.is_none() {
            self.tracker.rest(&instance.span())?;
            // If a read has moved the stack pointer, resting may discard pages that are live at the checkpoint.
            self.checkpoint.take_if(|checkpoint| !instance.is_at(checkpoint));
            instance.rest();
        }
        Ok(parked)
    }

    /// Parks an idle grain if that saves memory. Its instance must then be dropped, as it must after an error.
    pub fn park_idle(&mut self, instance: &mut Instance) -> io::Result<Option<Parked>> {
        // The instance may hold any amount of garbage, and resting discards pages that the base image may cover.
        self.lease = None;
        let limits = ParkingLimits {
            dense_pages: small_pages(instance.module()),
            sparse_pages: RESTING_PAGES.max(instance.module().base().len()),
            written_pages: usize::MAX,
        };
        self.park_within(instance, limits)
    }

    fn park_within(&mut self, instance: &mut Instance, limits: ParkingLimits) -> io::Result<Option<Parked>> {
        let is_collected = self.collected_at.take() == Some(instance.entries());
        self.is_large = true;
        let Some((pages, touched)) = self.tracker.park(&instance.span(), is_collected, limits)? else {
            return Ok(None);
        };
        if self.lease.is_some() {
            let base = Arc::clone(instance.module().base());
            pages.revert(&base, instance.memory_mut());
        }
        self.touched = Some(touched);
        let checkpoint = self.checkpoint.take().filter(|it| instance.is_at(it));
        let is_at_checkpoint = checkpoint.is_some();
        let globals = checkpoint.map_or_else(|| instance.globals(), Checkpoint::into_globals);
        Ok(Some(Parked {
            pages,
            memory_len: instance.memory_len(),
            globals: (!instance.is_fresh()).then(|| globals.into()),
            is_at_checkpoint,
        }))
    }
}

/// The most changed pages of a grain that is parked between turns.
pub(super) fn small_pages(module: &Module) -> usize {
    (SMALL_PAGES + module.base().len() / BASE_PAGES_PER_PAGE).min(SMALL_PAGES_LIMIT)
}

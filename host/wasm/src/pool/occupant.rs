//! Follows the changes of the grain that occupies an instance, and decides whether it is small enough to be parked.

use std::io;
use std::sync::Arc;

use granary_core::commit::Delta;
use granary_core::page::Patches;

use super::parked::Parked;
use crate::instance::Instance;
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
    /// Set while the instance may go back to the pool.
    pub(super) lease: Option<Lease>,
    /// [`Instance::entries`] at the last collection, while the tracker has that collection's scan.
    collected_at: Option<u64>,
    /// Whether the grain was too large to be parked. It is not tried again until it rests.
    is_large: bool,
    /// Set once the grain is parked.
    pub(super) touched: Option<Touched>,
}

/// What a pooled instance was like before its grain came.
#[derive(Debug)]
pub(super) struct Lease {
    pub(super) memory_len: u64,
    /// The module's initial globals.
    pub(super) globals: Vec<u128>,
    /// How many grains have used the instance.
    pub(super) uses: u64,
}

impl Occupant {
    /// The grain of an instance that is its own, and so is dropped when the grain is parked.
    pub fn new(tracker: Tracker) -> Occupant {
        Occupant {
            tracker,
            lease: None,
            collected_at: None,
            is_large: false,
            touched: None,
        }
    }

    /// The changes since the last call, or since the last commit. After an error the instance must be dropped.
    pub fn take_delta(&mut self, instance: &mut Instance) -> io::Result<Delta> {
        let mut patches = Patches::new();
        self.tracker.collect(&instance.span(), &mut patches)?;
        self.collected_at = Some(instance.entries());
        Ok(Delta {
            memory_len: instance.memory_len(),
            globals: instance.globals(),
            patches,
        })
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
        Ok(Some(Parked {
            pages,
            memory_len: instance.memory_len(),
            globals: (!instance.is_fresh()).then(|| instance.globals()),
        }))
    }
}

/// The most changed pages of a grain that is parked between turns.
pub(super) fn small_pages(module: &Module) -> usize {
    (SMALL_PAGES + module.base().len() / BASE_PAGES_PER_PAGE).min(SMALL_PAGES_LIMIT)
}

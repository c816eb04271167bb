//! Instances that small grains share, one grain at a time.
//!
//! Between its turns a small grain is [`Parked`]: only its differences from the module's base image stay in memory. For a
//! turn it gets a [`Vacant`] instance, and keeps it while the turn waits. Only vacant instances are bounded: a fixed
//! number of instances would deadlock grains of one type that call each other.
//!
//! **A vacant instance equals a new one**, except for the length of its memory, and is given only to a grain whose memory
//! has that length. Memory and globals are all of an instance's state: the module check refuses changes to tables, and
//! WASI's state ends with the turn. Undoing a grain's differences would not be enough, because its dead stack is in none
//! of them. So every page that was written is restored, whatever the module declares about its stack.
//!
//! An instance whose turn failed and cannot be undone is dropped, like that of a grain that is evicted before it is parked.
//!
//! **Not here:** when a grain is parked, and the memory budget (the runtime).

mod footprint;
pub(crate) mod model;
mod occupant;
mod parked;

use std::collections::{HashMap, VecDeque};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use granary_core::commit::Delta;
use granary_core::page::PAGE_SIZE;

pub use self::footprint::Footprint;
use self::occupant::{Lease, small_pages};
pub use self::occupant::{Occupant, Undo};
pub use self::parked::Parked;
use crate::engine::Engine;
use crate::failure::StartError;
use crate::instance::{Instance, checked_len};
use crate::module::Module;
use crate::snapshot::{Touched, Tracker, Tracking};

/// The most vacant instances of all modules. Stops a burst of waiting turns from leaving its instances behind.
const VACANT_LIMIT: usize = 1024;
/// With so many vacant instances of a module, one is resized for a grain of another length instead of adding one.
const LENGTHS: usize = 4;
/// Calls of [`Pool::age`] after which an unused instance is dropped, and after which a module's last one is.
const SPARE_AGE: u64 = 3;
const LAST_AGE: u64 = 300;
/// A last instance is kept that long only if its memory is at most twice the initial length plus this. A longer one may
/// hold many pages of zeros.
const LAST_GROWTH: u64 = 512 << 10;
/// An instance's pages are protected again after so many grains, or scans would find the pages of all its past grains.
const COOLING_USES: u64 = 64;
/// It is not worth the page faults for fewer written pages.
const COOLING_PAGES: usize = 12;

/// The vacant instances of all modules.
pub struct Pool {
    engine: Arc<Engine>,
    tracking: Arc<Tracking>,
    free: Mutex<Free>,
}

#[derive(Default)]
struct Free {
    /// By the module's address, which its instances keep from being reused. The last one was released last.
    by_module: HashMap<usize, VecDeque<Vacant>>,
    count: usize,
    /// How often [`Pool::age`] was called.
    now: u64,
}

/// An instance that holds its module's base image and initial globals, and whose writes are tracked.
pub struct Vacant {
    instance: Instance,
    lease: Lease,
    since: u64,
}

impl Pool {
    /// A pool without instances. `tracking` must cover the engine's memories.
    pub fn new(engine: &Arc<Engine>, tracking: &Arc<Tracking>) -> Pool {
        Pool {
            engine: Arc::clone(engine),
            tracking: Arc::clone(tracking),
            free: Mutex::default(),
        }
    }

    /// An instance in the state that `parts` make of the base image: a pooled one, unless that state is large.
    pub fn start(&self, module: &Arc<Module>, parts: &[Delta]) -> Result<(Instance, Occupant), StartError> {
        let mut pages = std::collections::BTreeSet::new();
        let mut patches = parts.iter().flat_map(|part| part.patches.iter());
        let is_large = patches.any(|patch| pages.insert(patch.index) && pages.len() > small_pages(module));
        if !is_large {
            return self.unpark(module, Parked::of(module, parts));
        }
        let mut instance = Instance::start(&self.engine, module, parts)?;
        let tracker = Tracker::arm(&self.tracking, &instance.span(), module.base(), parts);
        let mut occupant = Occupant::new(tracker.map_err(StartError::untracked)?);
        occupant.checkpoint = Some(instance.checkpoint(None));
        Ok((instance, occupant))
    }

    /// Gives a parked grain an instance, which is made if none is vacant.
    pub fn unpark(&self, module: &Arc<Module>, parked: Parked) -> Result<(Instance, Occupant), StartError> {
        let vacant = match self.take(module, &parked) {
            Some(vacant) => vacant,
            None => self.make(module, &parked)?,
        };
        self.occupy(vacant, parked)
    }

    /// A vacant instance that fits the grain, if there is one. That takes no memory.
    pub fn take(&self, module: &Arc<Module>, parked: &Parked) -> Option<Vacant> {
        self.remove(module, |all| {
            all.iter().rposition(|one| one.lease.memory_len == parked.memory_len)
        })
    }

    /// Makes an instance that fits the grain.
    pub fn make(&self, module: &Arc<Module>, parked: &Parked) -> Result<Vacant, StartError> {
        let len = checked_len(&self.engine.slab, module, parked.memory_len, module.globals.len())?;
        let mut instance = match self.remove(module, |all| (all.len() >= LENGTHS).then_some(0)) {
            Some(other) => other.instance.resize(len)?,
            None => Instance::of_base(&self.engine, module, len)?,
        };
        let armed = self.tracking.arm(&instance.span(), 0..len / PAGE_SIZE);
        armed.map_err(StartError::untracked)?;
        let lease = Lease {
            memory_len: parked.memory_len,
            globals: instance.globals(),
            uses: 0,
            found: Vec::new(),
        };
        Ok(Vacant {
            instance,
            lease,
            since: 0,
        })
    }

    /// Puts a grain into an instance that was taken or made for it. Fails if the state is not one of that module's.
    pub fn occupy(&self, vacant: Vacant, parked: Parked) -> Result<(Instance, Occupant), StartError> {
        let (mut instance, mut lease) = (vacant.instance, vacant.lease);
        assert_eq!(lease.memory_len, parked.memory_len, "an instance for this grain");
        let applied = parked.pages.apply(instance.memory_mut());
        applied.map_err(|error| StartError::State(error.to_string()))?;
        if let Some(globals) = &parked.globals {
            checked_len(&self.engine.slab, instance.module(), parked.memory_len, globals.len())?;
            instance.set_globals(globals)?;
        }
        instance.set_fresh(parked.globals.is_none());
        let base = instance.module().base();
        let found = std::mem::take(&mut lease.found);
        let tracker = Tracker::unpark(&self.tracking, base, parked.pages, parked.memory_len as usize, found);
        let mut occupant = Occupant::new(tracker);
        if parked.is_at_checkpoint {
            let globals = parked.globals.map_or_else(|| lease.globals.clone(), Vec::from);
            occupant.checkpoint = Some(instance.checkpoint_with(globals));
        }
        occupant.lease = Some(lease);
        Ok((instance, occupant))
    }

    /// Takes back the instance of a grain that was parked. Any other instance is dropped.
    pub fn release(&self, mut instance: Instance, occupant: Occupant) {
        let Some((mut lease, touched)) = occupant.lease.zip(occupant.touched) else {
            return;
        };
        if let Err(error) = self.restore(&mut instance, &mut lease, &touched) {
            tracing::error!(%error, "cannot reset an instance; dropping it");
            return;
        }
        lease.found = touched.found;
        let mut free = self.lock();
        if free.count < VACANT_LIMIT {
            free.count += 1;
            let since = free.now;
            let all = free.by_module.entry(key(instance.module())).or_default();
            all.push_back(Vacant { instance, lease, since });
        }
    }

    /// Drops instances that have been vacant for long. To be called once a second.
    pub fn age(&self) {
        let mut free = self.lock();
        free.now += 1;
        let (now, mut old) = (free.now, Vec::new());
        free.by_module.retain(|_, all| {
            while all
                .front()
                .is_some_and(|one| now - one.since > one.age_limit(all.len() == 1))
            {
                old.extend(all.pop_front());
            }
            !all.is_empty()
        });
        free.count -= old.len();
        // Each gives back its memory by a system call, which nobody should wait for under the lock.
        drop(free);
    }

    /// Drops all vacant instances, for their memory or their slots. Returns how many there were.
    pub fn clear(&self) -> usize {
        let mut free = self.lock();
        let (_all, count) = (std::mem::take(&mut free.by_module), std::mem::take(&mut free.count));
        drop(free);
        count
    }

    /// How many instances are vacant.
    pub fn vacant(&self) -> usize {
        self.lock().count
    }

    /// Makes an instance equal to a new one again. Below the leased length only the unreverted pages may differ.
    fn restore(&self, instance: &mut Instance, lease: &mut Lease, touched: &Touched) -> io::Result<()> {
        let base = Arc::clone(instance.module().base());
        let (leased, len) = (lease.memory_len as usize, instance.memory_len() as usize);
        let pages = instance.memory_mut()[..leased].as_chunks_mut::<PAGE_SIZE>().0;
        for &index in &touched.unreverted {
            if let Some(page) = pages.get_mut(index as usize).filter(|page| *page != base.page(index)) {
                *page = *base.page(index);
            }
        }
        // A collection protects grown pages without noting the dead ones among them, so `touched` may lack those.
        instance.discard(leased..len)?;
        instance.set_globals(&lease.globals).map_err(io::Error::other)?;
        lease.memory_len = len as u64;
        lease.uses += 1;
        let cools = lease.uses.is_multiple_of(COOLING_USES) && touched.count > COOLING_PAGES;
        let first = if cools { 0 } else { leased / PAGE_SIZE };
        self.tracking.arm(&instance.span(), first..len / PAGE_SIZE)
    }

    /// Removes the module's vacant instance at the position that `choose` returns.
    fn remove(&self, module: &Arc<Module>, choose: impl FnOnce(&VecDeque<Vacant>) -> Option<usize>) -> Option<Vacant> {
        let mut free = self.lock();
        let all = free.by_module.get_mut(&key(module))?;
        let vacant = all.remove(choose(all)?)?;
        free.count -= 1;
        Some(vacant)
    }

    fn lock(&self) -> MutexGuard<'_, Free> {
        self.free.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Vacant {
    fn age_limit(&self, is_last: bool) -> u64 {
        let is_short = self.lease.memory_len <= 2 * self.instance.module().memory_minimum() + LAST_GROWTH;
        if is_last && is_short { LAST_AGE } else { SPARE_AGE }
    }
}

fn key(module: &Arc<Module>) -> usize {
    Arc::as_ptr(module).addr()
}

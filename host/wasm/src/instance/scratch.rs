//! Scratch instances: disposable ones whose memory may grow far beyond a grain's, to save or load a large state.
//!
//! An encoded state can be many times larger than the memory that held it, and an interpreter builds a tree of it first.
//! Slots of that size for all instances would exhaust the address space, so each scratch memory has a file of its own.
//!
//! **Not here:** which states need one (the runtime's upgrade).

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use granary_core::page::PAGE_SIZE;
use rustix::fs::fstat;
use rustix::process::{Resource, getrlimit};

use super::Instance;
use crate::failure::StartError;
use crate::slab::{Slab, punch_hole};
use crate::snapshot::written_pages;

/// The scratch memories of this process.
static LIVE: Mutex<Vec<Weak<Slab>>> = Mutex::new(Vec::new());

/// The memory that all scratch instances of this process occupy, in bytes.
pub fn scratch_memory_bytes() -> u64 {
    let slabs: Vec<_> = live().iter().filter_map(Weak::upgrade).collect();
    let bytes = |slab: &Arc<Slab>| fstat(slab.file()).map_or(0, |stat| stat.st_blocks.max(0) as u64 * 512);
    slabs.iter().map(bytes).sum()
}

impl Instance {
    /// Moves the memory to a scratch instance, in which `save`, `load` and `check` may grow it to
    /// [`WasmConfig::scratch_bytes`](crate::WasmConfig::scratch_bytes). That instance must never become a grain's.
    pub fn into_scratch(mut self) -> Result<Instance, StartError> {
        // The kernel kills a process that makes a file longer than this.
        let file_limit = getrlimit(Resource::Fsize).current.unwrap_or(u64::MAX) & !0xffff;
        let bytes = (self.engine.config.scratch_bytes() as u64).min(file_limit) as usize;
        if bytes <= self.slab.stride() {
            return Ok(self);
        }
        let failed = |error| StartError::Host(format!("cannot make a scratch memory: {error}"));
        let slab = Slab::new(bytes, 1).map_err(failed)?;
        {
            let mut live = live();
            live.retain(|slab| slab.strong_count() > 0);
            live.push(Arc::downgrade(&slab));
        }
        self.copy_memory(&slab).map_err(failed)?;
        let (engine, module) = (Arc::clone(&self.engine), Arc::clone(&self.module));
        let (globals, len, fresh) = (self.globals(), self.memory_len() as usize, self.fresh);
        let place = self.leave().0;
        punch_hole(engine.memory_file(), place.offset(), len).map_err(failed)?;
        let slot = slab.take().expect("a new slab has a free slot");
        let mut scratch = Instance::on(&engine, &module, slot, len)?;
        scratch.set_globals(&globals)?;
        scratch.fresh = fresh;
        scratch.place = Some(place);
        Ok(scratch)
    }

    /// Copies only the pages that were ever written, because reading the others would allocate them.
    fn copy_memory(&mut self, to: &Slab) -> std::io::Result<()> {
        let file = File::from(to.file().try_clone_to_owned()?);
        let span = self.span();
        for run in written_pages(&span)?.chunk_by(|page, next| page + 1 == *next) {
            let start = run[0] as usize * PAGE_SIZE;
            file.write_all_at(&span.bytes[start..start + run.len() * PAGE_SIZE], start as u64)?;
        }
        Ok(())
    }
}

fn live() -> MutexGuard<'static, Vec<Weak<Slab>>> {
    LIVE.lock().unwrap_or_else(PoisonError::into_inner)
}

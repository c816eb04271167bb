//! The host's allocator. Its free memory is given back when the budget needs it, and counted for metrics.
//!
//! A call makes some thirty small allocations, and what one thread allocates another one often frees: jemalloc is faster
//! at that than glibc. What is freed stays with the allocator for ten seconds, in case it's wanted again. A budget that
//! is short of memory doesn't wait for that.
#![allow(unsafe_code, reason = "the allocator is told and asked by pointers")]

use std::ffi::{CStr, CString};
use std::io::Write;
use std::ptr::{from_mut, null_mut};

use tikv_jemalloc_sys::mallctl;
use tikv_jemallocator::Jemalloc;

#[global_allocator]
static ALLOCATOR: Jemalloc = Jemalloc;

/// Arenas that are shown. The allocator makes up to four for each processor, and one for huge allocations.
const ARENAS_MOST: usize = 257;

/// Bytes of the heap, or of one of its arenas.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Heap {
    /// Bytes that are allocated.
    pub(crate) used: u64,
    /// Bytes that are free and not given back yet, those between allocations included.
    pub(crate) kept: u64,
}

impl Heap {
    /// Counts anew, under the locks of all arenas.
    pub(crate) fn now() -> Heap {
        count();
        let [used, resident] = [c"stats.allocated", c"stats.resident"].map(|name| read(name).unwrap_or(0));
        Heap::of(used, resident)
    }

    /// Counts each arena anew, and returns those in use with their numbers. A thread allocates in one arena.
    pub(crate) fn by_arena() -> Vec<(usize, Heap)> {
        count();
        let arena = |number: usize| {
            let read = |figure| read(&CString::new(format!("stats.arenas.{number}.{figure}")).ok()?);
            let used = read("small.allocated")? + read("large.allocated")?;
            Some((number, Heap::of(used, read("resident")?)))
        };
        (0..ARENAS_MOST).filter_map(arena).collect()
    }

    fn of(used: u64, resident: u64) -> Heap {
        Heap {
            used,
            kept: resident.saturating_sub(used),
        }
    }
}

/// How many allocations the process has made, and their bytes. For tests: the totals lag behind unless the threads' caches are
/// off (`_RJEM_MALLOC_CONF=tcache:false`).
pub fn allocations() -> (u64, u64) {
    // On the stack, so that counting adds nothing to the count.
    let read_at = |name: std::fmt::Arguments<'_>| {
        let mut bytes = [0; 64];
        (&mut bytes[..]).write_fmt(name).ok()?;
        read(CStr::from_bytes_until_nul(&bytes).ok()?)
    };
    let size_classes = |(one, all): (&'static str, &'static str)| {
        (0..).map_while(move |class| {
            let size = read_at(format_args!("arenas.{one}.{class}.size"))?;
            let requests = read_at(format_args!("stats.arenas.4096.{all}.{class}.nrequests"))?;
            Some((requests, requests * size))
        })
    };
    count();
    let classes = [("bin", "bins"), ("lextent", "lextents")]
        .into_iter()
        .flat_map(size_classes);
    classes.fold((0, 0), |sum, class| (sum.0 + class.0, sum.1 + class.1))
}

/// Gives the free pages of all arenas back to the system: some milliseconds, during which allocations may wait. Returns
/// whether the allocator has done so.
pub(super) fn trim() -> bool {
    // SAFETY: the name ends in a zero, and the command takes and returns nothing. It gives back pages that hold nothing,
    // under the allocator's own locks. 4096 stands for all arenas.
    let failed = unsafe { mallctl(c"arena.4096.purge".as_ptr(), null_mut(), null_mut(), null_mut(), 0) };
    failed == 0
}

/// Free bytes in pages that also hold allocations, which trimming cannot give back.
pub(super) fn holes() -> u64 {
    count();
    let [used, active] = [c"stats.allocated", c"stats.active"].map(|name| read(name).unwrap_or(0));
    active.saturating_sub(used)
}

/// The bytes that [`trim`] would give back.
pub(super) fn trimmable() -> u64 {
    count();
    let [pages, page] = [c"stats.arenas.4096.pdirty", c"arenas.page"].map(|name| read(name).unwrap_or(0));
    pages * page
}

/// Reads one of the allocator's figures that is a `size_t`; `None` if there is no such figure.
fn read(name: &CStr) -> Option<u64> {
    let (mut figure, mut len) = (0_usize, size_of::<usize>());
    // SAFETY: the name ends in a zero, and the figure and its length are written where they have room. A figure of
    // another length isn't written at all.
    let failed = unsafe { mallctl(name.as_ptr(), from_mut(&mut figure).cast(), &raw mut len, null_mut(), 0) };
    (failed == 0).then_some(figure as u64)
}

/// Begins an epoch: the figures are counted anew.
fn count() {
    let mut any = 1_u64;
    // SAFETY: the name ends in a zero, and the number that is read has the length that is said.
    unsafe {
        mallctl(
            c"epoch".as_ptr(),
            null_mut(),
            null_mut(),
            from_mut(&mut any).cast(),
            size_of::<u64>(),
        )
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A name that this version of the allocator doesn't have would fail silently.
    #[test]
    fn the_allocator_has_the_figures_and_knows_the_command() {
        let heap = Heap::now();
        assert!(heap.used > 0 && heap.kept > 0, "{heap:?}");
        assert!(trim());
        assert!(holes() > 0);
        drop(std::hint::black_box(vec![vec![1_u8; 64 << 10]; 64]));
        assert!(trimmable() > 0);
        let block = std::hint::black_box(vec![0_u8; 1 << 30]);
        assert!(Heap::now().used > 1 << 30, "a new epoch has new figures");
        assert!(Heap::by_arena().iter().any(|(_, arena)| arena.used >= 1 << 30));
        drop(block);
    }
}

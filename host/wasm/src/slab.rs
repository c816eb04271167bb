//! The linear memories of all instances: one reservation of address space, cut into slots of one stride.
//!
//! The reservation is a shared mapping of a memory file: one kernel mapping for any number of instances. Pages that
//! nobody has touched cost nothing. A slot is as long as a memory may become: memories never move.
//!
//! There are **no guards** between slots, and a memory's tail is writable to the kernel. Only the bounds checks that
//! the engine compiles in keep a guest inside its `memory.size`. The checks compare with the current length only
//! because the engine is told that nothing is reserved (`memory_reservation(0)`), see [`engine`](super::engine). The
//! tests there try to get out.
//!
//! A released slot is punched out of the file before it's free, so the next owner finds zeros.
//!
//! The file outlives the process that made it, if a planned restart hands it over: the next process maps it and goes on
//! with the memories in it.
//!
//! **Not here:** what is in a memory, and what changed in it ([`snapshot`](crate::snapshot)).
#![allow(unsafe_code, reason = "maps memory and lends it to the engine as linear memories")]

pub(crate) mod limits;

use std::cell::Cell;
use std::collections::HashSet;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::ptr::NonNull;
use std::sync::{Arc, Mutex, PoisonError};

use granary_core::page::PAGE_SIZE;
use rustix::fs::{FallocateFlags, MemfdFlags, fallocate, fstat, ftruncate, memfd_create};
use wasmtime::{LinearMemory, MemoryCreator, MemoryRequest};

/// The address range that one page table maps: 512 entries.
const PAGE_TABLE_SPAN: usize = 512 * PAGE_SIZE;

/// The reservation and which slots of it are free.
#[derive(Debug)]
pub struct Slab {
    base: NonNull<u8>,
    stride: usize,
    slots: usize,
    file: OwnedFd,
    free: Mutex<Free>,
}

// SAFETY: `base` is the start of a mapping that lives as long as the slab; the slab itself never reads or writes
// through it. Each slot's bytes belong to the one `Slot` that is handed out for it.
unsafe impl Send for Slab {}
// SAFETY: as above; the free list is behind a lock.
unsafe impl Sync for Slab {}

#[derive(Debug, Default)]
struct Free {
    /// Released slots, zeroed. The last one is taken first: its page tables are still there.
    released: Vec<usize>,
    /// The index from which on slots were never taken.
    untouched: usize,
    /// Slots that could not be zeroed and are lost until the next start.
    lost: usize,
    /// Slots whose memories stay as they are when their owners are dropped.
    staying: HashSet<usize>,
}

/// All slots are in use: more instances than the host is configured for. Nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlabFull {
    /// How many slots the slab has.
    pub slots: usize,
}

/// One owned slot of the slab. Zeroed and given back when it's dropped.
#[derive(Debug)]
pub(super) struct Slot {
    slab: Arc<Slab>,
    index: usize,
    /// Bytes of the slot that were ever accessible, and so have to be zeroed.
    used: usize,
}

/// A memory without an instance, for [`Instance::resume`](super::Instance::resume): the process before has left it, or
/// an instance of this one. Dropping it gives the memory back.
#[derive(Debug)]
pub struct KeptMemory(pub(super) Slot);

thread_local! {
    /// The slot and length for the memory of the instance being made on this thread. The engine asks for a memory by
    /// its type alone. Only the maker of the instance knows the slot and the image's length.
    static BIRTH: Cell<Option<(Slot, usize)>> = const { Cell::new(None) };
}

impl Slab {
    /// Reserves up to `slots` slots of `stride` bytes; fewer if the system has no room for so many.
    pub fn new(stride: usize, slots: usize) -> io::Result<Arc<Slab>> {
        assert!(stride.is_multiple_of(1 << 16) && stride > 0 && slots > 0);
        let mut count = slots;
        loop {
            match Slab::map(stride, count) {
                Ok(slab) => {
                    if count < slots {
                        tracing::warn!(
                            wanted = slots,
                            slots = count,
                            stride,
                            "not enough address space; reducing the maximum number of instances"
                        );
                    }
                    return Ok(Arc::new(slab));
                }
                Err(error) if count == 1 => return Err(error),
                Err(_) => count = count.div_ceil(2),
            }
        }
    }

    /// Maps the memory file of the process before. `kept` has the slots whose memories go on, with their lengths, in
    /// rising order; all others are zeroed. Returns them in the same order.
    pub(super) fn take_over(
        file: OwnedFd,
        stride: usize,
        kept: &[(u32, usize)],
    ) -> io::Result<(Arc<Slab>, Vec<KeptMemory>)> {
        let bytes = usize::try_from(fstat(&file)?.st_size).unwrap_or(0);
        let slots = bytes / stride;
        let fits = |&(index, len): &(u32, usize)| (index as usize) < slots && len <= stride;
        let is_rising = kept.is_sorted_by(|(a, _), (b, _)| a < b);
        if slots == 0 || bytes % stride != 0 || !is_rising || !kept.iter().all(fits) {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the inherited memory file does not match the expected layout",
            ));
        }
        let mut released = Vec::new();
        let mut next = 0;
        for index in kept.iter().map(|(index, _)| *index as usize).chain([slots]) {
            punch_hole(file.as_fd(), (next * stride) as u64, (index - next) * stride)?;
            if index < slots {
                released.extend(next..index);
            }
            next = index + 1;
        }
        let untouched = kept.last().map_or(0, |(last, _)| *last as usize + 1);
        let mut slab = Slab::map_file(file, stride, slots)?;
        slab.free = Mutex::new(Free {
            released,
            untouched,
            ..Free::default()
        });
        let slab = Arc::new(slab);
        let memory = |&(index, used): &(u32, usize)| {
            KeptMemory(Slot {
                slab: Arc::clone(&slab),
                index: index as usize,
                used,
            })
        };
        let memories = kept.iter().map(memory).collect();
        Ok((slab, memories))
    }

    fn map(stride: usize, slots: usize) -> io::Result<Slab> {
        let len = stride.checked_mul(slots).ok_or(io::ErrorKind::OutOfMemory)?;
        let file = memfd_create("granary-memories", MemfdFlags::CLOEXEC)?;
        ftruncate(&file, len as u64)?;
        Slab::map_file(file, stride, slots)
    }

    /// Maps a file of `slots` times `stride` bytes.
    fn map_file(file: OwnedFd, stride: usize, slots: usize) -> io::Result<Slab> {
        let len = stride * slots;
        // SAFETY: a new shared mapping of our own file at an address of the kernel's choice; nothing else is affected.
        let base = unsafe {
            libc::mmap(
                std::ptr::null_mut(),
                len,
                libc::PROT_READ | libc::PROT_WRITE,
                libc::MAP_SHARED | libc::MAP_NORESERVE,
                std::os::fd::AsRawFd::as_raw_fd(&file),
                0,
            )
        };
        if base == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        // A huge page would make every small grain cost 2 MiB. Best effort: without huge pages in the kernel it's an
        // error.
        // SAFETY: advice on the mapping made above.
        unsafe { libc::madvise(base, len, libc::MADV_NOHUGEPAGE) };
        // A core dump would fault in every page of the reservation, terabytes by default.
        // SAFETY: as above.
        unsafe { libc::madvise(base, len, libc::MADV_DONTDUMP) };
        let base = NonNull::new(base.cast()).ok_or(io::ErrorKind::OutOfMemory)?;
        Ok(Slab {
            base,
            stride,
            slots,
            file,
            free: Mutex::default(),
        })
    }

    /// Takes a slot; all its bytes are zeros.
    pub(super) fn take(self: &Arc<Slab>) -> Result<Slot, SlabFull> {
        let mut free = self.lock();
        let index = match free.released.pop() {
            Some(index) => index,
            None if free.untouched < self.slots => {
                free.untouched += 1;
                free.untouched - 1
            }
            None => return Err(SlabFull { slots: self.slots }),
        };
        drop(free);
        Ok(Slot {
            slab: Arc::clone(self),
            index,
            used: 0,
        })
    }

    /// Has a memory outlive its instance, which `end` drops. `used` is the memory's length.
    pub(super) fn keep(self: &Arc<Slab>, index: usize, used: usize, end: impl FnOnce()) -> KeptMemory {
        self.lock().staying.insert(index);
        end();
        let is_free = !self.lock().staying.contains(&index);
        assert!(is_free, "the memory still has an owner");
        let slab = Arc::clone(self);
        KeptMemory(Slot { slab, index, used })
    }

    /// How many slots there are.
    pub fn slots(&self) -> usize {
        self.slots
    }

    /// The length of a slot in bytes.
    pub(super) fn stride(&self) -> usize {
        self.stride
    }

    /// How many slots are taken.
    pub fn taken(&self) -> usize {
        let free = self.lock();
        free.untouched - free.released.len() - free.lost
    }

    /// The whole reservation's address and length.
    pub fn range(&self) -> (*const u8, usize) {
        (self.base.as_ptr(), self.stride * self.slots)
    }

    /// Has the kernel forget where in the address space `len` bytes from `offset` are. The file keeps them, and the next
    /// access finds them again.
    ///
    /// One entry stays in each page table. `MADV_DONTNEED` frees a table that it empties (`CONFIG_PT_RECLAIM`), and before
    /// Linux commit 40de8160ca7f `PAGEMAP_SCAN` reports a range without a table as unwritten. The next commit would miss
    /// pages there that reads had dirtied. An empty entry in an existing table counts as written on all kernels.
    pub(super) fn unmap(&self, offset: usize, len: usize) {
        assert!(offset.is_multiple_of(1 << 16) && offset + len <= self.stride * self.slots);
        let base = self.base.addr().get();
        let mut kept = offset;
        while kept < offset + len {
            let start = kept + PAGE_SIZE;
            let end = ((base + start).next_multiple_of(PAGE_TABLE_SPAN) - base).min(offset + len);
            if start < end {
                // SAFETY: in the mapping made above. It's a shared one of a file, so that no byte is lost. Others may
                // access them meanwhile.
                unsafe { libc::madvise(self.base.as_ptr().add(start).cast(), end - start, libc::MADV_DONTNEED) };
            }
            kept = end;
        }
    }

    /// The memory file: byte `i` of the reservation is byte `i` of the file.
    pub fn file(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Free> {
        // The list is whole between any two statements: a panic elsewhere can't have broken it.
        self.free.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Slab {
    fn drop(&mut self) {
        // SAFETY: `map` made this mapping; every slot holds the slab alive, so none is in use.
        unsafe { libc::munmap(self.base.as_ptr().cast(), self.stride * self.slots) };
    }
}

impl Slot {
    pub(super) fn slab(&self) -> &Arc<Slab> {
        &self.slab
    }

    /// The bytes that may be in use.
    pub(super) fn used(&self) -> usize {
        self.used
    }

    /// Where the slot begins in the memory file.
    pub(super) fn offset(&self) -> u64 {
        (self.index * self.slab.stride) as u64
    }

    /// Makes `instantiate` give this slot, `len` bytes of it, to the memory that it creates on this thread.
    pub(super) fn lend<T>(self, len: usize, instantiate: impl FnOnce() -> T) -> T {
        assert!(len <= self.slab.stride);
        BIRTH.set(Some((self, len)));
        let made = instantiate();
        // Not taken when the instance could not be made: the slot goes back.
        BIRTH.take();
        made
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        if self.slab.lock().staying.remove(&self.index) {
            return;
        }
        let zeroed = punch_hole(self.slab.file(), self.offset(), self.used)
            .map_err(|error| tracing::error!(%error, slot = self.index, "cannot zero released grain memory"))
            .is_ok();
        let mut free = self.slab.lock();
        // A slot that isn't all zeros must never become another grain's memory.
        if zeroed {
            free.released.push(self.index)
        } else {
            free.lost += 1
        }
    }
}

/// Gives `len` bytes of the memory file back to the system. They read as zeros afterwards.
pub(super) fn punch_hole(file: BorrowedFd<'_>, offset: u64, len: usize) -> io::Result<()> {
    if len > 0 {
        fallocate(
            file,
            FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
            offset,
            len as u64,
        )?;
    }
    Ok(())
}

/// Gives the engine memories from the slab.
pub(super) struct SlabMemories;

// SAFETY: each memory returned is page-aligned, zeroed when the slot was taken, and accessible for `byte_capacity`
// bytes at an address that never changes. No guard is promised: the engine is configured with none and says so here.
unsafe impl MemoryCreator for SlabMemories {
    fn new_memory(&self, request: &MemoryRequest<'_>) -> wasmtime::Result<Box<dyn LinearMemory>> {
        // With any of these the compiled code would trust accesses that it must check.
        assert!(
            request.reserved_size_in_bytes() == 0 && request.guard_size_in_bytes() == 0,
            "the engine expects reserved or guarded memory"
        );
        lent_memory(request.minimum()).map_err(wasmtime::Error::msg)
    }
}

/// Makes a memory of the slot that this thread is lending.
fn lent_memory(minimum: usize) -> Result<Box<dyn LinearMemory>, String> {
    let (mut slot, len) = BIRTH.take().ok_or("memory was requested outside Instance::start")?;
    if len < minimum {
        return Err(format!(
            "the image is {len} bytes, but the module requires at least {minimum}"
        ));
    }
    slot.used = len;
    Ok(Box::new(SlotMemory { slot, len }))
}

/// A linear memory in its slot.
struct SlotMemory {
    slot: Slot,
    len: usize,
}

// SAFETY: `as_ptr` is valid for `byte_capacity` bytes, the slot's stride, as long as the slot is held. Growing only
// moves the length within the slot, over bytes that are still zeros.
unsafe impl LinearMemory for SlotMemory {
    fn byte_size(&self) -> usize {
        self.len
    }

    fn byte_capacity(&self) -> usize {
        self.slot.slab.stride
    }

    fn grow_to(&mut self, new_size: usize) -> wasmtime::Result<()> {
        wasmtime::ensure!(
            new_size <= self.byte_capacity(),
            "grain memory is limited to {} bytes (--memory-limit)",
            self.byte_capacity()
        );
        self.len = self.len.max(new_size);
        self.slot.used = self.slot.used.max(new_size);
        Ok(())
    }

    fn as_ptr(&self) -> *mut u8 {
        let slab = &self.slot.slab;
        // SAFETY: `index` is below `slots`, so this stays inside the mapping.
        unsafe { slab.base.as_ptr().add(self.slot.index * slab.stride) }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;
    use crate::tests::is_excluded_from_dumps;

    const STRIDE: usize = 1 << 20;

    fn memory(slab: &Arc<Slab>, len: usize) -> Box<dyn LinearMemory> {
        slab.take().unwrap().lend(len, || lent_memory(65536).unwrap())
    }

    fn bytes(memory: &mut dyn LinearMemory) -> &mut [u8] {
        // SAFETY: the test holds the memory mutably for as long as the slice.
        unsafe { std::slice::from_raw_parts_mut(memory.as_ptr(), memory.byte_size()) }
    }

    #[test]
    fn a_reused_slot_reads_as_zero() {
        let slab = Slab::new(STRIDE, 2).unwrap();
        let mut first = memory(&slab, 65536);
        first.grow_to(STRIDE).unwrap();
        bytes(first.as_mut()).fill(0xaa);
        let address = first.as_ptr();
        drop(first);
        let mut second = memory(&slab, STRIDE);
        assert_eq!(second.as_ptr(), address);
        assert!(bytes(second.as_mut()).iter().all(|byte| *byte == 0));
    }

    #[test]
    fn slots_do_not_overlap_and_run_out_with_a_typed_error() {
        let slab = Slab::new(STRIDE, 3).unwrap();
        let mut all: Vec<_> = (0..3).map(|_| memory(&slab, STRIDE)).collect();
        for (i, one) in all.iter_mut().enumerate() {
            bytes(one.as_mut()).fill(i as u8 + 1);
        }
        for (i, one) in all.iter_mut().enumerate() {
            assert!(bytes(one.as_mut()).iter().all(|byte| *byte == i as u8 + 1));
        }
        assert_eq!(slab.take().unwrap_err(), SlabFull { slots: 3 });
        assert_eq!(slab.taken(), 3);
        all.pop();
        assert_eq!(slab.taken(), 2);
        assert!(slab.take().is_ok());
    }

    #[test]
    fn a_memory_grows_to_its_slots_end_and_not_beyond() {
        let slab = Slab::new(STRIDE, 2).unwrap();
        let mut one = memory(&slab, 65536);
        assert!(one.grow_to(STRIDE + 1).is_err());
        assert_eq!(one.byte_size(), 65536);
        one.grow_to(STRIDE).unwrap();
        bytes(one.as_mut())[STRIDE - 1] = 1;
    }

    #[test]
    fn the_next_process_finds_the_memories_that_are_kept_and_zeros_elsewhere() {
        let slab = Slab::new(STRIDE, 8).unwrap();
        let mut all: Vec<_> = (0..6).map(|_| memory(&slab, STRIDE)).collect();
        for (i, one) in all.iter_mut().enumerate() {
            bytes(one.as_mut()).fill(i as u8 + 1);
        }
        let file = || slab.file().try_clone_to_owned().unwrap();
        let wrong: [&[(u32, usize)]; 4] = [&[(8, 1)], &[(1, STRIDE + 1)], &[(2, 1), (1, 1)], &[(1, 1), (1, 1)]];
        for wrong in wrong {
            assert!(Slab::take_over(file(), STRIDE, wrong).is_err(), "{wrong:?}");
        }
        assert!(Slab::take_over(file(), 3 * STRIDE, &[]).is_err());
        let (next, kept) = Slab::take_over(file(), STRIDE, &[(1, STRIDE), (4, STRIDE)]).unwrap();
        assert_eq!((next.slots(), next.taken()), (8, 2));
        let new = |slot: Slot| slot.lend(STRIDE, || lent_memory(65536));
        let mut kept: Vec<_> = kept.into_iter().map(|kept| new(kept.0).unwrap()).collect();
        let mut others: Vec<_> = (0..6).map(|_| memory(&next, STRIDE)).collect();
        assert!(next.take().is_err());
        for (one, byte) in kept.iter_mut().chain(&mut others).zip([2, 5, 0, 0, 0, 0, 0, 0]) {
            assert!(bytes(one.as_mut()).iter().all(|found| *found == byte), "{byte}");
        }
        drop(kept);
        assert_eq!(next.taken(), 6);
    }

    #[test]
    fn a_memory_can_outlive_its_owner() {
        let slab = Slab::new(STRIDE, 1).unwrap();
        let mut first = memory(&slab, STRIDE);
        bytes(first.as_mut()).fill(7);
        let kept = slab.keep(0, STRIDE, || drop(first));
        assert_eq!((slab.taken(), kept.0.used()), (1, STRIDE));
        let again = kept.0.lend(STRIDE, || lent_memory(65536));
        let mut again = again.unwrap();
        assert!(bytes(again.as_mut()).iter().all(|byte| *byte == 7));
        drop(again);
        assert!(bytes(memory(&slab, STRIDE).as_mut()).iter().all(|byte| *byte == 0));
    }

    #[test]
    fn grain_memories_are_excluded_from_core_dumps_also_after_a_restart() {
        let slab = Slab::new(STRIDE, 2).unwrap();
        let (next, _) = Slab::take_over(slab.file().try_clone_to_owned().unwrap(), STRIDE, &[]).unwrap();
        assert!(is_excluded_from_dumps(slab.range().0));
        assert!(is_excluded_from_dumps(next.range().0));
        assert!(!is_excluded_from_dumps(std::ptr::from_ref(&*slab).cast()), "the heap");
    }

    #[test]
    fn unmapping_leaves_an_entry_in_every_page_table() {
        const LEN: usize = 3 * PAGE_TABLE_SPAN;
        // With this stride the second slot starts in the middle of a page table.
        let slab = Slab::new(LEN + 65536, 2).unwrap();
        for offset in [0, LEN + 65536] {
            let mut memory = memory(&slab, LEN);
            bytes(memory.as_mut()).fill(7);
            slab.unmap(offset, LEN);
            let start = memory.as_ptr().addr();
            let mut entries = vec![0; LEN / PAGE_SIZE * 8];
            let pagemap = std::fs::File::open("/proc/self/pagemap").unwrap();
            pagemap
                .read_exact_at(&mut entries, (start / PAGE_SIZE * 8) as u64)
                .unwrap();
            let pages = (start..start + LEN).step_by(PAGE_SIZE).zip(entries.as_chunks().0);
            // The highest bit of an entry says that the page is present.
            let present = pages.filter(|(_, entry)| u64::from_ne_bytes(**entry) >> 63 == 1);
            let tables: Vec<usize> = present.map(|(address, _)| address / PAGE_TABLE_SPAN).collect();
            let all = start / PAGE_TABLE_SPAN..(start + LEN).div_ceil(PAGE_TABLE_SPAN);
            assert_eq!(tables, all.collect::<Vec<_>>());
            assert!(bytes(memory.as_mut()).iter().all(|byte| *byte == 7));
            // Keeps the slot taken, so that the next round gets the other one.
            std::mem::forget(memory);
        }
    }

    #[test]
    fn a_slot_that_no_memory_took_goes_back() {
        let slab = Slab::new(STRIDE, 1).unwrap();
        slab.take().unwrap().lend(65536, || ());
        assert_eq!(slab.taken(), 0);
        assert!(lent_memory(65536).is_err());
    }

    #[test]
    fn a_hundred_thousand_slots_of_64_mib_can_be_reserved() {
        let slab = Slab::new(64 << 20, 100_000).unwrap();
        assert_eq!(slab.slots(), 100_000);
        let last = Slot {
            slab: Arc::clone(&slab),
            index: 99_999,
            used: 0,
        };
        let mut last = last.lend(65536, || lent_memory(65536).unwrap());
        last.grow_to(64 << 20).unwrap();
        *bytes(last.as_mut()).last_mut().unwrap() = 7;
        // The slot was never taken from the list, so it must not come back to it.
        std::mem::forget(last);
    }
}

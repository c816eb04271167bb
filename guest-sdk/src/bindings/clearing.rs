//! Clears memory when it is freed, so that arguments, replies and other garbage are in no commit and in no parked grain.
//!
//! Two functions wrap libc's, which Rust's default allocator uses. The host redirects all other calls of `free` and
//! `realloc` to them, so each must call the function that it wraps directly. A global allocator would be simpler, but
//! would not compile beside a program's own.
//!
//! Clearing a block is not enough. When wasi-libc's dlmalloc merges free chunks it leaves their headers and links behind,
//! which after ten thousand small blocks are hundreds of kilobytes. So this knows the layout of a chunk, and leaves a
//! block alone if libc does not confirm that layout:
//!
//! ```text
//! +0  the size of the previous chunk if that is free, else the last word of its block
//! +4  the chunk's size | IN_USE | PREVIOUS_IN_USE
//! +8  the block; in a free chunk, links up to +32
//! ```

use std::ffi::c_void;
use std::hint::black_box;
use std::ptr::{with_exposed_provenance, with_exposed_provenance_mut};

const PREVIOUS_IN_USE: usize = 1;
const IN_USE: usize = 2;
const FLAGS: usize = 7;
const WORD: usize = 4;
const HEADER: usize = 2 * WORD;
/// The most bytes at the start of a free chunk that the allocator uses.
const LINKS_END: usize = 32;
/// Up to this length a loop is faster than `memory.fill`, which calls the host.
const SHORT: usize = 128;
/// From this length on, a block at the end of the heap grows in place.
const LONG: usize = 64 << 10;
/// The most bytes that the allocator keeps behind its last chunk.
const HEAP_FOOTER: usize = 64;

unsafe extern "C" {
    fn malloc(len: usize) -> *mut c_void;
    fn free(block: *mut c_void);
    fn realloc(block: *mut c_void, len: usize) -> *mut c_void;
    fn malloc_usable_size(block: *mut c_void) -> usize;
}

/// A chunk in use, by addresses.
#[derive(Clone, Copy)]
struct Chunk {
    start: usize,
    end: usize,
    /// The start of the free chunk before this one, or else `start`.
    free_from: usize,
    /// The end of the free chunk behind this one, or else `end`.
    free_to: usize,
}

impl Chunk {
    /// # Safety
    /// `block` is null, or was allocated by libc and is in use.
    #[inline(always)]
    unsafe fn of(block: *mut c_void) -> Option<Chunk> {
        let start = block.expose_provenance().checked_sub(HEADER)?;
        // SAFETY: all of linear memory is readable. The neighbours are read only once the layout is confirmed, and the
        // allocator keeps a header behind its last chunk.
        unsafe {
            let head = word(start + WORD);
            if head & IN_USE == 0 || head & !FLAGS != malloc_usable_size(block) + WORD {
                return None;
            }
            let end = start + (head & !FLAGS);
            let next = word(end + WORD);
            Some(Chunk {
                start,
                end,
                free_from: start - if head & PREVIOUS_IN_USE == 0 { word(start) } else { 0 },
                free_to: end + if next & IN_USE == 0 { next & !FLAGS } else { 0 },
            })
        }
    }

    /// Whether only free memory follows this chunk.
    #[inline(always)]
    fn is_last(self) -> bool {
        (self.free_to as u64 + HEAP_FOOTER as u64) >> 16 >= std::arch::wasm32::memory_size::<0>() as u64
    }

    /// Clears the header and links of the free chunk behind this one, once it is part of a free chunk at `merged`.
    #[inline(always)]
    unsafe fn clear_next(self, merged: usize) {
        // SAFETY: inside of a free chunk and behind its links.
        unsafe { clear(self.end.max(merged + LINKS_END), self.free_to.min(self.end + LINKS_END)) }
    }
}

// These two show the host which functions are wrapped. They must call nothing else under any compiler settings, so they
// have no arithmetic and use no helper.
#[unsafe(export_name = "granary:grain/wrapped#free")]
unsafe extern "C" fn wrapped_free(block: *mut c_void) {
    // SAFETY: the caller's duties are those of `free`.
    unsafe { free(block) }
}

#[unsafe(export_name = "granary:grain/wrapped#realloc")]
unsafe extern "C" fn wrapped_realloc(block: *mut c_void, len: usize) -> *mut c_void {
    // SAFETY: the caller's duties are those of `realloc`.
    unsafe { realloc(block, len) }
}

#[unsafe(export_name = "granary:grain/wrap#free")]
unsafe extern "C" fn clearing_free(block: *mut c_void) {
    // SAFETY: the caller's duties are those of `free`. Before the call only the block is written, and after it only
    // bytes inside of the merged free chunk and behind its links. `black_box` keeps the compiler from dropping writes
    // to memory that it knows to be freed.
    unsafe {
        let chunk = Chunk::of(block);
        if let Some(chunk) = chunk {
            clear(chunk.start + HEADER, chunk.end + WORD);
        }
        free(black_box(block));
        if let Some(chunk) = chunk {
            clear(chunk.start.max(chunk.free_from + LINKS_END), chunk.start + HEADER);
            chunk.clear_next(chunk.free_from);
        }
    }
}

#[unsafe(export_name = "granary:grain/wrap#realloc")]
unsafe extern "C" fn clearing_realloc(block: *mut c_void, len: usize) -> *mut c_void {
    // SAFETY: the caller's duties are those of `realloc`. A block that shrinks stays where it is, so its tail is garbage.
    unsafe {
        let Some(mut chunk) = Chunk::of(block).filter(|_| len > 0) else {
            return realloc(block, len);
        };
        let (first, usable) = (chunk.start + HEADER, chunk.end - chunk.start - WORD);
        let lacks_room = |chunk: Chunk| len > usable && len.saturating_add(LINKS_END) > chunk.free_to - chunk.start;
        if lacks_room(chunk) && usable >= LONG && chunk.is_last() {
            extend_heap((len - usable).saturating_add(2 * LINKS_END));
            chunk = Chunk::of(block).unwrap_or(chunk);
        }
        // libc would move a block that cannot grow in place, and free the old one without clearing it.
        if lacks_room(chunk) {
            let moved = malloc(len);
            if !moved.is_null() {
                moved.cast::<u8>().copy_from_nonoverlapping(block.cast(), usable);
                free(block);
            }
            return moved;
        }
        clear(first + len.min(usable), first + usable);
        let resized = realloc(black_box(block), len);
        if resized == block {
            let end = chunk.start + (word(chunk.start + WORD) & !FLAGS);
            if end < chunk.end {
                chunk.clear_next(end);
            }
        }
        resized
    }
}

/// Has libc grow the memory until `len` bytes are free at its end, unless they are free elsewhere or the host refuses.
///
/// `realloc` never grows the memory behind a block. It moves the block, and a vector that doubles then leaves holes as
/// large as itself, which it can never use again.
#[inline(always)]
unsafe fn extend_heap(len: usize) {
    // SAFETY: the block is this function's own. It is shrunk before it is freed, because clearing it would touch all its
    // pages. That merges its tail with the free chunk behind it, whose old header is garbage then.
    unsafe {
        let block = black_box(malloc(len));
        let Some(chunk) = Chunk::of(block) else {
            return free(block);
        };
        let shrunk = black_box(realloc(block, 1));
        chunk.clear_next(chunk.start + LINKS_END);
        free(shrunk);
    }
}

#[inline(always)]
unsafe fn word(address: usize) -> usize {
    // SAFETY: the caller's duty.
    unsafe { with_exposed_provenance::<usize>(address).read_volatile() }
}

/// Writes zeros from `start` to `end`, if that is any byte.
unsafe fn clear(start: usize, end: usize) {
    let len = end.saturating_sub(start);
    // SAFETY: the caller's duty.
    unsafe {
        if len > SHORT || !(start | end).is_multiple_of(WORD) {
            return with_exposed_provenance_mut::<u8>(start).write_bytes(0, len);
        }
        for offset in 0..len / WORD {
            with_exposed_provenance_mut::<u32>(start + offset * WORD).write_volatile(0);
        }
    }
}

//! Counts the bytes that pass through `memcpy` and `memmove`. The compiler makes small copies of a fixed size without them.
#![allow(unsafe_code, reason = "C symbols have to be defined and called")]

use std::ffi::c_void;
use std::sync::atomic::{AtomicUsize, Ordering};

static COPIED: AtomicUsize = AtomicUsize::new(0);

pub(crate) fn bytes() -> usize {
    COPIED.load(Ordering::Relaxed)
}

// The linker's `--wrap=NAME` sends each call of NAME to `__wrap_NAME`, and names the original `__real_NAME`.
unsafe extern "C" {
    fn __real_memmove(to: *mut c_void, from: *const c_void, len: usize) -> *mut c_void;
}

// SAFETY: nothing else defines this name, and it has the signature of `memmove`.
#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_memmove(to: *mut c_void, from: *const c_void, len: usize) -> *mut c_void {
    COPIED.fetch_add(len, Ordering::Relaxed);
    // SAFETY: the caller meant these arguments for the original.
    unsafe { __real_memmove(to, from, len) }
}

// SAFETY: nothing else defines this name, and it has the signature of `memcpy`.
#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_memcpy(to: *mut c_void, from: *const c_void, len: usize) -> *mut c_void {
    // SAFETY: `memmove` requires less of its arguments than `memcpy`.
    unsafe { __wrap_memmove(to, from, len) }
}

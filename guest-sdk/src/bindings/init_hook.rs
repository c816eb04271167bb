//! Runs a type's init hook: once for all grains when `granary` builds or deploys the module, or else in each grain.
//!
//! std draws the keys of its hash maps once and keeps them in a static, which after the hook would be part of the base
//! image. It has no way to draw them again, so that static is located and overwritten in each grain's first turn.

use std::hash::RandomState;
use std::ptr::with_exposed_provenance_mut;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::Grain;

const NOT_RUN: usize = 0;
const READY: usize = 1;

/// [`NOT_RUN`], [`READY`], or in a base image the address of std's keys.
static STATE: AtomicUsize = AtomicUsize::new(NOT_RUN);

type Keys = [u64; 2];

unsafe extern "C" {
    /// The linker's bounds of all statics.
    static __global_base: u8;
    static __data_end: u8;
}

#[link(wasm_import_module = "wasi_snapshot_preview1")]
unsafe extern "C" {
    fn random_get(buffer: *mut u8, len: usize) -> i32;
}

/// Runs the hook for the base image.
pub(super) fn init<G: Grain>() {
    if let Some(hook) = G::INIT_HOOK {
        wit_bindgen::rt::run_ctors_once();
        super::begin();
        // Before the hook, which may put copies of the keys into statics.
        let keys = find_keys().expect("this SDK cannot give each grain its own hash seed with this version of Rust");
        hook();
        STATE.store(keys, Ordering::Relaxed);
    }
}

/// Makes a new grain ready for its first state.
pub(super) fn prepare<G: Grain>() {
    let Some(hook) = G::INIT_HOOK else { return };
    match STATE.swap(READY, Ordering::Relaxed) {
        NOT_RUN => hook(),
        READY => {}
        keys => {
            // SAFETY: `find_keys` found two integers there, and std holds no reference to them between its calls.
            let errno = unsafe { random_get(with_exposed_provenance_mut(keys), size_of::<Keys>()) };
            assert_eq!(errno, 0, "the host has random numbers");
        }
    }
}

/// The address of the static from which std takes the next keys. It counts one of them up for each hash map.
fn find_keys() -> Option<usize> {
    if size_of::<RandomState>() != size_of::<Keys>() {
        return None;
    }
    // SAFETY: the type has the size of two integers and consists of the two keys.
    let draw = || unsafe { std::mem::transmute_copy::<RandomState, Keys>(&RandomState::new()) };
    let (first, second) = (draw(), draw());
    let [a, b] = [0, 1].map(|at| second[at].wrapping_add(second[at].wrapping_sub(first[at])));
    let (start, end) = ((&raw const __global_base).addr(), (&raw const __data_end).addr());
    let addresses = (start.next_multiple_of(8)..=end - size_of::<Keys>()).step_by(8);
    let mut found = addresses.filter(|address| {
        // SAFETY: aligned, and among the statics, all of which are initialized memory in WebAssembly.
        let words = unsafe { with_exposed_provenance_mut::<Keys>(*address).read_volatile() };
        words == [a, b] || words == [b, a]
    });
    found.next().filter(|_| found.next().is_none())
}

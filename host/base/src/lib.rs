//! Process-level utilities shared by the host crates: clocks, threads, permits, metrics, traces, and the audit log.
//!
//! Every other host crate is rebuilt when this one changes, so only code that several of them need belongs here.

pub mod audit;
pub mod cgroup;
pub mod child;
pub mod clock;
pub mod disk_waits;
pub mod duration;
pub mod fair_permits;
pub mod log_output;
pub mod random;
pub mod spans;
pub mod syncs;
pub mod telemetry;
pub mod text_file;
pub mod threads;
pub mod timeout;
pub mod tls;

pub use granary_macros::boxed;

/// Like `Box::pin(make())`, but allocates first. The compiler then builds the future in the box, instead of copying all of it
/// there, although it is mostly uninitialized.
#[inline(always)]
pub fn boxed_in_place<F: Future>(make: impl FnOnce() -> F) -> std::pin::Pin<Box<F>> {
    Box::into_pin(Box::write(Box::new_uninit(), make()))
}

//! Decides how much memory all guests take together, and which guests have to leave it.
//!
//! The engine enforces a guest's own limit. The gate protects the host as a whole, which can be out of memory long
//! before every guest has reached its limit.

use std::any::Any;
use std::future::Future;
use std::pin::Pin;

/// A grant, or nothing when the host has no room. The grant is dropped when the turn is over: by then the memory is
/// taken, or never will be.
pub type Growth = Pin<Box<dyn Future<Output = Option<Box<dyn Any + Send>>> + Send>>;

/// Decides over memory that guests share.
pub trait MemoryGate: Send + Sync {
    /// Asks for `bytes` more memory. The guest is suspended until the answer comes.
    fn grow(&self, bytes: u64) -> Growth;

    /// Has some unused slots for memories given back, if there are any. Called when all slots are taken.
    fn free_slots(&self);

    /// Whether a turn that has computed for a tick, on a memory of `len` bytes, has to end since the host is out of
    /// memory. The last resort: a guest may touch memory that it was granted long ago.
    fn must_stop(&self, len: u64) -> bool;
}

//! The threads of calls that overlap.
//!
//! A chain gets a thread when it's its turn to begin. Most chains never wait, and so thousands of them share a few.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::thread;

use super::schedule::{ChainId, Schedule};
use super::stuck;

/// Runs calls that overlap, each a chain with a name for its thread. Returns when all have ended.
pub(super) fn overlap<T: Send, F: FnOnce(ChainId) -> T + Send>(
    schedule: &Schedule,
    parent: ChainId,
    calls: Vec<(String, F)>,
) -> Vec<T> {
    if calls.is_empty() {
        return Vec::new();
    }
    let begun = schedule.lock().begin(parent, calls.len());
    let overlap = Overlap {
        schedule,
        calls: Mutex::new(begun.into_iter().zip(calls).collect()),
        replies: Mutex::default(),
    };
    thread::scope(|scope| {
        loop {
            let running = schedule.lock().running;
            if running == parent {
                break;
            }
            let Some((name, call)) = overlap.take(running) else {
                thread::park();
                continue;
            };
            let calls = &overlap;
            let run = move || calls.run(running, call);
            if let Err(error) = thread::Builder::new().name(name).spawn_scoped(scope, run) {
                stuck::give_up(&format!("cannot spawn a thread for a concurrent call: {error}"));
            }
        }
    });
    let replies = overlap.replies.into_inner().unwrap_or_else(PoisonError::into_inner);
    replies.into_values().collect()
}

/// Calls that were made together.
struct Overlap<'s, F, T> {
    schedule: &'s Schedule,
    /// Those that haven't begun.
    calls: Mutex<BTreeMap<ChainId, (String, F)>>,
    replies: Mutex<BTreeMap<ChainId, T>>,
}

impl<T, F: FnOnce(ChainId) -> T> Overlap<'_, F, T> {
    fn take(&self, chain: ChainId) -> Option<(String, F)> {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner).remove(&chain)
    }

    /// Runs a chain to its end on this thread, and then others that haven't begun, as long as it's their turn.
    fn run(&self, mut chain: ChainId, mut call: F) {
        loop {
            self.schedule.lock().set_thread(chain);
            let ending = EndOnPanic(self.schedule, chain);
            let reply = call(chain);
            drop(ending);
            let mut replies = self.replies.lock().unwrap_or_else(PoisonError::into_inner);
            replies.insert(chain, reply);
            drop(replies);
            let next = self.schedule.lock().end(chain);
            let Some((next, (_, next_call))) = next.and_then(|next| Some((next, self.take(next)?))) else {
                return;
            };
            (chain, call) = (next, next_call);
        }
    }
}

/// Ends a chain whose thread panics, which is this host's own mistake: others must not wait for it.
struct EndOnPanic<'s>(&'s Schedule, ChainId);

impl Drop for EndOnPanic<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            let mut chains = self.0.lock();
            if chains.end(self.1).is_some() {
                chains.wake();
            }
        }
    }
}

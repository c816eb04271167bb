//! Holds back the requests of a grain whose responses are piling up.
//!
//! A response stays in memory until its callback has run or its grain has stored it. If that fails, for example because
//! the grain has no room for another dead letter, more responses would only fill their origin's share of the memory.

use std::collections::HashMap;

use granary_core::id::GrainId;
use tokio::sync::watch;

/// A grain with this many bytes of waiting responses starts no attempts.
const LIMIT: usize = 1 << 20;

/// By grain, the bytes of the responses whose callbacks have to be tried again.
#[derive(Debug, Default)]
pub(super) struct WaitingResponses(watch::Sender<HashMap<GrainId, usize>>);

/// Counts one response until it is dropped.
pub(super) struct WaitingResponse<'a> {
    all: &'a WaitingResponses,
    grain: GrainId,
    bytes: usize,
}

impl WaitingResponses {
    pub(super) fn add(&self, grain: GrainId, bytes: usize) -> WaitingResponse<'_> {
        self.0.send_if_modified(|grains| {
            *grains.entry(grain).or_default() += bytes;
            false
        });
        WaitingResponse {
            all: self,
            grain,
            bytes,
        }
    }

    pub(super) fn has_room(&self, grain: GrainId) -> bool {
        has_room(&self.0.borrow(), grain)
    }

    pub(super) async fn until_room(&self, grain: GrainId) {
        let mut changes = self.0.subscribe();
        let room = changes.wait_for(|grains| has_room(grains, grain)).await;
        drop(room.expect("`self` is the sender"));
    }
}

fn has_room(grains: &HashMap<GrainId, usize>, grain: GrainId) -> bool {
    grains.get(&grain).is_none_or(|bytes| *bytes < LIMIT)
}

impl Drop for WaitingResponse<'_> {
    fn drop(&mut self) {
        self.all.0.send_if_modified(|grains| {
            let before = grains.remove(&self.grain).unwrap_or(0);
            let after = before - self.bytes;
            if after > 0 {
                grains.insert(self.grain, after);
            }
            before >= LIMIT && after < LIMIT
        });
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn only_the_grain_at_its_limit_waits_and_only_until_a_response_leaves() {
        let (waiting, context) = (WaitingResponses::default(), &mut Context::from_waker(Waker::noop()));
        let (stuck, other) = (GrainId([1; 16]), GrainId([2; 16]));
        let first = waiting.add(stuck, LIMIT - 1);
        assert!(waiting.has_room(stuck));
        let second = waiting.add(stuck, 1);
        assert!(!waiting.has_room(stuck) && waiting.has_room(other));
        let mut room = pin!(waiting.until_room(stuck));
        assert!(room.as_mut().poll(context).is_pending());
        drop(second);
        assert!(room.poll(context).is_ready());
        drop(first);
        assert!(waiting.0.borrow().is_empty());
    }
}

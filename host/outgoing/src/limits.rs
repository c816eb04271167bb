//! Shares the host's connections and memory among origins, and among the grains that call one origin.
//!
//! An attempt takes bytes from two pools in turn, each a [`FairPermits`]:
//!
//! 1. A [`Slot`] covers the connection and the request. Every slot counts for at least `1 / requests` of its pool, so the
//!    same permit bounds the number of connections.
//! 2. [`ResponseMemory`] grows with the response, and is kept until the callback has run.
//!
//! Responses of unknown length could each hold a part of their pool and wait for more. So one that cannot grow also waits
//! for a reserve, which hands out only permits for the largest possible response. Such a holder never waits for memory
//! again, and holders of response memory never wait for a slot, so there is no cycle.
//!
//! A request that waits for a slot or sleeps between attempts holds nothing here: its bytes stay in its grain.

use granary_base::fair_permits::{FairPermits, Permit};
use granary_core::id::GrainId;
use granary_core::system::ARGUMENT_LIMIT;

use crate::origin::Origin;
use crate::request::{BODY_LIMIT, PUBLISHED_LIMIT};

/// Leaves one origin, such as a language model's, room for well over a thousand long responses.
pub(crate) const DEFAULT_REQUESTS: usize = 4096;
/// An estimate of a connection's HTTP and TLS buffers.
const CONNECTION_BYTES: usize = 32 << 10;
/// What a request counts for until it has been read from its grain. Bounds the number of unknown requests being read.
const ASSUMED_REQUEST_BYTES: usize = 256 << 10;
/// Leaves room for other origins beside two requests of the largest size.
const SMALLEST_REQUEST_POOL: usize = 16 << 20;
/// A body of the largest size with its headers and its callback's other arguments.
const LARGEST_RESPONSE: usize = encoded_len(BODY_LIMIT) + ARGUMENT_LIMIT + (256 << 10);
/// Response memory grows in such steps, so that most frames of a stream take no lock.
const GROWTH_STEP: usize = 4 << 10;

type Pool = FairPermits<Origin, GrainId>;
pub(crate) type Share = Permit<Origin, GrainId>;

/// Whose shares a request counts against.
#[derive(Clone, Debug)]
pub struct Owner {
    pub origin: Origin,
    pub grain: GrainId,
}

#[derive(Debug)]
pub(crate) struct Limits {
    requests: Pool,
    smallest_slot: usize,
    responses: Pool,
    reserve: Pool,
}

/// The right to make one attempt.
#[derive(Debug)]
pub struct Slot<'a> {
    limits: &'a Limits,
    owner: &'a Owner,
    permit: Share,
    request_bytes: usize,
    /// What the response takes from the reserve.
    largest_response: usize,
}

/// Accounts for a result. Keep it for as long as the result, or a callback made from it, is in memory.
#[derive(Debug, Default)]
pub struct ResponseMemory {
    permit: Option<Share>,
    is_from_reserve: bool,
    needed: usize,
}

impl Limits {
    /// Requests get an eighth of the memory budget, and responses half of it, of which an eighth is the reserve.
    pub(crate) fn new(requests: usize, memory_budget: usize) -> Limits {
        let requests = requests.max(1);
        let smallest_slot = (memory_budget / 8).max(SMALLEST_REQUEST_POOL).div_ceil(requests);
        Limits {
            requests: Pool::new(smallest_slot * requests),
            smallest_slot,
            responses: Pool::new(memory_budget / 16 * 7),
            reserve: Pool::new((memory_budget / 16).max(4 * LARGEST_RESPONSE)),
        }
    }

    pub(crate) async fn slot<'a>(&'a self, owner: &'a Owner, request_bytes: Option<usize>) -> Slot<'a> {
        let request_bytes = request_bytes.unwrap_or(ASSUMED_REQUEST_BYTES);
        let weight = self.slot_weight(request_bytes);
        Slot {
            limits: self,
            owner,
            permit: self.requests.acquire(&owner.origin, &owner.grain, weight).await,
            request_bytes,
            largest_response: LARGEST_RESPONSE,
        }
    }

    fn slot_weight(&self, request_bytes: usize) -> usize {
        (CONNECTION_BYTES + request_bytes).max(self.smallest_slot)
    }

    /// The bytes held by slots and by responses.
    #[cfg(test)]
    pub(crate) fn held(&self) -> [usize; 2] {
        [self.requests.held(), self.responses.held() + self.reserve.held()]
    }
}

impl Slot<'_> {
    /// Adjusts the slot to the request's real size. Returns `None` if that needs a wait, for which the caller drops the
    /// request and asks for a slot of that size.
    pub fn resize(mut self, request_bytes: usize) -> Option<Self> {
        let (weight, Owner { origin, grain }) = (self.limits.slot_weight(request_bytes), self.owner);
        match weight.saturating_sub(self.permit.weight()) {
            0 => drop(self.permit.split_off(weight)),
            more => self
                .permit
                .merge(self.limits.requests.try_acquire(origin, grain, more)?),
        }
        self.request_bytes = request_bytes;
        Some(self)
    }

    /// Separates the part that covers the body, which can return as soon as the body has been written.
    pub(crate) fn split_off_body(&mut self, body_bytes: usize) -> Share {
        self.request_bytes = self.request_bytes.saturating_sub(body_bytes);
        self.permit.split_off(self.limits.slot_weight(self.request_bytes))
    }

    /// Allows a response of [`PUBLISHED_LIMIT`] bytes.
    pub(crate) fn allow_published(&mut self) {
        self.largest_response = LARGEST_RESPONSE + encoded_len(PUBLISHED_LIMIT - BODY_LIMIT);
    }

    /// Waits until `memory` covers a response of `bytes`, and the callback's arguments, which outlive the slot.
    pub(crate) async fn cover(&self, memory: &mut ResponseMemory, bytes: usize) {
        memory.needed = self.request_bytes + bytes;
        let held = memory.permit.as_ref().map_or(0, Share::weight);
        if memory.needed <= held || memory.is_from_reserve {
            return;
        }
        let (limits, Owner { origin, grain }) = (self.limits, self.owner);
        let more = memory.needed.next_multiple_of(GROWTH_STEP) - held;
        tokio::select! {
            biased;
            more = limits.responses.acquire(origin, grain, more) => match &mut memory.permit {
                Some(permit) => permit.merge(more),
                None => memory.permit = Some(more),
            },
            // Replacing the permit returns the earlier bytes, which lets other responses grow.
            whole = limits.reserve.acquire(origin, grain, self.largest_response) => {
                (memory.permit, memory.is_from_reserve) = (Some(whole), true);
            }
        }
    }
}

impl ResponseMemory {
    /// Returns what a complete response has not needed.
    pub(crate) fn trimmed(mut self) -> ResponseMemory {
        drop(self.permit.as_mut().map(|permit| permit.split_off(self.needed)));
        self
    }
}

/// The size of a body in its callback's arguments, where it is Base64.
pub(crate) const fn encoded_len(body_bytes: usize) -> usize {
    body_bytes.div_ceil(3) * 4
}

#[cfg(test)]
pub(crate) mod tests {
    use std::pin::pin;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::{Context, Poll, Waker};
    use std::time::Duration;

    use super::*;

    const MIB: usize = 1 << 20;

    pub(crate) fn owner(origin: usize, grain: usize) -> Owner {
        Owner {
            origin: Origin::parse(&format!("https://{origin}.example")).unwrap(),
            grain: GrainId((grain as u128).to_le_bytes()),
        }
    }

    fn without_waiting<T>(future: impl Future<Output = T>) -> Option<T> {
        match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(value) => Some(value),
            Poll::Pending => None,
        }
    }

    fn slots<'a>(limits: &'a Limits, owners: &'a [Owner], bytes: usize) -> Vec<Slot<'a>> {
        let slot = |owner| without_waiting(limits.slot(owner, None))?.resize(bytes);
        owners.iter().filter_map(slot).collect()
    }

    fn grains(origin: usize, count: usize) -> Vec<Owner> {
        (0..count).map(|grain| owner(origin, grain)).collect()
    }

    #[test]
    fn the_number_of_slots_is_bounded_and_one_origin_gets_half() {
        let limits = Limits::new(2, 1024 * MIB);
        let owners = [0, 1, 2].map(|origin| grains(origin, 3));
        let taken = owners.each_ref().map(|owners| slots(&limits, owners, 100));
        assert_eq!(taken.each_ref().map(Vec::len), [1, 1, 0]);
    }

    #[test]
    fn stalled_origins_and_grains_leave_slots_for_others() {
        let limits = Limits::new(1024, 1024 * MIB);
        let stalled: Vec<Owner> = (0..8).flat_map(|origin| grains(origin, 1100)).collect();
        let greedy = vec![owner(8, 0); 1024];
        let _taken = [slots(&limits, &stalled, 100), slots(&limits, &greedy, 100)];
        assert_eq!(slots(&limits, &[owner(8, 1), owner(9, 0)], 100).len(), 2);
    }

    #[test]
    fn request_bodies_are_bounded_until_they_are_written() {
        let (limits, owners) = (Limits::new(4096, 256 * MIB), grains(0, 500));
        let mut taken = slots(&limits, &owners, MIB);
        assert_eq!(taken.len(), 15, "what fits into half of an eighth of the budget");
        taken.iter_mut().for_each(|slot| drop(slot.split_off_body(MIB)));
        assert_eq!(limits.held(), [15 * CONNECTION_BYTES, 0]);
    }

    #[test]
    fn a_thousand_long_responses_of_one_origin_grow_at_once_and_leave_room() {
        let limits = Limits::new(DEFAULT_REQUESTS, 2048 * MIB);
        let mut owners = grains(0, 1000);
        owners.push(owner(1, 0));
        let mut streams: Vec<_> = slots(&limits, &owners, 1000)
            .into_iter()
            .map(|slot| (slot, ResponseMemory::default()))
            .collect();
        assert_eq!(streams.len(), 1001);
        for kib in (10..=300).step_by(10) {
            for (slot, memory) in &mut streams {
                without_waiting(slot.cover(memory, encoded_len(kib << 10))).unwrap();
            }
        }
        let (download, memory) = streams.last_mut().unwrap();
        without_waiting(download.cover(memory, encoded_len(BODY_LIMIT))).unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn responses_that_together_exceed_their_pool_all_finish_within_it() {
        let (limits, peak) = (Arc::new(Limits::new(4096, 64 * MIB)), Arc::new(AtomicUsize::new(0)));
        let mut responses = tokio::task::JoinSet::new();
        for index in 0..60 {
            let (limits, peak, owner) = (limits.clone(), peak.clone(), owner(index % 3, index % 20));
            responses.spawn(async move {
                let (slot, mut memory) = (limits.slot(&owner, Some(100)).await, ResponseMemory::default());
                for bytes in (0..=BODY_LIMIT).step_by(64 << 10) {
                    slot.cover(&mut memory, encoded_len(bytes)).await;
                    peak.fetch_max(limits.held()[1], Ordering::Relaxed);
                    tokio::task::yield_now().await;
                }
            });
        }
        // The paused clock advances only when every task is blocked.
        let finished = tokio::time::timeout(Duration::from_secs(1), responses.join_all()).await;
        assert_eq!((finished.unwrap().len(), limits.held()), (60, [0, 0]));
        assert!(
            peak.load(Ordering::Relaxed) <= 28 * MIB + 4 * LARGEST_RESPONSE,
            "{peak:?}"
        );
    }
}

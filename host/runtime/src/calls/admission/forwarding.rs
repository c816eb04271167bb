//! Limits how many calls this host has outstanding at each peer.
//!
//! A call that is queued on its grain's host holds one of the connection's RPC streams. Without a limit, queued calls
//! could take them all and block the calls of running turns, which the queue is waiting for. Waiting here rather than
//! for a stream also means that the peer is told how much of the deadline is really left.
//!
//! The first calls are not counted by grain, which keeps them cheap. The remaining permits are shared fairly, so that a
//! slow or flooded grain leaves some for the peer's other grains.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use granary_base::fair_permits::{FairPermits, Permit};
use granary_base::timeout;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainId, HostId};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Three quarters of the 1,024 concurrent RPCs that a peer accepts.
const CALLS_PER_PEER: usize = 768;
/// The calls of turns may need further calls to finish, so only the share of one callee is limited.
const TURN_CALLS_PER_PEER: usize = 1024;
/// Of either, the permits that any grain may take.
const COMMON: usize = 256;
/// From this many peers on, those without outstanding calls are forgotten.
const REMEMBERED_PEERS: usize = 1024;

/// The permits for forwarded calls, by peer.
#[derive(Debug)]
pub(in crate::calls) struct ForwardLimit {
    per_peer: usize,
    peers: Mutex<HashMap<HostId, Peer>>,
}

#[derive(Debug)]
struct Peer {
    common: Arc<Semaphore>,
    fair: Arc<FairPermits<GrainId>>,
}

/// The right to have one call outstanding, until it is dropped.
#[derive(Debug)]
pub(in crate::calls) enum ForwardPermit {
    Common { _permit: OwnedSemaphorePermit },
    Fair { _permit: Permit<GrainId> },
}

impl ForwardLimit {
    pub(in crate::calls) fn for_clients() -> ForwardLimit {
        ForwardLimit::new(CALLS_PER_PEER)
    }

    pub(in crate::calls) fn for_turns() -> ForwardLimit {
        ForwardLimit::new(TURN_CALLS_PER_PEER)
    }

    fn new(per_peer: usize) -> ForwardLimit {
        let peers = Mutex::default();
        ForwardLimit { per_peer, peers }
    }

    /// Waits for a permit to forward a call, for at most half of the time that it has `left`. A waiting call is one of
    /// the host's calls in flight, so only `waiters` may wait for one grain.
    pub(in crate::calls) async fn acquire(
        &self,
        (peer, grain): (HostId, GrainId),
        waiters: usize,
        left: impl FnOnce() -> Duration,
    ) -> Result<ForwardPermit, CallFailure> {
        let fair = match self.try_common(peer) {
            Ok(_permit) => return Ok(ForwardPermit::Common { _permit }),
            Err(fair) => fair,
        };
        // Boxed, to keep the future of every call small.
        if fair.waiters(&grain, &()) < waiters
            && let Ok(_permit) = Box::pin(timeout::lazy(|| left() / 2, fair.acquire(&grain, &(), 1))).await
        {
            return Ok(ForwardPermit::Fair { _permit });
        }
        let detail = "the grain or its host is overloaded, with too many calls from this host outstanding: retry later";
        Err(CallFailure::before(Code::Overloaded, detail))
    }

    /// Takes a common permit, or else returns where to wait for another.
    fn try_common(&self, peer: HostId) -> Result<OwnedSemaphorePermit, Arc<FairPermits<GrainId>>> {
        let mut peers = self.peers.lock().expect("no panic under this lock");
        if peers.len() >= REMEMBERED_PEERS && !peers.contains_key(&peer) {
            peers.retain(|_, peer| peer.is_in_use());
        }
        let peer = peers.entry(peer).or_insert_with(|| Peer {
            common: Arc::new(Semaphore::new(COMMON)),
            fair: Arc::new(FairPermits::new(self.per_peer - COMMON)),
        });
        peer.common.clone().try_acquire_owned().map_err(|_| peer.fair.clone())
    }
}

impl Peer {
    fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.common) > 1 || Arc::strong_count(&self.fair) > 1 || self.fair.held() > 0
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    const SLOW: HostId = HostId([0xff; 16]);
    const WAITERS: usize = 2;

    fn left() -> Duration {
        Duration::from_secs(10)
    }

    fn grain(number: usize) -> GrainId {
        GrainId((number as u128).to_le_bytes())
    }

    #[tokio::test(start_paused = true)]
    async fn calls_to_a_slow_peer_wait_and_are_refused_while_other_peers_are_unaffected() {
        let (limit, mut outstanding) = (ForwardLimit::for_clients(), Vec::new());
        for number in 0..CALLS_PER_PEER {
            outstanding.push(limit.acquire((SLOW, grain(number)), WAITERS, left).await.unwrap());
        }
        let (began, call) = (Instant::now(), |peer| limit.acquire((peer, grain(0)), WAITERS, left));
        for other in 0..2 * REMEMBERED_PEERS as u128 {
            drop(call(HostId(other.to_le_bytes())).await.unwrap());
        }
        assert!(limit.peers.lock().unwrap().len() <= REMEMBERED_PEERS);
        assert_eq!(call(SLOW).await.unwrap_err().code, Code::Overloaded);
        assert_eq!(began.elapsed(), left() / 2);
        let (next, ()) = tokio::join!(biased; call(SLOW), async { drop(outstanding.pop()) });
        assert!(next.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn flooded_grains_leave_permits_for_the_other_grains_of_their_host() {
        let (limit, mut outstanding) = (ForwardLimit::for_clients(), Vec::new());
        for flooded in 0..10 {
            while let Ok(permit) = limit.acquire((SLOW, grain(flooded)), WAITERS, left).await {
                outstanding.push(permit);
            }
        }
        let began = Instant::now();
        for other in 10..100 {
            outstanding.push(limit.acquire((SLOW, grain(other)), WAITERS, left).await.unwrap());
        }
        assert_eq!(began.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn calls_beyond_a_grains_waiters_are_refused_at_once() {
        let (limit, mut outstanding) = (ForwardLimit::for_clients(), Vec::new());
        for number in 0..CALLS_PER_PEER {
            outstanding.push(limit.acquire((SLOW, grain(number)), WAITERS, left).await.unwrap());
        }
        let began = Instant::now();
        let wait = async |number| {
            let refusal = limit.acquire((SLOW, grain(number)), WAITERS, left).await.unwrap_err();
            assert_eq!(refusal.code, Code::Overloaded);
            began.elapsed()
        };
        let waits = tokio::join!(biased; wait(0), wait(0), wait(0), wait(1));
        assert_eq!(waits, (left() / 2, left() / 2, Duration::ZERO, left() / 2));
    }

    #[tokio::test(start_paused = true)]
    async fn clients_and_turns_together_cannot_spend_all_rpcs_on_one_grain() {
        let mut outstanding = Vec::new();
        for limit in [ForwardLimit::for_clients(), ForwardLimit::for_turns()] {
            while let Ok(permit) = limit.acquire((SLOW, grain(0)), WAITERS, left).await {
                outstanding.push(permit);
            }
            assert!(limit.acquire((SLOW, grain(1)), WAITERS, left).await.is_ok());
        }
        assert!(outstanding.len() < 1000, "{}", outstanding.len());
    }
}

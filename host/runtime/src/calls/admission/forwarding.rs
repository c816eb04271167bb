//! Limits how many clients' calls this host has outstanding at each peer.
//!
//! A call that is queued on its grain's host holds one of the connection's RPC streams. Without a limit, queued calls
//! could take them all and block the calls of running turns, which the queue is waiting for. Waiting here rather than
//! for a stream also means that the peer is told how much of the deadline is really left.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use granary_base::timeout;
use granary_core::api::{CallFailure, Code};
use granary_core::id::HostId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Three quarters of the 1,024 concurrent RPCs that a peer accepts.
const CALLS_PER_PEER: usize = 768;
/// From this many peers on, those without outstanding calls are forgotten.
const REMEMBERED_PEERS: usize = 1024;

/// The permits for forwarded calls, by peer.
#[derive(Debug, Default)]
pub(in crate::calls) struct ForwardLimit(Mutex<HashMap<HostId, Arc<Semaphore>>>);

impl ForwardLimit {
    /// Waits for a permit to forward a call, for at most half of the time that it has `left`.
    pub(in crate::calls) async fn acquire(
        &self,
        peer: HostId,
        left: impl FnOnce() -> Duration,
    ) -> Result<OwnedSemaphorePermit, CallFailure> {
        match timeout::lazy(|| left() / 2, self.permits(peer).acquire_owned()).await {
            Ok(permit) => Ok(permit.expect("the semaphore is never closed")),
            Err(_) => {
                let detail = format!(
                    "the grain's host is overloaded, with {CALLS_PER_PEER} calls from this host outstanding: retry later"
                );
                Err(CallFailure::before(Code::Overloaded, detail))
            }
        }
    }

    fn permits(&self, peer: HostId) -> Arc<Semaphore> {
        let mut peers = self.0.lock().expect("no panic under this lock");
        if peers.len() >= REMEMBERED_PEERS && !peers.contains_key(&peer) {
            peers.retain(|_, permits| Arc::strong_count(permits) > 1);
        }
        let new = || Arc::new(Semaphore::new(CALLS_PER_PEER));
        peers.entry(peer).or_insert_with(new).clone()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn calls_to_a_slow_peer_wait_and_are_refused_while_other_peers_are_unaffected() {
        let (limit, slow, left) = (ForwardLimit::default(), HostId([0xff; 16]), || Duration::from_secs(10));
        let mut outstanding = Vec::new();
        for _ in 0..CALLS_PER_PEER {
            outstanding.push(limit.acquire(slow, left).await.unwrap());
        }
        let began = Instant::now();
        for other in 0..2 * REMEMBERED_PEERS as u128 {
            drop(limit.acquire(HostId(other.to_le_bytes()), left).await.unwrap());
        }
        assert!(limit.0.lock().unwrap().len() <= REMEMBERED_PEERS);
        assert_eq!(limit.acquire(slow, left).await.unwrap_err().code, Code::Overloaded);
        assert_eq!(began.elapsed(), left() / 2);
        let (next, ()) = tokio::join!(biased; limit.acquire(slow, left), async { drop(outstanding.pop()) });
        assert!(next.is_ok());
    }
}

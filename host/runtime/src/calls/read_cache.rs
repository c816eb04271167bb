//! Answers reads that allow stale replies from this host's cache, and lets concurrent misses share one call.
//!
//! **Not here:** which replies are kept, how old they may be, and who asks the grain for a newer one
//! (`granary_core::read_cache`).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use granary_core::api::{CallFailure, Committed};
use granary_core::message::{Envelope, Reply, Work};
use granary_core::read_cache::{ReadCache, ReadKey, may_share, shared};
use granary_core::system::Encoding;
use granary_core::time::Time;
use tokio::sync::watch;

use super::Calls;

/// Bytes of kept replies. They have to last for a moment only.
const ROOM: usize = 16 << 20;
/// How long a turn waits for another caller's read. Deadlock detection cannot see this wait, so the turn then makes
/// its own call.
const TURN_WAIT_LIMIT: Duration = Duration::from_millis(250);
/// How many calls of others a read waits for. If these fail or are abandoned, it makes its own.
const WAITS_LIMIT: usize = 2;

/// The cached replies, and the calls in flight that will add to them.
#[derive(Debug)]
pub(super) struct Reads {
    cache: ReadCache,
    in_flight: BTreeMap<ReadKey, (Time, Flight)>,
}

/// Gets the reply of a call in flight, or closes if the call has none to share.
type Flight = watch::Receiver<Option<Arc<Reply>>>;

/// What the cache has for a call.
pub(super) enum Lookup<'a> {
    Found(Reply),
    /// The grain is asked. A reply that may be cached goes to [`Miss::keep`].
    Ask(Option<Miss<'a>>),
}

/// A cacheable read on its way to the grain.
pub(super) struct Miss<'a> {
    calls: &'a Calls,
    key: ReadKey,
    asked: Time,
    /// Passes the reply to callers that wait for it.
    followers: Option<watch::Sender<Option<Arc<Reply>>>>,
}

pub(super) fn new() -> Mutex<Reads> {
    Mutex::new(Reads {
        cache: ReadCache::new(ROOM),
        in_flight: BTreeMap::new(),
    })
}

impl Calls {
    /// Looks for a cached reply, or waits for an identical call in flight. A caller that `is_alone` has no other calls
    /// to attend to. Any other neither waits nor is waited for.
    pub(super) async fn look_up(&self, call: &Envelope, is_alone: bool) -> Lookup<'_> {
        match self.read_key(call) {
            None => Lookup::Ask(None),
            Some(key) => self.look_up_read(call, key, is_alone).await,
        }
    }

    fn read_key(&self, call: &Envelope) -> Option<ReadKey> {
        let Work::Call {
            method, args, revision, ..
        } = &call.work
        else {
            return None;
        };
        if call.max_age.is_zero() {
            return None;
        }
        let current = self.parts().modules.revisions(&call.grain.kind).ok()?.current();
        let exact = current.contract.exact_fingerprint(method, args);
        let mut fingerprint = exact.unwrap_or_else(|| current.contract.fingerprint(method, args));
        // Users never share replies. Other callers do, unless the module can tell them apart.
        if call.identity.user().is_some() || current.code().imports_caller() {
            let mut hasher = blake3::Hasher::new();
            hasher.update(&fingerprint).update(&call.identity.to_bytes());
            hasher.finalize_xof().fill(&mut fingerprint);
        }
        Some(ReadKey {
            grain: call.grain.id(),
            revision: *revision,
            fingerprint,
        })
    }

    async fn look_up_read(&self, call: &Envelope, key: ReadKey, is_alone: bool) -> Lookup<'_> {
        let mut waits_left = if is_alone { WAITS_LIMIT } else { 0 };
        let reply = loop {
            let mut flight = {
                let (now, mut reads) = (self.parts().clock.time(), self.reads());
                if let Some(reply) = reads.cache.look(&key, call.max_age, now) {
                    break reply;
                }
                let flight = reads.in_flight.get(&key);
                match flight.filter(|(asked, _)| may_share(*asked, call.max_age, now)) {
                    Some((_, flight)) if waits_left > 0 => flight.clone(),
                    other => {
                        let followers = (is_alone && other.is_none()).then(|| watch::Sender::new(None));
                        let flight = followers
                            .as_ref()
                            .map(|sender| (key.clone(), (now, sender.subscribe())));
                        reads.in_flight.extend(flight);
                        return Lookup::Ask(Some(Miss {
                            calls: self,
                            key,
                            asked: now,
                            followers,
                        }));
                    }
                }
            };
            let (left, is_turn) = (self.time_left(call.deadline), !call.chain.is_empty());
            let limit = if is_turn { TURN_WAIT_LIMIT.min(left / 2) } else { left };
            let reply = async { flight.wait_for(Option::is_some).await.ok()?.clone() };
            // Boxed, since every call's future would otherwise have room for a timer.
            match Box::pin(tokio::time::timeout(limit, reply)).await {
                Ok(Some(reply)) => break reply,
                Ok(None) => waits_left -= 1,
                Err(_) if is_turn => waits_left = 0,
                Err(_) => return Lookup::Found(Reply::refused(CallFailure::deadline(Committed::No))),
            }
        };
        self.parts().metrics.read_cache_hits.inc();
        // A long reply is copied outside of the lock.
        Lookup::Found(Reply::clone(&reply))
    }

    fn reads(&self) -> MutexGuard<'_, Reads> {
        self.read_cache.lock().expect("no panic under this lock")
    }
}

impl Miss<'_> {
    /// Caches the reply and passes it to waiting callers, unless it is a failure that concerns only this call.
    pub(super) fn keep(self, reply: &Reply) {
        let Some(reply) = shared(reply) else { return };
        if let Some(followers) = &self.followers {
            followers.send_replace(Some(reply.clone()));
        }
        let mut reads = self.calls.reads();
        reads.cache.keep(self.key.clone(), reply, self.asked);
        let bytes = reads.cache.bytes();
        self.calls.parts().metrics.read_cache_bytes.set(bytes as i64);
    }
}

impl Drop for Miss<'_> {
    fn drop(&mut self) {
        if self.followers.is_some() {
            let in_flight = &mut self.calls.reads().in_flight;
            // A later call takes the place of one that has become too old.
            if in_flight.get(&self.key).is_some_and(|(asked, _)| *asked == self.asked) {
                in_flight.remove(&self.key);
            }
        }
    }
}

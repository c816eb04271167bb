//! Answers reads that may be some time old with replies that this host has kept, and keeps new ones.
//!
//! **Not here:** which replies are kept, how old they may be, and who asks the grain for a newer one
//! (`granary_core::read_cache`).

use std::sync::Mutex;

use granary_core::message::{Envelope, Reply, Work};
use granary_core::read_cache::{ReadCache, ReadKey};
use granary_core::time::Time;

use super::Calls;

/// Bytes of kept replies. They have to last for a moment only.
const ROOM: usize = 16 << 20;

/// What the cache has for a call.
pub(super) enum Lookup {
    Found(Reply),
    /// The grain is asked. If the reply may be kept, it's under this key, as of this time.
    Ask(Option<(ReadKey, Time)>),
}

pub(super) fn new() -> Mutex<ReadCache> {
    Mutex::new(ReadCache::new(ROOM))
}

impl Calls {
    /// Looks for a kept reply to a call.
    pub(super) fn look_up(&self, call: &Envelope) -> Lookup {
        let Work::Call {
            method, args, revision, ..
        } = &call.work
        else {
            return Lookup::Ask(None);
        };
        if call.max_age.is_zero() {
            return Lookup::Ask(None);
        }
        let Ok(revisions) = self.parts().modules.revisions(&call.grain.kind) else {
            return Lookup::Ask(None);
        };
        let key = ReadKey {
            grain: call.grain.id(),
            revision: *revision,
            fingerprint: revisions.current().contract.fingerprint(method, args),
        };
        let now = self.parts().clock.time();
        let found = self.read_cache().look(&key, call.max_age, now);
        match found {
            Some(reply) => {
                self.parts().metrics.read_cache_hits.inc();
                // A long reply is copied outside of the lock.
                Lookup::Found(Reply::clone(&reply))
            }
            None => Lookup::Ask(Some((key, now))),
        }
    }

    /// Keeps the reply to a call for further ones, if it may be kept.
    pub(super) fn keep(&self, place: Option<(ReadKey, Time)>, reply: &Reply) {
        let Some((key, asked)) = place else { return };
        let mut cache = self.read_cache();
        cache.keep(key, reply, asked);
        self.parts().metrics.read_cache_bytes.set(cache.bytes() as i64);
    }

    fn read_cache(&self) -> std::sync::MutexGuard<'_, ReadCache> {
        self.read_cache.lock().expect("no panic under this lock")
    }
}

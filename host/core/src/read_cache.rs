//! Replies of reads that may be some time old (`#[read(stale_ms = 100)]`), so that a host answers many callers of one
//! grain with one turn.
//!
//! **Age.** A reply tells of all that was acknowledged before its call began. So its age counts from then, not from
//! when the reply came.
//!
//! **Renewal.** When a reply has reached half of its allowed age, one caller is sent to the grain, while all others
//! still get the kept one. So a grain that is read all the time is asked about twice in that time.
//!
//! **Misses.** A caller that finds no reply may wait for an identical call in flight ([`may_share`]). Otherwise many
//! callers would queue at a cold grain, and each reply would be too old for the cache by the time it came.
//!
//! **Room.** Replies are kept in two generations. When the newer one has filled half of the room, the older one goes as
//! a whole. A reply that is still asked for is renewed, and so is in the newer one again soon. If one grain has most of
//! the newer generation, only its replies grow older, so that its ever new arguments do not displace other grains'.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::api::Code;
use crate::id::{GrainId, Revision};
use crate::message::{Reply, RestsOn};
use crate::time::Time;

/// A reply may take this part of the room at most: one grain's long replies mustn't push all others out.
const LARGEST_SHARE: usize = 64;

/// A read with its arguments. Equal for all callers that ask the same.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReadKey {
    /// The grain.
    pub grain: GrainId,
    /// The revision whose method is meant.
    pub revision: Revision,
    /// Hash of the method and its arguments, see [`fingerprint`](crate::fingerprint::fingerprint).
    pub fingerprint: [u8; 16],
}

/// The replies that one host keeps.
#[derive(Debug)]
pub struct ReadCache {
    newer: Generation,
    older: Generation,
    /// Bytes that both generations have together at most.
    room: usize,
}

#[derive(Debug, Default)]
struct Generation {
    replies: BTreeMap<ReadKey, Kept>,
    bytes: usize,
}

#[derive(Debug)]
struct Kept {
    reply: Arc<Reply>,
    /// When the call began that the reply is of.
    asked: Time,
    /// Whether a caller was sent to the grain for a newer reply.
    is_renewed: bool,
}

impl ReadCache {
    /// An empty cache for `room` bytes of replies.
    pub fn new(room: usize) -> ReadCache {
        ReadCache {
            newer: Generation::default(),
            older: Generation::default(),
            room,
        }
    }

    /// Returns the kept reply if it's at most `max_age` old. Otherwise, and now and then for a caller that renews the
    /// reply, returns `None`: the caller asks the grain and [keeps](Self::keep) the reply.
    pub fn look(&mut self, key: &ReadKey, max_age: Duration, now: Time) -> Option<Arc<Reply>> {
        let newer = self.newer.replies.get_mut(key);
        let kept = newer.or_else(|| self.older.replies.get_mut(key))?;
        let age = Duration::from_nanos(now.nanos_since(kept.asked));
        if age > max_age || (age > max_age / 2 && !std::mem::replace(&mut kept.is_renewed, true)) {
            return None;
        }
        Some(kept.reply.clone())
    }

    /// Keeps the [`shared`] reply of a call that began at `asked`, unless there is one of a later call. Whatever it
    /// tells of must be durable.
    pub fn keep(&mut self, key: ReadKey, reply: Arc<Reply>, asked: Time) {
        let bytes = cost(&reply);
        let known = self.newer.replies.get(&key).or_else(|| self.older.replies.get(&key));
        if bytes > self.room / LARGEST_SHARE || known.is_some_and(|known| known.asked > asked) {
            return;
        }
        if self.newer.bytes + bytes > self.room / 2 {
            self.older = self.newer.take_aging();
        }
        let kept = Kept {
            reply,
            asked,
            is_renewed: false,
        };
        let replaced = self.newer.replies.insert(key, kept);
        self.newer.bytes += bytes;
        self.newer.bytes -= replaced.map_or(0, |replaced| cost(&replaced.reply));
    }

    /// Bytes of all replies.
    pub fn bytes(&self) -> usize {
        self.newer.bytes + self.older.bytes
    }
}

impl Generation {
    /// Removes the replies of the grain that has more than half of the bytes, or all replies if there is no such grain.
    fn take_aging(&mut self) -> Generation {
        let mut shares = BTreeMap::<GrainId, usize>::new();
        for (key, kept) in &self.replies {
            *shares.entry(key.grain).or_default() += cost(&kept.reply);
        }
        let Some((grain, bytes)) = shares.into_iter().find(|(_, bytes)| *bytes > self.bytes / 2) else {
            return std::mem::take(self);
        };
        self.bytes -= bytes;
        let replies = self.replies.extract_if(.., |key, _| key.grain == grain).collect();
        Generation { replies, bytes }
    }
}

/// The reply as other callers get it; `None` for a failure that says nothing about the grain's state.
pub fn shared(reply: &Reply) -> Option<Arc<Reply>> {
    let failure = reply.result.as_ref().err();
    failure.is_none_or(|failure| failure.code == Code::GuestError).then(|| {
        Arc::new(Reply {
            rests_on: RestsOn::EarlierRead,
            by: None,
            ..reply.clone()
        })
    })
}

/// Whether a caller that arrives at `now` may take the reply of a call that began at `asked`, however late it comes.
pub fn may_share(asked: Time, max_age: Duration, now: Time) -> bool {
    Duration::from_nanos(now.nanos_since(asked)) <= max_age
}

/// Bytes that a reply counts for, with its key.
fn cost(reply: &Reply) -> usize {
    let text = match &reply.result {
        Ok(value) => value.len(),
        Err(failure) => failure.detail.len() + failure.error.as_ref().map_or(0, Vec::len),
    };
    size_of::<(ReadKey, Kept, Reply)>() + text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{CallFailure, Durability};
    use crate::id::Seq;

    const MAX_AGE: Duration = Duration::from_millis(100);

    fn key(fingerprint: u8) -> ReadKey {
        ReadKey {
            grain: GrainId([1; 16]),
            revision: Revision(1),
            fingerprint: [fingerprint; 16],
        }
    }

    fn reply(value: &[u8]) -> Arc<Reply> {
        Arc::new(Reply {
            result: Ok(value.to_vec()),
            seq: Seq(1),
            revision: Revision(1),
            durability: Durability::Committed,
            rests_on: RestsOn::State,
            by: None,
        })
    }

    fn at(ms: u64) -> Time {
        Time(1_000_000_000 + ms * 1_000_000)
    }

    fn found(cache: &mut ReadCache, ms: u64) -> Option<Vec<u8>> {
        let reply = cache.look(&key(1), MAX_AGE, at(ms))?;
        reply.result.clone().ok()
    }

    #[test]
    fn a_reply_is_as_old_as_its_call() {
        let mut cache = ReadCache::new(1 << 20);
        assert_eq!(found(&mut cache, 0), None);
        // The call began at 0 ms; when its reply came doesn't count.
        cache.keep(key(1), reply(b"1"), at(0));
        assert_eq!(found(&mut cache, 50), Some(b"1".to_vec()));
        assert_eq!(found(&mut cache, 101), None);
        assert_eq!(cache.look(&key(2), MAX_AGE, at(0)), None, "another argument");
    }

    #[test]
    fn one_caller_renews_a_reply_while_the_others_get_it() {
        let mut cache = ReadCache::new(1 << 20);
        cache.keep(key(1), reply(b"1"), at(0));
        assert_eq!(found(&mut cache, 60), None);
        assert_eq!(found(&mut cache, 60), Some(b"1".to_vec()));
        assert_eq!(found(&mut cache, 100), Some(b"1".to_vec()));
        cache.keep(key(1), reply(b"2"), at(60));
        assert_eq!(found(&mut cache, 110), Some(b"2".to_vec()));
        assert_eq!(found(&mut cache, 111), None, "half of the time is over again");
    }

    #[test]
    fn a_late_reply_of_an_early_call_changes_nothing() {
        let mut cache = ReadCache::new(1 << 20);
        cache.keep(key(1), reply(b"2"), at(20));
        cache.keep(key(1), reply(b"1"), at(10));
        assert_eq!(found(&mut cache, 30), Some(b"2".to_vec()));
    }

    #[test]
    fn the_room_is_kept_and_what_is_asked_for_stays() {
        let room = 64 << 10;
        let mut cache = ReadCache::new(room);
        cache.keep(key(1), reply(&[b'1'; 2 << 10]), at(0));
        assert_eq!(cache.bytes(), 0, "too long a reply");
        for round in 0..200_u64 {
            // This one is renewed all the time, the others are read once.
            cache.keep(key(1), reply(b"1"), at(round));
            let mut other = key(2);
            other.fingerprint[..8].copy_from_slice(&round.to_le_bytes());
            cache.keep(other, reply(&[b'x'; 700]), at(round));
            assert!(cache.bytes() <= room);
            assert!(found(&mut cache, round).is_some());
        }
        let sum = |generation: &Generation| generation.replies.values().map(|kept| cost(&kept.reply)).sum::<usize>();
        assert_eq!(cache.newer.bytes, sum(&cache.newer));
        assert!(cache.newer.replies.len() + cache.older.replies.len() < 100);
    }

    #[test]
    fn a_flood_of_one_grain_displaces_only_its_own_replies() {
        let room = 64 << 10;
        let mut cache = ReadCache::new(room);
        cache.keep(key(1), reply(b"1"), at(0));
        let flooding = |number| ReadKey {
            grain: GrainId([2; 16]),
            ..key(number)
        };
        for number in 0..=u8::MAX {
            cache.keep(flooding(number), reply(&[b'x'; 700]), at(0));
            assert!(cache.bytes() <= room);
        }
        assert_eq!(found(&mut cache, 0), Some(b"1".to_vec()));
        assert!(cache.look(&flooding(0), MAX_AGE, at(0)).is_none());
        // It still has the room that nobody else needs.
        assert!(cache.look(&flooding(u8::MAX - 30), MAX_AGE, at(0)).is_some());
    }

    #[test]
    fn a_guests_own_error_is_kept_and_counts_with_its_text_and_other_failures_are_not() {
        let mut cache = ReadCache::new(1 << 20);
        assert_eq!(shared(&Reply::refused(CallFailure::stopped())), None);
        let failure = CallFailure::before(Code::GuestError, "there's no such goods");
        cache.keep(key(1), shared(&Reply::refused(failure)).unwrap(), at(0));
        assert!(cache.bytes() > size_of::<Reply>());
        let kept = cache.look(&key(1), MAX_AGE, at(0)).unwrap();
        assert_eq!(kept.rests_on, RestsOn::EarlierRead);
    }
}

//! The memory of all large request bodies and replies together: counted, waited for shortly, refused.
//!
//! One request's limit says nothing about a thousand of them. A body takes its share as its bytes come, so that
//! announcing a length costs a client as much as it costs the host. A reply holds its share until its last byte is
//! handed to the system, so that a client that doesn't read is paid for, too.
//!
//! An end user can hold only a part of it, or one user's slow uploads would keep all other large requests out.
//!
//! **Not here:** small bodies and replies, which the limit on connections bounds; arguments in mailboxes and guests'
//! memory.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use granary_base::fair_permits::{FairPermits, Permit};
use granary_core::api::Code;
use prometheus::{IntCounter, IntGauge};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::error::HttpError;

/// Up to this size bodies and replies aren't counted.
pub(crate) const SMALL: usize = 16 << 10;
/// The unit of counting: a semaphore's permits don't reach to gigabytes of bytes.
const UNIT: usize = 1 << 10;

/// Room for large bodies and replies; cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Memory {
    room: Arc<Semaphore>,
    units: usize,
    /// The same units again, for the shares of end users.
    users: Arc<FairPermits<Arc<str>>>,
    /// The end user whose shares this handle makes.
    user: Option<Arc<str>>,
    wait: Duration,
    used_bytes: IntGauge,
    refused: IntCounter,
}

/// A share of the memory, given back when dropped.
#[derive(Debug)]
pub(crate) struct Share {
    memory: Memory,
    permit: Option<OwnedSemaphorePermit>,
    of_user: Vec<Permit<Arc<str>>>,
}

impl Memory {
    /// Room for `limit` bytes. A request that finds none waits for `wait` at most.
    pub(crate) fn new(
        (limit, body_limit): (usize, usize),
        wait: Duration,
        used_bytes: IntGauge,
        refused: IntCounter,
    ) -> Memory {
        let units = (limit / UNIT).min(Semaphore::MAX_PERMITS);
        Memory {
            room: Arc::new(Semaphore::new(units)),
            units,
            // A user gets over a third of this, so the largest body always leaves room to ask for its reply.
            users: Arc::new(FairPermits::new(units.max((body_limit / UNIT).saturating_mul(4)))),
            user: None,
            wait,
            used_bytes,
            refused,
        }
    }

    /// The memory as it is available to an end user, or all of it for other callers.
    pub(crate) fn for_user(&self, user: Option<&Arc<str>>) -> Cow<'_, Memory> {
        match user {
            Some(user) => Cow::Owned(Memory {
                user: Some(user.clone()),
                ..self.clone()
            }),
            None => Cow::Borrowed(self),
        }
    }

    pub(crate) fn share(&self) -> Share {
        Share {
            memory: self.clone(),
            permit: None,
            of_user: Vec::new(),
        }
    }

    /// A reply's bytes, counted until they are dropped. `None` when there is no room for them.
    pub(crate) async fn keep(&self, reply: Vec<u8>) -> Option<Bytes> {
        if reply.len() <= SMALL {
            return Some(reply.into());
        }
        let mut share = self.share();
        if share.find_room(reply.capacity()).await {
            Some(Bytes::from_owner(Kept { reply, _share: share }))
        } else {
            None
        }
    }

    #[cfg(test)]
    pub(crate) fn used_bytes(&self) -> usize {
        (self.units - self.room.available_permits()) * UNIT
    }
}

impl Share {
    /// Bytes that the share covers.
    pub(crate) fn bytes(&self) -> usize {
        self.permit.as_ref().map_or(0, |permit| permit.num_permits() * UNIT)
    }

    /// Makes the share cover `bytes`, for a request that did nothing so far.
    pub(crate) async fn grow(&mut self, bytes: usize) -> Result<(), HttpError> {
        if self.find_room(bytes).await {
            Ok(())
        } else {
            Err(HttpError::new(
                Code::Overloaded,
                "the host is out of memory for large request and response bodies; retry later",
            ))
        }
    }

    async fn find_room(&mut self, bytes: usize) -> bool {
        let Memory {
            room,
            units,
            users,
            user,
            wait,
            used_bytes,
            refused,
        } = &self.memory;
        let held = self.permit.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        let more = bytes.div_ceil(UNIT).saturating_sub(held);
        let wanted = u32::try_from(more).ok().filter(|_| held + more <= *units);
        let acquire = async {
            let (wanted, mut of_user) = (wanted?, None);
            // First, so that a user who is over the limit does not stand in the queue of all requests.
            if let Some(user) = user {
                of_user = Some(users.acquire(user, &(), more).await);
            }
            Some((room.clone().acquire_many_owned(wanted).await.ok()?, of_user))
        };
        // Boxed, to keep the future of every call small.
        let Ok(Some((permit, of_user))) = Box::pin(timeout(*wait, acquire)).await else {
            refused.inc();
            return false;
        };
        self.of_user.extend(of_user);
        used_bytes.add((more * UNIT) as i64);
        match &mut self.permit {
            Some(held) => held.merge(permit),
            none => *none = Some(permit),
        }
        true
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.memory.used_bytes.sub(self.bytes() as i64);
    }
}

/// A reply with its share.
struct Kept {
    reply: Vec<u8>,
    _share: Share,
}

impl AsRef<[u8]> for Kept {
    fn as_ref(&self) -> &[u8] {
        &self.reply
    }
}

#[cfg(test)]
pub(crate) fn of(limit: usize) -> Memory {
    let gauge = IntGauge::new("used", "used").unwrap();
    let counter = IntCounter::new("refused", "refused").unwrap();
    Memory::new((limit, limit / 32), Duration::from_millis(20), gauge, counter)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_large_reply_is_counted_until_its_last_piece_is_gone() {
        let memory = of(100 << 10);
        let kept = memory.keep(vec![b'x'; 60 << 10]).await.unwrap();
        let tail = kept.slice(50..);
        drop(kept);
        assert_eq!((memory.used_bytes(), memory.used_bytes.get()), (60 << 10, 60 << 10));
        assert_eq!(memory.keep(vec![b'x'; 60 << 10]).await, None);
        assert_eq!(memory.refused.get(), 1);
        assert!(
            memory.keep(vec![b'x'; SMALL]).await.is_some(),
            "small ones aren't counted"
        );
        drop(tail);
        assert_eq!((memory.used_bytes(), memory.used_bytes.get()), (0, 0));
        assert!(memory.keep(vec![b'x'; 60 << 10]).await.is_some());
    }

    #[tokio::test]
    async fn who_finds_no_room_waits_shortly_for_it() {
        let memory = of(100 << 10);
        let mut first = memory.share();
        first.grow(80 << 10).await.unwrap();
        let mut second = memory.share();
        let (grown, ()) = tokio::join!(second.grow(50 << 10), async {
            tokio::task::yield_now().await;
            drop(first);
        });
        assert!(grown.is_ok());
        assert_eq!(second.bytes(), 50 << 10);
        second.grow(70 << 10).await.unwrap();
        assert_eq!((second.bytes(), memory.used_bytes()), (70 << 10, 70 << 10));
    }

    #[tokio::test(start_paused = true)]
    async fn one_user_cannot_take_all_of_it() {
        let (memory, mut replies) = (of(3200 << 10), Vec::new());
        let [ann, bob] = ["ann", "bob"].map(|user| memory.for_user(Some(&user.into())));
        let reply = || vec![b'x'; 100 << 10];
        while let Some(kept) = ann.keep(reply()).await {
            replies.push(kept);
        }
        assert_eq!(replies.len(), 12);
        assert!(bob.keep(reply()).await.is_some() && memory.keep(reply()).await.is_some());
        replies.pop();
        assert!(ann.keep(reply()).await.is_some());
    }

    #[tokio::test]
    async fn what_never_fits_is_refused_at_once() {
        let memory = of(100 << 10);
        assert_eq!(
            memory.share().grow(101 << 10).await.unwrap_err().code(),
            Code::Overloaded
        );
        assert_eq!(memory.used_bytes(), 0);
    }
}

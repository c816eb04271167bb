//! Limits how many bytes of other hosts' messages this host holds at a time. Further messages aren't read yet, and
//! QUIC's flow control makes their senders wait.
//!
//! Messages carry their length in front, so that all of one is granted at once. Messages let in by parts could wait for
//! each other.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::lane::Lane;

/// Messages up to this length aren't counted: they are most, and their number is bounded.
pub(super) const SMALL: usize = 4 << 10;
/// Bytes that one permit stands for.
const UNIT: usize = 1 << 10;
/// Each reserve is the shared pool divided by this.
const RESERVE_DIVISOR: u64 = 8;

/// A number of bytes that all holders share. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Allowance {
    shared: Pool,
    /// Reserves for the short and the long lane. A single huge message can take all of the shared pool.
    short: Pool,
    long: Pool,
}

#[derive(Clone, Debug)]
struct Pool {
    left: Arc<Semaphore>,
    units: u32,
}

/// A message's share of an allowance, given back when dropped.
pub(crate) struct Held {
    _units: Option<OwnedSemaphorePermit>,
}

impl Allowance {
    pub(super) fn new(bytes: u64) -> Allowance {
        Allowance {
            shared: Pool::new(bytes),
            short: Pool::new(bytes / RESERVE_DIVISOR),
            long: Pool::new(bytes / RESERVE_DIVISOR),
        }
    }

    /// Waits until there's room for a message, in the order of the calls. A message that is longer than a pool gets all
    /// of it.
    pub(super) async fn take(&self, bytes: usize) -> Held {
        let reserve = match Lane::of(bytes) {
            Lane::Short if bytes <= SMALL => return Held { _units: None },
            Lane::Short => &self.short,
            Lane::Long => &self.long,
            Lane::Huge => return self.shared.take(bytes).await,
        };
        tokio::select! {
            biased;
            held = self.shared.take(bytes) => held,
            held = reserve.take(bytes) => held,
        }
    }

    /// Counts the bytes of messages that are held.
    pub(super) fn used(&self) -> u64 {
        self.shared.used() + self.short.used() + self.long.used()
    }
}

impl Pool {
    fn new(bytes: u64) -> Pool {
        let units = u32::try_from(bytes / UNIT as u64).unwrap_or(u32::MAX).max(1);
        Pool {
            left: Arc::new(Semaphore::new(units as usize)),
            units,
        }
    }

    async fn take(&self, bytes: usize) -> Held {
        let units = u32::try_from(bytes.div_ceil(UNIT)).unwrap_or(u32::MAX).min(self.units);
        let units = self.left.clone().acquire_many_owned(units).await;
        Held {
            _units: Some(units.expect("it's never closed")),
        }
    }

    fn used(&self) -> u64 {
        u64::from(self.units).saturating_sub(self.left.available_permits() as u64) * UNIT as u64
    }
}

impl Held {
    /// Returns the share of a short message.
    #[cfg(test)]
    pub(crate) fn nothing() -> Held {
        Held { _units: None }
    }
}

#[cfg(test)]
mod tests {
    use std::future::Future;
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    fn take_now(allowance: &Allowance, bytes: usize) -> Option<Held> {
        match pin!(allowance.take(bytes)).poll(&mut Context::from_waker(Waker::noop())) {
            std::task::Poll::Ready(held) => Some(held),
            std::task::Poll::Pending => None,
        }
    }

    #[test]
    fn what_comes_on_top_waits_and_a_longer_message_than_all_gets_all() {
        let allowance = Allowance::new(16 << 20);
        let first = take_now(&allowance, 10 << 20).unwrap();
        assert_eq!(allowance.used(), 10 << 20);
        assert!(take_now(&allowance, 10 << 20).is_none());
        drop(first);
        let all = take_now(&allowance, 64 << 20).unwrap();
        assert_eq!(allowance.used(), 16 << 20);
        drop(all);
        assert_eq!(allowance.used(), 0);
    }

    #[test]
    fn shorter_messages_have_bounded_reserves_beside_a_huge_one() {
        let allowance = Allowance::new(16 << 20);
        let _huge = take_now(&allowance, 64 << 20).unwrap();
        let fill = |bytes| std::iter::from_fn(|| take_now(&allowance, bytes)).collect::<Vec<_>>();
        let (long, short) = (fill(1 << 20), fill(64 << 10));
        assert_eq!((long.len(), short.len()), (2, 32));
        assert_eq!(allowance.used(), 20 << 20);
        assert!(take_now(&allowance, SMALL).is_some(), "what is small isn't counted");
    }
}

//! Limits the open connections of each address: one must not take them all.
//!
//! **Not here:** who may connect at all (`security`).

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Open connections by address. As many entries as connections at most, and those are limited.
#[derive(Clone, Debug)]
pub(crate) struct PerIpLimit {
    open: Arc<Mutex<BTreeMap<IpAddr, usize>>>,
    total: Arc<AtomicUsize>,
    limit: usize,
}

/// A connection's place, given back when dropped.
#[derive(Debug)]
pub(crate) struct Seat {
    peers: PerIpLimit,
    address: IpAddr,
}

impl PerIpLimit {
    /// At most `limit` connections of one address.
    pub(crate) fn new(limit: usize) -> PerIpLimit {
        PerIpLimit {
            open: Arc::default(),
            total: Arc::default(),
            limit,
        }
    }

    /// A place for a connection from `address`, if it has fewer than the limit.
    pub(crate) fn seat(&self, address: IpAddr) -> Option<Seat> {
        self.seat_apart_from(address, 0)
    }

    /// Like [`PerIpLimit::seat`] if `exempt` of the address's connections do not count.
    pub(crate) fn seat_apart_from(&self, address: IpAddr, exempt: usize) -> Option<Seat> {
        let address = owner(address);
        let mut open = self.lock();
        let count = open.entry(address).or_default();
        if count.saturating_sub(exempt) >= self.limit {
            return None;
        }
        *count += 1;
        self.total.fetch_add(1, Ordering::Relaxed);
        Some(Seat {
            peers: self.clone(),
            address,
        })
    }

    /// The places that are taken in all, and by `address`.
    pub(crate) fn taken(&self, address: IpAddr) -> (usize, usize) {
        let own = self.lock().get(&owner(address)).copied();
        (self.total.load(Ordering::Relaxed), own.unwrap_or(0))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<IpAddr, usize>> {
        // Counts are changed in one step: a panic elsewhere leaves them right.
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.peers.total.fetch_sub(1, Ordering::Relaxed);
        let mut open = self.peers.lock();
        if let Some(count) = open.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                open.remove(&self.address);
            }
        }
    }
}

/// The address under which a connection counts. One subscriber has a whole /64 of IPv6 addresses.
pub(crate) fn owner(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() & (u128::MAX << 64)).into(),
        v4 => v4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_gets_so_many_and_others_theirs() {
        let peers = PerIpLimit::new(2);
        let seat = |address: &str| peers.seat(address.parse().unwrap());
        let held = [seat("10.0.0.1"), seat("::ffff:10.0.0.1")];
        assert!(held.iter().all(Option::is_some));
        assert!(seat("10.0.0.1").is_none());
        let others = [seat("10.0.0.2"), seat("2001:db8::1"), seat("2001:db8::2")];
        assert!(others.iter().all(Option::is_some));
        assert!(seat("2001:db8::ffff:3").is_none(), "the same /64");
        assert!(seat("2001:db8:0:1::3").is_some());
        drop(held);
        assert!(seat("10.0.0.1").is_some());
        drop(others);
        assert!(peers.lock().is_empty(), "nothing is kept of those who left");
    }
}

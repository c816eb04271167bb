//! Tells a copy of a data directory or a database from the original, also while the original is down.
//!
//! A copy has all of the original's state, so only where it lies can give it away. The store keeps each original's fingerprint.
//!
//! **Not here:** reading and writing the records, and what a copy then does ([`guard`](super::guard)). What a
//! fingerprint is made of is up to the host.

use granary_core::id::HostId;
use serde::{Deserialize, Serialize};

/// Addresses that a record keeps. Each host has its own for a database, and adds it again if it was dropped.
const ADDRESSES: usize = 256;

/// Where a host keeps its cluster's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// In this host's data directory.
    Directory(HostId),
    /// In a database, like all the other hosts.
    Database,
}

/// Two hashes of where a [`Subject`] lies. If neither is known, it is a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint {
    /// Of its names, which stay the same when its machine or server restarts.
    pub address: u64,
    /// Of the running kernel or server, which stays the same when a name changes, as that of a container does.
    pub instance: u64,
}

/// What the store knows of an original.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Original {
    /// That of the guard's record when this one was written.
    pub(super) adoption: u64,
    /// Oldest first.
    addresses: Vec<u64>,
    instance: u64,
}

impl Original {
    pub(super) fn new(adoption: u64, fingerprint: Fingerprint) -> Original {
        Original {
            adoption,
            addresses: vec![fingerprint.address],
            instance: fingerprint.instance,
        }
    }

    /// Adds the part of a fingerprint that has changed. `None` if both have.
    pub(super) fn with(mut self, Fingerprint { address, instance }: Fingerprint) -> Option<Original> {
        if self.addresses.contains(&address) {
            self.instance = instance;
        } else if self.instance == instance {
            self.addresses.push(address);
            self.addresses.drain(..self.addresses.len().saturating_sub(ADDRESSES));
        } else {
            return None;
        }
        Some(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(address: u64, instance: u64) -> Fingerprint {
        Fingerprint { address, instance }
    }

    #[test]
    fn any_of_the_newest_addresses_survives_a_restart() {
        let join = |original: Original, address| original.with(at(address, 1)).unwrap();
        let original = (1..=ADDRESSES as u64).fold(Original::new(0, at(0, 1)), join);
        let restarted = |address| original.clone().with(at(address, 2));
        assert!(restarted(0).is_none() && restarted(ADDRESSES as u64).is_some());
        let restarted = restarted(1).unwrap();
        assert!(restarted.clone().with(at(1000, 2)).is_some() && restarted.with(at(1000, 1)).is_none());
    }
}

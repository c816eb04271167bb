//! Tells a copy of a data directory or a database from the original, also while the original is down.
//!
//! A copy has all of the original's state, so only where it lies can give it away. The store keeps each original's fingerprint.
//!
//! **Not here:** what a copy then does ([`guard`](super::guard)), and what a fingerprint is made of, which is up to the host.

use granary_core::api::CallFailure;
use granary_core::id::HostId;
use serde::{Deserialize, Serialize};

use super::guard::{read, write};
use super::host::Host;
use super::store::Record;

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

#[derive(Serialize, Deserialize)]
struct Stored {
    adoption: u64,
    /// Oldest first.
    addresses: Vec<u64>,
    instance: u64,
}

/// Whether the host's state lies where it did at the last check since this `adoption`. Only then is the record updated, so
/// that a copy never replaces the original's.
pub(super) async fn is_original(host: &dyn Host, adoption: u64) -> Result<bool, CallFailure> {
    let Some((subject, Fingerprint { address, instance })) = host.fingerprint().await? else {
        return Ok(true);
    };
    let stored = read::<Stored>(host.store(), Record::Fingerprint(subject)).await?;
    let Some(mut stored) = stored.filter(|it| it.adoption == adoption) else {
        return adopt(host, adoption).await.map(|()| true);
    };
    match (stored.addresses.contains(&address), stored.instance == instance) {
        (true, true) => return Ok(true),
        (false, false) => return Ok(false),
        (true, false) => stored.instance = instance,
        (false, true) => stored.addresses.push(address),
    }
    stored
        .addresses
        .drain(..stored.addresses.len().saturating_sub(ADDRESSES));
    write(host.store(), Record::Fingerprint(subject), &stored).await?;
    Ok(true)
}

/// Records the host's state as the original, without reading a record that may be damaged.
pub(super) async fn adopt(host: &dyn Host, adoption: u64) -> Result<(), CallFailure> {
    let Some((subject, Fingerprint { address, instance })) = host.fingerprint().await? else {
        return Ok(());
    };
    let stored = Stored {
        adoption,
        addresses: vec![address],
        instance,
    };
    write(host.store(), Record::Fingerprint(subject), &stored).await
}

//! The requests that this host has taken charge of, and the signal that one of them has been cancelled.
//!
//! **Not here:** the task behind each entry (`granary_services::fetch`).

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard};

use granary_base::fair_permits::{FairPermits, Permit};
use granary_core::commit::{Commit, CommitChange};
use granary_core::id::GrainId;
use granary_core::system::{Edit, FetchId};
use tokio::sync::Notify;

use crate::limits::Owner;
use crate::origin::Origin;

/// The grain, the request's number, and the generation, which a commit's edits do not name.
type Key = (GrainId, u64, u64);

/// The requests that this host is waiting to send, sending or watching.
#[derive(Debug)]
pub struct PendingRequests {
    places: FairPermits<Origin, GrainId>,
    removals: Mutex<BTreeMap<Key, Arc<Notify>>>,
}

/// An entry of [`PendingRequests`], which is removed when this is dropped.
#[derive(Debug)]
pub struct PendingRequest {
    table: Arc<PendingRequests>,
    key: Key,
    removal: Arc<Notify>,
    _place: Permit<Origin, GrainId>,
}

/// Why [`PendingRequests::admit`] has added no entry.
#[derive(Debug, PartialEq, Eq)]
pub enum NotAdmitted {
    /// The request has an entry already.
    Duplicate,
    /// The origin or the grain has its share of the table. Try again later.
    Full,
}

impl PendingRequests {
    pub(crate) fn new(capacity: usize) -> Arc<PendingRequests> {
        Arc::new(PendingRequests {
            places: FairPermits::new(capacity),
            removals: Mutex::default(),
        })
    }

    pub fn admit(self: &Arc<Self>, owner: &Owner, id: FetchId) -> Result<PendingRequest, NotAdmitted> {
        let (key, mut removals) = ((owner.grain, id.number, id.generation), self.removals());
        let Entry::Vacant(entry) = removals.entry(key) else {
            return Err(NotAdmitted::Duplicate);
        };
        let place = self.places.try_acquire(&owner.origin, &owner.grain, 1);
        let place = place.ok_or(NotAdmitted::Full)?;
        Ok(PendingRequest {
            table: self.clone(),
            key,
            removal: entry.insert(Arc::default()).clone(),
            _place: place,
        })
    }

    /// Signals the requests that a commit of `grain` removes.
    pub fn note_commit(&self, grain: GrainId, commit: &Commit) {
        if matches!(commit.change, CommitChange::Delete) {
            return self.signal(grain, 0..=u64::MAX);
        }
        for edit in commit.system.effects.iter().flat_map(|change| &change.edits) {
            if let Edit::Fetch(number, None) = edit {
                self.signal(grain, *number..=*number);
            }
        }
    }

    fn signal(&self, grain: GrainId, numbers: RangeInclusive<u64>) {
        let keys = (grain, *numbers.start(), 0)..=(grain, *numbers.end(), u64::MAX);
        self.removals()
            .range(keys)
            .for_each(|(_, removal)| removal.notify_one());
    }

    fn removals(&self) -> MutexGuard<'_, BTreeMap<Key, Arc<Notify>>> {
        self.removals.lock().expect("no panic under this lock")
    }
}

impl PendingRequest {
    /// Waits for a commit on this host that removes the request. That commit may still fail, so ask the grain.
    pub async fn until_removed(&self) {
        self.removal.notified().await;
    }
}

impl Drop for PendingRequest {
    fn drop(&mut self) {
        self.table.removals().remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::tests::owner;

    #[test]
    fn one_origin_cannot_fill_the_table_and_a_request_has_one_entry() {
        let (table, id) = (
            PendingRequests::new(100),
            FetchId {
                generation: 1,
                number: 1,
            },
        );
        let admit = |origin, grain| table.admit(&owner(origin, grain), id);
        let mut entries: Vec<_> = (0..).map_while(|grain| admit(0, grain).ok()).collect();
        assert_eq!(entries.len(), 50);
        assert_eq!(admit(0, 50).unwrap_err(), NotAdmitted::Full);
        assert_eq!(admit(0, 49).unwrap_err(), NotAdmitted::Duplicate);
        assert!(admit(1, 50).is_ok());
        entries.pop();
        assert!(admit(0, 49).is_ok());
    }
}

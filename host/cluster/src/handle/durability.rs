//! What the runtime needs to know about where commits go. The answers differ between replicas and a shared store, so
//! that the runtime does not have to.

use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainId, HostId};
use granary_core::time::Time;
use granary_protocol::cluster::Input;
use granary_protocol::replication::messages::Proposal;
use granary_protocol::slot::Slot;
use granary_storage::{SharedStore, Storage, StorageError};

use super::Handle;
use crate::commands::StoreEvent;
use crate::shared::link::Link;

impl Handle {
    /// The same handle for a cluster on a shared store. Call it before the handle is cloned.
    pub fn with_link(self, link: Option<Arc<Link>>) -> Handle {
        Handle { link, ..self }
    }

    /// The connection to the shared store, unless the hosts keep replicas.
    pub fn link(&self) -> Option<&Arc<Link>> {
        self.link.as_ref()
    }

    /// The store that holds the grains instead of the hosts' own storage.
    pub fn shared_store(&self) -> Option<&Arc<dyn SharedStore>> {
        Some(self.link()?.store())
    }

    /// Fails while this host can neither commit nor confirm anything. Replicas fail grain by grain instead.
    pub fn check_available(&self) -> Result<(), CallFailure> {
        match self.link() {
            Some(link) if !link.is_available() => Err(Link::unavailable()),
            _ => Ok(()),
        }
    }

    /// Whether there is room for a commit of the grain. `local` is this host's own storage.
    pub fn admit_commit(&self, local: &dyn Storage, now: Time, grain: GrainId) -> Result<(), StorageError> {
        match self.link() {
            Some(link) if link.is_backlogged() || link.store().is_behind(grain) => Err(StorageError::Backlogged),
            Some(_) => Ok(()),
            None => match local.admit() {
                // One low disk does not stop a write that the other replicas can commit.
                Err(StorageError::DiskReserve { .. }) if self.peers_have_space(now, grain) => Ok(()),
                admitted => admitted,
            },
        }
    }

    /// Proposes a commit of an activation here, with its [`new_row_version`](granary_protocol::cluster::new_row_version).
    pub fn propose(&self, grain: GrainId, proposal: Proposal, new_row: Option<u64>) {
        let proposal = Input::Propose {
            grain,
            proposal,
            new_row,
        };
        let Some(link) = self.link() else {
            return self.tell(proposal);
        };
        if link.proposals.push(proposal) {
            self.store_event(StoreEvent::Proposed);
        }
    }

    /// The hosts with a replica of the grain, the slot's primary first. Empty if there are no replicas.
    pub fn replica_hosts(&self, grain: GrainId) -> Vec<HostId> {
        let config = self.config().filter(|_| self.link.is_none());
        config.map_or_else(Vec::new, |config| config.replicas(Slot::of(grain)).to_vec())
    }

    /// Whether a majority of the grain's replicas seems to be dead to the host `me`. Only a hint, like all membership.
    pub fn seems_unavailable(&self, grain: GrainId, me: HostId) -> bool {
        let (Some(config), others) = (self.config().filter(|_| self.link.is_none()), self.others()) else {
            return false;
        };
        let replicas = config.replicas(Slot::of(grain));
        let alive = replicas.iter().filter(|host| **host == me || others.contains(host));
        alive.count() <= replicas.len() / 2
    }

    /// Why a request could not be made durable or confirmed: `of_replicas`, unless there is a shared store.
    pub fn no_quorum(&self, of_replicas: &str) -> CallFailure {
        match self.link() {
            Some(_) => Link::unavailable(),
            None => CallFailure::before(Code::NoQuorum, of_replicas),
        }
    }
}

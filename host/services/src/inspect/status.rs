//! Status of a grain, known without running it, and how much memory the host takes.

use granary_core::api::CallFailure;
use granary_core::id::{GrainId, GrainName, HostId, Revision, Seq};
use granary_protocol::format_level::FormatLevel;
use granary_storage::StoredHead;

use crate::local_host::{ask, unknown};
use crate::wire::{ViewRequest, ViewResponse};
use crate::{GrainStatus, MemoryStatus, Operations, unreadable};

impl Operations {
    /// Returns a grain's status from the host that has it.
    pub async fn status(&self, grain: &GrainName) -> Result<GrainStatus, CallFailure> {
        let question = |kind, key| ViewRequest::Status { kind, key };
        match self.ask_holder(grain, question).await? {
            None => self.status_here(grain).await,
            Some(ViewResponse::Status(Some(status))) => {
                let mut status = status.open();
                if status.resident {
                    status.parked_bytes = self.parked_bytes_at(status.host, grain.id()).await;
                }
                Ok(status)
            }
            Some(_) => Err(unknown()),
        }
    }

    /// A separate request, because the wire format of the status is that of 8bdc53f.
    async fn parked_bytes_at(&self, host: HostId, grain: GrainId) -> Option<u64> {
        let cluster = self
            .cluster()
            .filter(|cluster| cluster.format_level() >= FormatLevel::EFFECTS)?;
        match ask(cluster, host, &ViewRequest::ParkedBytes(grain)).await? {
            ViewResponse::ParkedBytes(bytes) => bytes,
            _ => None,
        }
    }

    pub(crate) fn parked_bytes_here(&self, grain: GrainId) -> Option<u64> {
        self.catalog().find(grain)?.status().parked_bytes
    }

    /// Returns the hosts that keep a grain's copies, the slot's primary first; none when this host is alone or
    /// uses a shared store.
    pub fn replicas(&self, grain: &GrainName) -> Vec<HostId> {
        let hosts = self.cluster().map(|cluster| cluster.replica_hosts(grain.id()));
        hosts.unwrap_or_default()
    }

    pub(crate) async fn status_here(&self, grain: &GrainName) -> Result<GrainStatus, CallFailure> {
        let parts = self.parts();
        let revisions = parts.modules.revisions(&grain.kind)?;
        let current = revisions.current();
        let upgrade_failure = revisions.failed_upgrades().find(grain.id());
        if let Some(driver) = self.catalog().find(grain.id()) {
            let status = driver.status();
            if status.is_loaded {
                return Ok(GrainStatus {
                    host: parts.storage.host(),
                    exists: status.exists,
                    resident: true,
                    revision: status.revision,
                    ballot: status.ballot,
                    seq: status.seq,
                    memory_bytes: status.memory_bytes,
                    parked_bytes: status.parked_bytes,
                    idle_ms: Some(status.idle_ms),
                    durability: status.durability,
                    last_error: status.last_error,
                    queued: status.queued,
                    upgrade_failure,
                });
            }
        }
        let name = grain.clone();
        let stored = parts.read_grains(move |grains| grains.head(&name)).await;
        let stored = stored.map_err(|error| unreadable(&error))?;
        let head = stored.as_ref().map(|stored| &stored.head);
        let durability = current.contract.durability;
        Ok(GrainStatus {
            host: parts.storage.host(),
            exists: stored.as_ref().is_some_and(StoredHead::exists),
            resident: false,
            revision: head.map_or(Revision(0), |head| head.revision),
            ballot: head.map_or(0, |head| head.ballot.counter),
            seq: head.map_or(Seq(0), |head| head.seq),
            memory_bytes: 0,
            parked_bytes: None,
            idle_ms: None,
            durability,
            last_error: None,
            queued: 0,
            upgrade_failure,
        })
    }

    /// Returns how much memory the host takes.
    pub fn memory(&self) -> MemoryStatus {
        let parts = self.parts();
        let view = parts.budget.view();
        let evictions = &parts.metrics.evictions;
        MemoryStatus {
            budget_bytes: view.limit,
            taken_bytes: view.taken.bytes(),
            private_bytes: view.taken.private,
            grain_bytes: view.taken.memories,
            table_bytes: view.taken.tables,
            waiting: view.waiting,
            grains: u64::try_from(parts.metrics.activations.get()).unwrap_or(0),
            evicted_idle: evictions.idle.get(),
            evicted_for_memory: evictions.budget.get(),
            evicted_for_slots: evictions.slots.get(),
        }
    }
}

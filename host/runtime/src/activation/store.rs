//! Reads stored grains from wherever this host keeps them: its own storage, or the cluster's shared store.
//!
//! **Not here:** commits (`commit_path`), running a stored state (`copies`).

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use granary_base::boxed;
use granary_cluster::{Handle, Link};
use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainName;
use granary_storage::{LocalGrains, SharedStore, Storage, StorageError, Stored, StoredGrains};

use super::Damage;

/// The stored grains; cheap to clone.
#[derive(Clone)]
pub struct GrainStore {
    storage: Arc<dyn Storage>,
    cluster: Arc<OnceLock<Handle>>,
}

impl GrainStore {
    pub(super) fn new(storage: Arc<dyn Storage>, cluster: Arc<OnceLock<Handle>>) -> GrainStore {
        GrainStore { storage, cluster }
    }

    /// This host's own storage. Whatever waits for the disk goes through [`GrainStore::read`].
    pub fn local(&self) -> &Arc<dyn Storage> {
        &self.storage
    }

    /// Reads storage, where waiting for the disk stops nobody else.
    pub async fn read<T: Send + 'static>(&self, read: impl FnOnce(&dyn Storage) -> T + Send + 'static) -> T {
        let storage = self.storage.clone();
        let reading = tokio::task::spawn_blocking(move || read(&*storage));
        reading.await.expect("storage catches its panics")
    }

    /// Reads grains from wherever this host keeps them, without stopping anybody else.
    pub async fn read_grains<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn StoredGrains) -> T + Send + 'static,
    ) -> T {
        let shared = self.shared_store().cloned();
        self.read(move |storage| match shared {
            Some(shared) => read(&*shared),
            None => read(&LocalGrains(storage)),
        })
        .await
    }

    /// The store that holds the grains instead of this host's storage.
    pub fn shared_store(&self) -> Option<&Arc<dyn SharedStore>> {
        self.cluster.get()?.shared_store()
    }

    /// A grain's stored state. When it can't be read the log says why.
    pub async fn load(&self, grain: &GrainName) -> Result<Option<Stored>, CallFailure> {
        let name = grain.clone();
        self.read_grains(move |grains| grains.load(&name))
            .await
            .map_err(|error| {
                if self.storage.damage().has(grain) {
                    return self.damaged(grain);
                }
                tracing::error!(%grain, %error, "cannot load a grain");
                unavailable(&error).unwrap_or_else(unreadable)
            })
    }

    /// Whether other hosts, or a shared store, may have what this host has.
    pub fn has_replicas(&self) -> bool {
        let has_others = |cluster: &Handle| cluster.config().is_none_or(|config| config.holders().len() > 1);
        self.shared_store().is_some() || self.cluster.get().is_some_and(has_others)
    }

    /// Whether no other host can have the grain: there is none, or its slot is being handed over from this one alone.
    pub(crate) fn has_only_copy(&self, grain: &GrainName) -> bool {
        !self.has_replicas()
            || self
                .cluster
                .get()
                .is_some_and(|cluster| cluster.is_only_source(self.storage.host(), grain.id()))
    }

    /// Waits a few seconds for storage to take a state in the place of a damaged one, and returns whether it has.
    #[boxed]
    pub(crate) async fn wait_for_repair(&self, grain: &GrainName) -> bool {
        for _ in 0..400 {
            if !self.storage.damage().has(grain) {
                return true;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        false
    }

    /// The failure of a request that needs a grain's damaged state. The log has named the damage.
    pub fn damaged(&self, grain: &GrainName) -> CallFailure {
        self.damage_of(grain).failure(grain)
    }

    /// What it means if the grain's state is damaged on this host.
    pub(crate) fn damage_of(&self, grain: &GrainName) -> Damage {
        match self.has_only_copy(grain) {
            true => Damage::OnlyCopy,
            false => Damage::Replica,
        }
    }
}

/// The failure of a call when the grain's state can't be read. The log has said why.
pub(super) fn unreadable() -> CallFailure {
    let detail = "cannot read the grain's stored state; see the host's log";
    CallFailure::before(Code::Internal, detail)
}

/// The failure of a read that a shared store has not answered, which is worth a retry.
pub fn unavailable(error: &StorageError) -> Option<CallFailure> {
    matches!(error, StorageError::Unavailable(_)).then(Link::unavailable)
}

impl std::fmt::Debug for GrainStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GrainStore").finish_non_exhaustive()
    }
}

//! Runs guest code on copies of grains, outside any mailbox and without committing. This is the services' way into the
//! jobs that do so, which have the details.
//!
//! **Not here:** turns of the grains themselves (`calls`), reading their bytes (`store`).

use std::sync::Arc;
use std::time::Duration;

use granary_base::boxed;
use granary_core::api::CallFailure;
use granary_core::id::{GrainName, RequestId};
use granary_core::message::Reply;
use granary_core::system::Row;
use granary_protocol::replication::messages::CommitHash;
use granary_wasm::Footprint;
use tokio::sync::Semaphore;

use super::{
    Catalog, CopyRead, GrainImage, SavedState, StateFormat, Trial, TriedValues, WantedValue, load_image, read_commit,
    read_copy, read_image, save_image, saved_copy, try_upgrade, upgrade_image, upgrade_wait, wanted_values,
};
use crate::modules::{Deployment, TypeRevisions};

/// Runs guest code on throwaway copies of grains; cheap to clone.
#[derive(Clone, Debug)]
pub struct Copies(Arc<Catalog>);

impl Copies {
    pub fn new(catalog: Arc<Catalog>) -> Copies {
        Copies(catalog)
    }

    /// Bounds how many stored states are read at a time.
    pub fn restores(&self) -> &Semaphore {
        &self.0.parts.restores
    }

    /// The same for queries, which must not delay calls.
    pub fn query_restores(&self) -> &Semaphore {
        &self.0.parts.query_restores
    }

    /// Runs a read on the stored state.
    pub async fn read(&self, revisions: &TypeRevisions, read: CopyRead<'_>) -> Result<Reply, CallFailure> {
        read_copy(&self.0.parts, revisions, read).await
    }

    /// Runs a read on the stored state, unless a call after the commit `hash` might give another result.
    pub async fn read_commit(
        &self,
        revisions: &TypeRevisions,
        read: CopyRead<'_>,
        hash: CommitHash,
    ) -> Option<Result<Vec<u8>, CallFailure>> {
        read_commit(&self.0.parts, revisions, read, hash).await
    }

    /// Serializes the stored state, if there is one.
    pub async fn save(&self, revisions: &TypeRevisions, grain: &GrainName) -> Result<Option<Vec<u8>>, CallFailure> {
        saved_copy(&self.0.parts, revisions, grain).await
    }

    /// Calls a read method on an image.
    pub async fn read_image(
        &self,
        request: (&GrainName, RequestId),
        image: GrainImage,
        call: (&str, &[u8]),
        timeout: Duration,
    ) -> Result<Vec<u8>, CallFailure> {
        read_image(&self.0.parts, request, image, call, timeout).await
    }

    /// Serializes the state in an image.
    pub async fn save_image(
        &self,
        grain: &GrainName,
        image: GrainImage,
        format: StateFormat,
    ) -> Result<Option<SavedState>, CallFailure> {
        save_image(&self.0.parts, grain, image, format).await
    }

    /// Makes an image of `target` from a serialized state.
    pub async fn load_image(
        &self,
        grain: &GrainName,
        target: &Arc<Deployment>,
        state: SavedState,
    ) -> Result<GrainImage, CallFailure> {
        load_image(&self.0.parts, grain, target, state).await
    }

    /// Upgrades an image to `target`, unless it is of that module already.
    pub async fn upgrade_image(
        &self,
        grain: &GrainName,
        target: &Arc<Deployment>,
        image: GrainImage,
    ) -> Result<GrainImage, CallFailure> {
        upgrade_image(&self.0.parts, grain, target, image).await
    }

    /// The unique values of an image's row, given the row that the grain has now.
    pub async fn wanted_values(
        &self,
        grain: &GrainName,
        image: GrainImage,
        old: Option<&Row>,
    ) -> Result<Vec<WantedValue>, CallFailure> {
        wanted_values(&self.0.parts, grain, image, old).await
    }

    /// Tries an upgrade of the stored state to `target`.
    pub async fn try_upgrade(
        &self,
        revisions: &TypeRevisions,
        grain: &GrainName,
        target: &Arc<Deployment>,
        values: &mut TriedValues,
    ) -> Result<Trial, CallFailure> {
        try_upgrade(&self.0, revisions, grain, target, values).await
    }

    /// How long to wait for one grain's upgrade.
    pub fn upgrade_wait(&self) -> Duration {
        upgrade_wait(&self.0.parts)
    }

    /// Measures a new grain of `deployment`.
    #[boxed]
    pub async fn footprint(&self, deployment: &Deployment) -> Result<Footprint, String> {
        // As for an upgrade: this runs a guest outside of any mailbox, so nothing else bounds how many do.
        let _one_of_few = self.0.parts.upgrades.acquire().await;
        self.0.parts.pool.footprint(deployment.code()).await
    }
}

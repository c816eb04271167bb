//! One number for a grain's stored state: for comparing, before and after a migration or on two hosts.
//!
//! **Not here:** uncommitted state; a `volatile` grain's digest is that of its last commit.

use granary_core::api::CallFailure;
use granary_core::id::GrainName;
use granary_storage::Stored;
use granary_wasm::snapshot::digest;

use crate::Operations;
use crate::local_host::unknown;
use crate::wire::{ViewRequest, ViewResponse};

impl Operations {
    /// Returns a number for a grain's committed state, the same for equal states; `None` when it has none. Reads all of
    /// it.
    pub async fn digest(&self, grain: &GrainName) -> Result<Option<String>, CallFailure> {
        let question = |kind, key| ViewRequest::Digest { kind, key };
        match self.ask_holder(grain, question).await? {
            None => self.digest_here(grain).await,
            Some(ViewResponse::Digest(Some(digest))) => Ok(digest),
            Some(_) => Err(unknown()),
        }
    }

    /// Returns the digest of a grain's committed state in hexadecimal; `None` when there is none.
    pub(crate) async fn digest_here(&self, grain: &GrainName) -> Result<Option<String>, CallFailure> {
        let parts = self.parts();
        let revisions = parts.modules.revisions(&grain.kind)?;
        // A digest reads a whole state, as a restore does, and shares its bound.
        let _one_of_few = parts.restores.acquire().await;
        let stored = parts.load(grain).await?;
        let Some(stored) = stored.filter(Stored::exists) else {
            return Ok(None);
        };
        let head = &stored.head;
        let deployment = parts.modules.revision(&revisions, head.revision, head.module).await?;
        let hash = tokio::task::spawn_blocking(move || digest(deployment.code().base(), &stored.parts)).await;
        Ok(Some(hash.expect("hashing doesn't panic").to_hex().to_string()))
    }
}

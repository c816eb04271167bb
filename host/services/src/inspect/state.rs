//! A grain's committed state as its code saves it and as a digest, and what its last turns did.
//!
//! **Not here:** reads by methods (`calls`), states on their way to another revision (`activation`).

use std::sync::Arc;

use granary_base::boxed;
use granary_cluster::{Handler, RpcResult, rpc};
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainName, HostId};
use granary_runtime::activation::TurnRecord;
use granary_storage::Stored;
use granary_wasm::snapshot::digest;
use serde::{Deserialize, Serialize};

use super::{InspectService, owner_failed};

/// The longest state that is shown: 1 MiB. Nobody reads more, and it passes between hosts in one response.
const STATE_LIMIT: usize = 1 << 20;

#[derive(Serialize, Deserialize)]
pub(crate) struct GetState(GrainName);
rpc!(GetState => Option<Vec<u8>>, Services(16, 16));

#[derive(Serialize, Deserialize)]
pub(crate) struct GetDigest(GrainName);
rpc!(GetDigest => Option<Option<String>>, Services(1, 1));

#[derive(Serialize, Deserialize)]
pub(crate) struct GetLastTurns(GrainName);
rpc!(GetLastTurns => Vec<TurnRecord>, Services(17, 17));

impl InspectService {
    /// Returns a grain's last commit as its code saves it, which is JSON for the SDK's guests; `None` when the grain has
    /// none.
    #[boxed]
    pub async fn state(&self, grain: &GrainName) -> Result<Option<Vec<u8>>, CallFailure> {
        match self.host.request_owner(grain, GetState(grain.clone())).await? {
            Some(state) => Ok(state),
            None => self.local_state(grain).await,
        }
    }

    async fn local_state(&self, grain: &GrainName) -> Result<Option<Vec<u8>>, CallFailure> {
        let revisions = self.modules.revisions(&grain.kind)?;
        let state = self.copies.save(&revisions, grain).await?;
        if let Some(state) = &state
            && state.len() > STATE_LIMIT
        {
            let detail = format!(
                "the saved state is {} bytes, above the display limit of {STATE_LIMIT}: use \
                 `granary inspect --state` or GET /v1/states/{grain}?format=readable",
                state.len()
            );
            return Err(CallFailure::before(Code::TooLarge, detail));
        }
        Ok(state)
    }

    /// Returns a hash of a grain's last commit, which is equal for equal states; `None` when it has none. Reads the whole
    /// state.
    #[boxed]
    pub async fn digest(&self, grain: &GrainName) -> Result<Option<String>, CallFailure> {
        match self.host.request_owner(grain, GetDigest(grain.clone())).await? {
            Some(digest) => digest.ok_or_else(owner_failed),
            None => self.local_digest(grain).await,
        }
    }

    /// Returns the digest of a grain's committed state in hexadecimal; `None` when there is none.
    async fn local_digest(&self, grain: &GrainName) -> Result<Option<String>, CallFailure> {
        let revisions = self.modules.revisions(&grain.kind)?;
        // A digest reads a whole state, as a restore does, and shares its bound.
        let _one_of_few = self.copies.restores().acquire().await;
        let stored = self.store.load(grain).await?;
        let Some(stored) = stored.filter(Stored::exists) else {
            return Ok(None);
        };
        let head = &stored.head;
        let deployment = self.modules.revision(&revisions, head.revision, head.module).await?;
        let hash = tokio::task::spawn_blocking(move || digest(deployment.code().base(), &stored.parts)).await;
        Ok(Some(hash.expect("hashing doesn't panic").to_hex().to_string()))
    }

    /// Returns what a grain's last turns did, the latest first: those that changed it, failed or took long since it's in
    /// memory.
    #[boxed]
    pub async fn last_turns(&self, grain: &GrainName) -> Result<Vec<TurnRecord>, CallFailure> {
        let turns = self.host.request_owner(grain, GetLastTurns(grain.clone())).await?;
        Ok(turns.unwrap_or_else(|| self.local_last_turns(grain)))
    }

    fn local_last_turns(&self, grain: &GrainName) -> Vec<TurnRecord> {
        let driver = self.host.catalog.find(grain.id());
        driver.map_or_else(Vec::new, |driver| driver.last_turns())
    }
}

impl Handler<GetState> for InspectService {
    async fn handle(self: &Arc<Self>, _: HostId, GetState(grain): GetState) -> RpcResult<GetState> {
        self.host.redirect(&grain).await?;
        Ok(self.local_state(&grain).await?)
    }
}

impl Handler<GetDigest> for InspectService {
    async fn handle(self: &Arc<Self>, _: HostId, GetDigest(grain): GetDigest) -> RpcResult<GetDigest> {
        self.host.redirect(&grain).await?;
        Ok(self.local_digest(&grain).await.ok())
    }
}

impl Handler<GetLastTurns> for InspectService {
    async fn handle(self: &Arc<Self>, _: HostId, GetLastTurns(grain): GetLastTurns) -> RpcResult<GetLastTurns> {
        self.host.redirect(&grain).await?;
        Ok(self.local_last_turns(&grain))
    }
}

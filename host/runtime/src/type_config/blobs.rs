//! What ties a cluster to its blob store. It is part of the configuration table, so backups and copies have it too.

use std::path::Path;
use std::sync::Arc;

use granary_base::boxed;
use granary_core::api::{CallFailure, Code};
use granary_grain::blobs::guard::Tokens;
use granary_grain::blobs::store::Reply;
use granary_storage::StorageError;

use super::TypeConfigs;
use super::table::{ConfigTable, Edit};

/// The tokens of the blob store's guard.
#[derive(Clone, Debug)]
pub struct BlobTokens(pub Arc<TypeConfigs>);

impl TypeConfigs {
    /// The ID of the cluster's blob store, once a type that uses blobs has been deployed.
    pub fn blob_store_id(&self) -> Option<String> {
        self.table().blob_store().cloned()
    }

    /// The same, in the table of a backup. `None` if that is invalid.
    pub fn blob_store_id_in(encoded: &[u8]) -> Option<Option<String>> {
        granary_cluster::decode(encoded).map(|table: ConfigTable| table.blob_store().cloned())
    }

    /// Drops the guard's tokens in a stopped host's data directory, so that it sweeps only after an adoption.
    pub fn forget_blob_tokens(data: &Path) -> Result<(), StorageError> {
        let mut table = super::read_table(data)?;
        if table.blob_tokens().is_empty() {
            return Ok(());
        }
        table.forget_blob_tokens();
        super::file::write(data, &granary_cluster::encode(&table))
    }

    /// Records that ID durably, unless there is one.
    #[boxed]
    pub async fn set_blob_store_id(self: &Arc<Self>, id: String) -> Result<(), CallFailure> {
        self.apply_to_all(Edit::BlobStore(id)).await
    }

    /// Fails unless this host has the newest table.
    #[boxed]
    pub async fn confirm(&self) -> Result<(), CallFailure> {
        let detail = "cannot read the cluster's configuration: check `granary status`";
        (self.refresh().await.then_some(())).ok_or_else(|| CallFailure::before(Code::NoQuorum, detail))
    }
}

impl Tokens for BlobTokens {
    fn known(&self) -> Vec<u64> {
        self.0.table().blob_tokens()
    }

    fn agreed(&self) -> Reply<'_, Vec<u64>> {
        Box::pin(async { self.0.confirm().await.map(|()| self.known()) })
    }

    fn record_token(&self, token: u64, found: Option<u64>) -> Reply<'_, ()> {
        Box::pin(self.0.apply_to_all(Edit::BlobToken(token, found)))
    }
}

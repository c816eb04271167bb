//! What the hosts' side of blobs needs of whoever runs it: the store, the time, and a way to grains.

use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainName, GrainType};
use granary_core::message::Envelope;
use granary_core::system::{BlobPage, BlobRequest, Encoding};

use super::fingerprint::{Fingerprint, Subject};
use super::store::{Reply, Store};
use crate::deployed::Deployed;
use crate::environment::Clock;

/// A host, as far as it works on blobs.
pub trait Host: Clock + Send + Sync {
    /// The cluster's store.
    fn store(&self) -> &dyn Store;

    /// Makes a system request, wherever the grain is. Like every reply, this one is durable and confirmed by a quorum.
    fn request<'a>(&'a self, grain: &'a GrainName, request: BlobRequest) -> Reply<'a, Vec<u8>>;

    /// Makes a call, without checking the caller's rights.
    fn call(&self, call: Envelope) -> Reply<'_, Vec<u8>>;

    /// A type's current revision.
    fn current<'a>(&'a self, kind: &'a GrainType) -> Reply<'a, Arc<Deployed>>;

    /// Logs, if the host has a log, that cleaning up after a transfer has failed. The sweep or the lease makes up for it.
    fn note_failed_cleanup(&self, _grain: &GrainName, _failure: &CallFailure) {}

    /// Where this host keeps its cluster's state. `None` for a test host, which has no copies.
    fn fingerprint(&self) -> Reply<'_, Option<(Subject, Fingerprint)>> {
        Box::pin(async { Ok(None) })
    }

    /// Fills `bytes` so that nobody can guess them.
    fn fill_random(&self, bytes: &mut [u8]);
}

impl dyn Host + '_ {
    /// Makes a request whose reply is a `T`.
    pub async fn ask<T: Encoding>(&self, grain: &GrainName, request: BlobRequest) -> Result<T, CallFailure> {
        let invalid = |error| CallFailure::before(Code::Internal, format!("invalid reply from {grain}: {error}"));
        T::from_bytes(&self.request(grain, request).await?).map_err(invalid)
    }

    /// A grain's whole list. Its transfers are read first, so it has every ID that the grain has known throughout.
    pub async fn list(&self, grain: &GrainName) -> Result<BlobPage, CallFailure> {
        let mut all: BlobPage = self.ask(grain, BlobRequest::List("".into(), "".into())).await?;
        while let Some(last) = all.blobs.last().filter(|_| all.has_more) {
            let page: BlobPage = self.ask(grain, BlobRequest::List("".into(), last.name.clone())).await?;
            all.has_more = page.has_more;
            all.blobs.extend(page.blobs);
        }
        Ok(all)
    }

    pub(super) fn random<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        self.fill_random(&mut bytes);
        bytes
    }
}

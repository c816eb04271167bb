//! Decides whether a job may begin whose commit must not fail: a commit can't be refused once its turn has run.

use std::time::Duration;

use granary_core::api::{CallFailure, Code};
use granary_core::message::Request;
use granary_storage::StorageError;

use crate::activation::grain::Grain;

/// Whether the grain's next commit will be accepted, as far as anybody can say now.
pub(in crate::activation) fn admit(grain: &Grain, may_commit: bool) -> Result<(), CallFailure> {
    grain.commits.admit()?;
    if !may_commit {
        return Ok(());
    }
    storage_admits(grain).map_err(|error| not_admitted(grain, &error))
}

/// Whether a turn's commit will be accepted. Waits for room in the commit log when that is all that is missing.
pub(super) async fn admit_soon(grain: &Grain, request: &Request) -> Result<(), CallFailure> {
    let (parts, may_commit) = (&grain.parts, request.may_commit());
    let admitted = admit(grain, may_commit);
    if !may_commit || !matches!(&admitted, Err(failure) if failure.code == Code::Overloaded) {
        return admitted;
    }
    parts.metrics.log_stalls.inc();
    let left = Duration::from_nanos(request.deadline.nanos_since(parts.clock.time()));
    let waited = parts.stall.wait(|| storage_admits(grain), left).await;
    waited.map_err(|error| not_admitted(grain, &error))
}

/// In a cluster, one low disk does not stop a write that the other replicas can commit.
fn storage_admits(grain: &Grain) -> Result<(), StorageError> {
    let parts = &grain.parts;
    if let Some(link) = parts.link() {
        return if link.is_backlogged() {
            Err(StorageError::Overloaded)
        } else {
            Ok(())
        };
    }
    match (parts.storage.admit(), parts.cluster()) {
        (Err(StorageError::DiskReserve { .. }), Some(cluster))
            if cluster.peers_have_space(parts.clock.time(), grain.id) =>
        {
            Ok(())
        }
        (admitted, _) => admitted,
    }
}

/// The failure of a job that storage does not admit. Nothing ran.
fn not_admitted(grain: &Grain, error: &StorageError) -> CallFailure {
    if grain.parts.link().is_some() {
        return CallFailure::before(
            Code::Overloaded,
            "the database cannot keep up with the commits; try again later",
        );
    }
    let code = match error {
        StorageError::DiskReserve { .. } => Code::DiskReserve,
        _ => Code::Overloaded,
    };
    CallFailure::before(code, error.to_string())
}

//! Has a method of the guest make one value of several: `reduce=best()`.
//!
//! Each host combines the values of the grains that it has read, and the host that was asked combines what they send.
//! The method runs on a new grain's state.

use std::time::Duration;

use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainKey, GrainName, GrainType, RequestId, Revision};
use granary_grain::deployed::Target;
use granary_runtime::activation::CopyRead;
use granary_runtime::modules::TypeRevisions;

use super::QueryService;
use super::reduction::{Fold, Partial};

/// The key of the new grain.
const KEY: &str = "reduce";

/// A query's method that combines values.
pub(super) struct Combiner<'a> {
    pub(super) id: [u8; 16],
    pub(super) kind: &'a GrainType,
    /// The revision of the method's parameter.
    pub(super) revision: Revision,
    pub(super) fold: &'a Fold,
    pub(super) time: Duration,
}

/// Checks that a type has a method that can combine values.
pub(super) fn check(revisions: &TypeRevisions, fold: &Fold) -> Result<(), CallFailure> {
    let Fold::Method(name) = fold else { return Ok(()) };
    let is_read = revisions.method(name)?.read;
    let current = revisions.current();
    let params = current
        .contract
        .method(name)
        .map_or(0, |(_, method)| method.params.len());
    if is_read && params == 1 {
        return Ok(());
    }
    let detail =
        format!("`{name}` cannot reduce values: expected a #[read] method whose only argument is a list of values");
    Err(CallFailure::before(Code::BadArguments, detail))
}

impl QueryService {
    /// Makes one value of those that `partial` holds.
    pub(super) async fn combine(&self, by: &Combiner<'_>, partial: &mut Partial) -> Result<(), CallFailure> {
        let (Fold::Method(method), Partial::Values(values, _)) = (by.fold, partial) else {
            return Ok(());
        };
        if values.len() < 2 {
            return Ok(());
        }
        let key = GrainKey::new(KEY).expect("a key of a few letters");
        let read = CopyRead {
            id: RequestId(by.id),
            grain: &GrainName::new(by.kind.clone(), key),
            is_new: true,
            target: Target::read(method, by.revision),
            args: format!("[[{}]]", values.join(",")).into_bytes(),
            timeout: by.time,
            restores: self.copies.query_restores(),
        };
        let revisions = self.modules.find(by.kind).await?;
        let combined = tokio::time::timeout(by.time, self.copies.read(&revisions, read)).await;
        let combined = combined.map_err(|_| CallFailure::before(Code::Deadline, "timed out"));
        let combined = combined.flatten().and_then(|reply| reply.result);
        let combined = combined.map_err(|failure| CallFailure {
            detail: format!("cannot reduce the values with `{method}`: {}", failure.detail),
            ..failure
        })?;
        *values = vec![String::from_utf8_lossy(&combined).into_owned()];
        Ok(())
    }
}

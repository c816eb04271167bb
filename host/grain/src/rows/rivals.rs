//! What a [`RowFinder`](super::finder::RowFinder) asks the grains that may stand in the way of a claim, and what it concludes.

use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainKey, GrainName};
use granary_core::rows::layout::{Index, Members};
use granary_core::system::{Contest, RowReply, Stance, UniqueValue};

use super::finder::Rival;
use super::gaps::{Audience, Gaps, incomplete};
use crate::rules::Rule;

/// Fails if an index with these gaps may hide a holder of the claimant's value.
pub fn require_coverage(claimant: &GrainName, gaps: &Gaps, has_check_begun: bool) -> Result<(), CallFailure> {
    let kind = &claimant.kind;
    // Any grain that a new index lacks may have the value. Once its check has begun, such a grain has to claim too.
    let lacks_others = gaps.lacking > u64::from(gaps.lacking_keys.contains(&claimant.key));
    if !gaps.is_covered() {
        return Err(incomplete(&gaps.missing(kind, Audience::User)));
    }
    if lacks_others && !has_check_begun && Rule::AwaitUpgrades.holds() {
        let detail =
            format!("a new unique index takes no values until all grains are upgraded (see `granary indexes {kind}`)");
        return Err(CallFailure::before(Code::Incomplete, detail));
    }
    Ok(())
}

/// The request to a grain that may have or want the value.
pub fn contest(claimant: &GrainName, other: &GrainKey, value: &UniqueValue) -> Contest {
    Contest {
        value: value.clone(),
        has_priority: claimant.key < *other,
    }
}

/// What that grain's reply means for the claim.
pub fn rival(index: &Index, value: &UniqueValue, other: GrainKey, reply: &RowReply) -> Option<Rival> {
    let row = reply.row.as_ref().and_then(|row| Members::of(row.json.as_ref()?));
    if row.is_some_and(|row| index.unique_values(&row).any(|held| held == *value)) {
        return Some(Rival::Holder(other));
    }
    (reply.stance == Stance::Busy).then_some(Rival::Busy(other))
}

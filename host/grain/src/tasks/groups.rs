//! Groups of tasks, of which a grain runs only so many at a time, in order.
//!
//! A task in line has no function yet, so it pins nothing and costs no turn anything. One that is paused keeps its place.

use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainName;
use granary_core::system::Place;
use granary_schema::description::Method;

use super::table;
use crate::ledger::Ledger;

/// The place that a new task of this method needs, before it has got it.
pub(super) fn place_for(method: &Method) -> Option<Place> {
    Some(Place {
        group: method.group.as_deref()?.into(),
        limit: method.limit.unwrap_or(1),
        since_ms: None,
    })
}

/// Stands for a grain's group in [`Attempt::groups`](granary_core::system::Attempt::groups).
pub(super) fn hash(grain: &GrainName, group: &str) -> u64 {
    let hash = blake3::Hasher::new()
        .update(&grain.id().0)
        .update(group.as_bytes())
        .finalize();
    u64::from_le_bytes(std::array::from_fn(|at| hash.as_bytes()[at]))
}

/// Refuses a task that one of its own group would await. It would work only for as long as the group has a free place.
pub(super) fn check_callers(grain: &GrainName, place: &Place, held: &[u64]) -> Result<(), CallFailure> {
    if !held.contains(&hash(grain, &place.group)) {
        return Ok(());
    }
    let detail = format!(
        "a task of the group `{}` in {grain} would wait for another of that group: send it as a message, or call a function",
        place.group
    );
    Err(CallFailure::before(Code::Deadlock, detail))
}

/// Gives the group's free places to the oldest tasks in line.
pub(super) fn fill_places(ledger: &mut Ledger, group: &Arc<str>, limit: u32) {
    let wall_ms = ledger.wall_ms;
    while let Some(groups) = ledger.tasks().map(|tasks| &tasks.groups)
        && let Some(id) = groups
            .head(group)
            .filter(|_| groups.running(group).count() < limit as usize)
    {
        table::update(ledger, id, |progress| {
            progress
                .standing
                .place
                .iter_mut()
                .for_each(|it| (it.since_ms, it.limit) = (Some(wall_ms), limit));
            progress.due_ms = Some(wall_ms).max(progress.standing.resume_ms);
        });
    }
}

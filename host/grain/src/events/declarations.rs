//! Runs the hooks of the users who have joined or left since a host last declared them.

use std::collections::BTreeSet;
use std::sync::Arc;

use granary_core::api::CallFailure;
use granary_core::system::{Declaration, Edit};

use super::topics;
use crate::commits;
use crate::ledger::Ledger;

/// Applies a declaration to a grain that `exists` or not, and returns its reply. A failure changes nothing.
pub(crate) fn declare(ledger: &mut Ledger, declared: &Declaration, exists: bool) -> Result<bool, CallFailure> {
    let claim = declared.claim;
    match ledger.state().and_then(|state| state.leases.get(&claim)) {
        Some(version) if *version >= declared.version => return Ok(true),
        None if declared.users.is_empty() => return Ok(true),
        None if !exists && !declared.may_create => return Ok(false),
        _ => {}
    }
    let (mut before, mut elsewhere) = (BTreeSet::new(), BTreeSet::new());
    for (holder, user) in ledger.state().into_iter().flat_map(|state| state.present.keys()) {
        match *holder == claim {
            true => before.insert(user.clone()),
            false => elsewhere.insert(user.clone()),
        };
    }
    let after: BTreeSet<Arc<str>> = declared.users.iter().cloned().collect();
    let left = before.difference(&after).map(|user| (user, None, &declared.on_leave));
    let joined = after.difference(&before);
    let joined = joined.map(|user| (user, Some(true), &declared.on_join));
    let (mut turn, mut edits) = (commits::begin_turn(ledger, None), Vec::new());
    for (user, entry, hook) in left.chain(joined) {
        if let Some(hook) = hook.as_ref().filter(|_| !elsewhere.contains(user)) {
            turn.send(hook.message(&declared.grain, user), 0, ledger.wall_ms)?;
        }
        edits.push(Edit::Present((claim, user.clone()), entry));
    }
    commits::accept(ledger, turn);
    edits.into_iter().for_each(|edit| ledger.edit(edit));
    match after.is_empty() {
        true => topics::remove(ledger, vec![Edit::Lease(claim, None)]),
        false => ledger.edit(Edit::Lease(claim, Some(declared.version))),
    }
    Ok(true)
}

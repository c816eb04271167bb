//! The ledger's rules for users' presence. The protocol is described in [`presence`](granary_core::system::presence).

use std::collections::BTreeSet;
use std::sync::Arc;

use granary_core::api::CallFailure;
use granary_core::system::{Claim, Declaration, Edit};

use super::Ledger;

impl Ledger {
    /// Applies a declaration to a grain that `exists` or not, and returns its reply. A failure changes nothing.
    pub(crate) fn declare(&mut self, declared: &Declaration, exists: bool) -> Result<bool, CallFailure> {
        let claim = declared.claim;
        match self.state.as_ref().and_then(|state| state.leases.get(&claim)) {
            Some(version) if *version >= declared.version => return Ok(true),
            None if declared.users.is_empty() => return Ok(true),
            None if !exists && !declared.may_create => return Ok(false),
            _ => {}
        }
        let (mut before, mut elsewhere) = (BTreeSet::new(), BTreeSet::new());
        for (holder, user) in self.state.iter().flat_map(|state| state.present.keys()) {
            match *holder == claim {
                true => before.insert(user.clone()),
                false => elsewhere.insert(user.clone()),
            };
        }
        let after: BTreeSet<Arc<str>> = declared.users.iter().cloned().collect();
        let left = before.difference(&after).map(|user| (user, None, &declared.on_leave));
        let joined = after.difference(&before);
        let joined = joined.map(|user| (user, Some(true), &declared.on_join));
        let (mut turn, mut edits) = (self.begin_turn(None), Vec::new());
        for (user, entry, hook) in left.chain(joined) {
            if let Some(hook) = hook.as_ref().filter(|_| !elsewhere.contains(user)) {
                turn.send(hook.message(&declared.grain, user), 0, self.wall_ms)?;
            }
            edits.push(Edit::Present((claim, user.clone()), entry));
        }
        self.accept(turn);
        edits.into_iter().for_each(|edit| self.edit(edit));
        match after.is_empty() {
            true => self.remove(vec![Edit::Lease(claim, None)]),
            false => self.edit(Edit::Lease(claim, Some(declared.version))),
        }
        Ok(true)
    }

    /// The claims under which users are present or sockets are held.
    pub(super) fn leases(&self) -> Vec<Claim> {
        self.state.as_ref().map(|state| state.leases()).unwrap_or_default()
    }

    /// Forgets all users without running a hook, which would create the grain again.
    pub(super) fn remove_presence(&mut self) {
        let users = self.state.iter().flat_map(|state| state.present.keys());
        let users = users.map(|entry| Edit::Present(entry.clone(), None));
        let claims = self.state.iter().flat_map(|state| state.leases.keys());
        let leases = claims.map(|claim| Edit::Lease(*claim, None));
        self.remove(users.chain(leases).collect());
    }
}

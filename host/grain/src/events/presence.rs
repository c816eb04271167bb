//! The users who are connected to a grain.

use granary_core::system::{Claim, Edit};

use super::topics;
use crate::ledger::Ledger;

/// The claims under which users are present or sockets are held.
pub(crate) fn leases(ledger: &Ledger) -> Vec<Claim> {
    ledger.state().map(|state| state.leases()).unwrap_or_default()
}

/// Forgets all users without running a hook, which would create the grain again.
pub(crate) fn remove_presence(ledger: &mut Ledger) {
    let users = ledger.state().into_iter().flat_map(|state| state.present.keys());
    let users = users.map(|entry| Edit::Present(entry.clone(), None));
    let claims = ledger.state().into_iter().flat_map(|state| state.leases.keys());
    let leases = claims.map(|claim| Edit::Lease(*claim, None));
    topics::remove(ledger, users.chain(leases).collect());
}

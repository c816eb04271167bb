//! A grain's table of WebSockets.

use granary_core::system::{Claim, Edit, SOCKET_TOPIC, SocketId, Sockets};

use super::StagedSockets;
use crate::events::topics;
use crate::ledger::Ledger;

/// The sockets that are held under a claim.
pub(crate) fn sockets_of(ledger: &Ledger, claim: Claim) -> Vec<SocketId> {
    let all = committed(ledger).into_iter().flat_map(|sockets| &sockets.all);
    all.filter(|(_, it)| it.claim == claim).map(|(id, _)| *id).collect()
}

/// Must follow the turn's events.
pub(crate) fn accept_sockets(ledger: &mut Ledger, staged: StagedSockets) {
    for (id, mark) in staged.marks {
        ledger.edit(Edit::SocketMark(id, Some(mark)));
    }
    for (id, socket) in staged.changed {
        if socket.is_none() {
            ledger.edit(Edit::SocketMark(id, None));
        }
        ledger.edit(Edit::Socket(id, socket));
    }
    if committed(ledger).is_none() {
        // Nobody is left to catch up on these. The head stays, so that a holder's next socket continues from it.
        let ring = ledger
            .state()
            .into_iter()
            .filter_map(|state| state.topics.rings.get(SOCKET_TOPIC));
        for offset in Vec::from_iter(ring.flat_map(|ring| ring.events.keys().copied())) {
            ledger.edit(Edit::Event((SOCKET_TOPIC.into(), offset), None));
        }
    }
}

/// Forgets all sockets without running a hook, because the memory that knows them goes. Their holders see the
/// topic's reset.
pub(crate) fn remove_sockets(ledger: &mut Ledger) {
    let ids = committed(ledger).into_iter().flat_map(|sockets| sockets.all.keys());
    let edits = ids.flat_map(|id| [Edit::SocketMark(*id, None), Edit::Socket(*id, None)]);
    topics::remove(ledger, edits.collect());
}

fn committed(ledger: &Ledger) -> Option<&Sockets> {
    ledger.state()?.sockets.as_deref()
}

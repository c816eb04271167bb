//! The ledger's rules for WebSockets. The protocol is described in [`sockets`](granary_core::system::sockets).

#[cfg(test)]
mod tests;

use granary_core::system::{Claim, Edit, SOCKET_TOPIC, SocketId, Sockets};

use super::Ledger;
use crate::staged::StagedSockets;

impl Ledger {
    /// The sockets that are held under a claim.
    pub(crate) fn sockets_of(&self, claim: Claim) -> Vec<SocketId> {
        let all = self.sockets().into_iter().flat_map(|sockets| &sockets.all);
        all.filter(|(_, it)| it.claim == claim).map(|(id, _)| *id).collect()
    }

    /// Must follow the turn's events.
    pub(super) fn accept_sockets(&mut self, staged: StagedSockets) {
        for (id, mark) in staged.marks {
            self.edit(Edit::SocketMark(id, Some(mark)));
        }
        for (id, socket) in staged.changed {
            if socket.is_none() {
                self.edit(Edit::SocketMark(id, None));
            }
            self.edit(Edit::Socket(id, socket));
        }
        if self.sockets().is_none() {
            // Nobody is left to catch up on these. The head stays, so that a holder's next socket continues from it.
            let ring = self
                .state
                .iter()
                .filter_map(|state| state.topics.rings.get(SOCKET_TOPIC));
            for offset in Vec::from_iter(ring.flat_map(|ring| ring.events.keys().copied())) {
                self.edit(Edit::Event((SOCKET_TOPIC.into(), offset), None));
            }
        }
    }

    /// Closes all open sockets. Their hooks run when their holders have noticed.
    pub(crate) fn close_sockets(&mut self, code: u16, reason: &str) {
        let mut turn = self.begin_turn(None);
        for id in turn.open_sockets() {
            turn.close_socket(id, code, reason);
        }
        self.accept(turn);
    }

    /// Forgets all sockets without running a hook, because the memory that knows them goes. Their holders see the
    /// topic's reset.
    pub(super) fn remove_sockets(&mut self) {
        let ids = self.sockets().into_iter().flat_map(|sockets| sockets.all.keys());
        let edits = ids.flat_map(|id| [Edit::SocketMark(*id, None), Edit::Socket(*id, None)]);
        self.remove(edits.collect());
    }

    fn sockets(&self) -> Option<&Sockets> {
        self.state.as_ref()?.sockets.as_deref()
    }
}

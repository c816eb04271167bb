//! Counts which grains call each other, so that balancing can bring them together.

use granary_core::id::{GrainId, HostId};
use granary_core::message::Envelope;
use granary_protocol::balance::Edges;

use super::Calls;
use super::forward::Sender;

impl Calls {
    /// Counts a call that a grain makes, on each host that has one of the two grains: `at` is the called one's. Calls
    /// from outside don't count.
    pub(super) fn count(&self, envelope: &Envelope, sender: Option<Sender>, at: HostId) {
        // A call of a type without state runs where it begins: its callees can't come closer.
        let caller = envelope.chain.last().filter(|caller| !caller.is_stateless_call());
        let (Some(caller), false) = (caller, envelope.stateless) else {
            return;
        };
        let me = self.parts().storage.host();
        let from = sender.map_or(me, |(host, _)| host);
        if from == me {
            let metric = &self.parts().metrics.grain_calls;
            if at == me { &metric.same } else { &metric.other }.inc();
        }
        // Some uncounted calls make no difference, and waiting for this lock would.
        let Ok(mut graph) = self.graph.try_lock() else { return };
        let callee = envelope.grain.id();
        if from == me {
            graph.count(*caller, callee, at);
        }
        if at == me {
            graph.count(callee, *caller, from);
        }
    }

    /// Returns the calls of this host's grains.
    pub fn edges(&self) -> Edges {
        let now = self.parts().clock.time();
        self.graph.lock().expect("no panic under this lock").edges(now)
    }

    /// Notes that a grain has migrated.
    pub fn note_migration(&self, grain: GrainId, to: HostId) {
        let mut graph = self.graph.lock().expect("no panic under this lock");
        graph.note_migration(grain, to);
    }
}

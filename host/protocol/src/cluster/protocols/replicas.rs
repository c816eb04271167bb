//! Passes on the inputs and outputs of this host's replicas, including their garbage collection and anti-entropy.

use std::collections::BTreeSet;

use granary_core::id::{GrainId, HostId};
use granary_core::time::Time;

use super::write_tickets::Owner;
use super::{Output, Protocols};
use crate::cluster::event::{ClusterRecord, PeerMessage};
use crate::cluster::garbage::Turn;
use crate::configuration::config::ConfigNumber;
use crate::configuration::event as chain;
use crate::replication::anti_entropy;
use crate::replication::mutation::Mutation;
use crate::replication::replica::{self, RepairEvent, Replica};
use crate::slot::Slot;

impl Protocols {
    /// The slots that the configuration with this number gives this host, and that it does not serve yet or has provisional
    /// commits in.
    pub fn unserved(&self) -> (ConfigNumber, BTreeSet<Slot>) {
        let Some(config) = self.config() else {
            return Default::default();
        };
        let serves = |slot| self.replicas.replica(slot).filter(|it| !it.is_provisional())?.serves();
        let own = Slot::all().filter(|slot| config.slot(*slot).replicas.position(self.me).is_some());
        let unserved = own.filter(|slot| serves(*slot) < Some(config.slot(*slot).since));
        (config.n, unserved.collect())
    }

    /// `from` is the sender, if the input is a message: a sender that knows more than this host is asked.
    pub(super) fn replica(
        &mut self,
        now: Time,
        from: Option<HostId>,
        slot: Slot,
        input: replica::Input,
        out: &mut Vec<Output>,
    ) {
        let mut said = std::mem::take(&mut self.replica_outputs);
        self.replicas.handle(now, slot, input, &mut said);
        self.apply_replicas(now, from, &mut said, out);
        self.replica_outputs = said;
    }

    pub(super) fn apply_replicas(
        &mut self,
        now: Time,
        from: Option<HostId>,
        said: &mut Vec<(Slot, replica::Output)>,
        out: &mut Vec<Output>,
    ) {
        for (slot, output) in said.drain(..) {
            match output {
                replica::Output::Send { to, message } => self.send(to, PeerMessage::Replication(message), out),
                replica::Output::Persist { ticket, record } => {
                    self.proposers.skip(record.floor());
                    let mark = self.tickets.issue(Owner::Replica(slot), ticket);
                    let record = ClusterRecord::Replica(slot, record);
                    out.push(Output::Persist { mark, record });
                }
                replica::Output::Load { grain } => out.push(Output::Load { grain }),
                replica::Output::Serving(n) => self.chain(now, chain::Input::Serving { slot, n }, out),
                replica::Output::Behind(_) => self.behind(now, from, out),
                // Not through anti-entropy, which needs three replicas and would keep lookups waiting for its next round.
                replica::Output::Repair(RepairEvent::Provisional(grains)) => out.push(Output::Missed(grains)),
                replica::Output::Repair(event) => self.anti_entropy(now, anti_entropy::Input::Repair(slot, event), out),
            }
        }
    }

    /// Has replicas drop promises that nobody needs. Tells of tombstones when this host's replica has its turn and all
    /// others can be reached: each of them has to take part.
    pub(super) fn collect(&mut self, now: Time, turn: &Turn, out: &mut Vec<Output>) {
        let mut tombstones = Vec::new();
        for slot in turn.slots.clone().filter_map(Slot::new) {
            if self.replicas.replica(slot).is_none_or(Replica::is_empty) {
                continue;
            }
            self.replica(now, None, slot, replica::Input::Collect, out);
            let hosts = self.config.as_ref().map_or(&[][..], |config| config.replicas(slot));
            let has_turn = !hosts.is_empty() && hosts[turn.round % hosts.len()] == self.me;
            if has_turn && !hosts.iter().any(|host| self.routing.directory().has_gone(*host)) {
                let replica = self.replicas.replica(slot).into_iter();
                tombstones.extend(replica.flat_map(|replica| replica.tombstones_left(now)));
            }
        }
        if !tombstones.is_empty() {
            out.push(Output::Tombstones(tombstones));
        }
    }

    pub(super) fn anti_entropy(&mut self, now: Time, input: anti_entropy::Input, out: &mut Vec<Output>) {
        let mut said = Vec::new();
        self.anti_entropy.handle(now, input, &self.replicas, &mut said);
        for output in said {
            match output {
                anti_entropy::Output::Send { to, message } => self.send(to, PeerMessage::AntiEntropy(message), out),
                anti_entropy::Output::Repair { slot, has_grace } => {
                    if !self.rules.breaks(Mutation::NoRepair) {
                        self.replica(now, None, slot, replica::Input::Repair { has_grace }, out);
                    }
                }
                anti_entropy::Output::Blocked(grains) => self.request_states(now, grains, out),
                anti_entropy::Output::Lagging(slots) => out.push(Output::Lagging(slots)),
            }
        }
    }

    /// Has activations deliver states that this host's replicas may not copy from their peers.
    fn request_states(&mut self, now: Time, grains: Vec<GrainId>, out: &mut Vec<Output>) {
        let mut inactive = Vec::new();
        for grain in grains {
            let replica = self.replicas.replica(Slot::of(grain));
            match replica.and_then(|replica| replica.request_state(now, grain)) {
                Some((to, message)) => self.send(to, PeerMessage::Replication(message), out),
                None => inactive.push(grain),
            }
        }
        if !inactive.is_empty() {
            out.push(Output::Missed(inactive));
        }
    }
}

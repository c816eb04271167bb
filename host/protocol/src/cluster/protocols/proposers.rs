//! Begins this host's activations, and passes on the inputs and outputs of their proposers.

use granary_core::id::{Ballot, GrainId, HostId};
use granary_core::time::Time;

use super::{Output, Protocols};
use crate::cluster::event::PeerMessage;
use crate::replication::messages::CommitHash;
use crate::replication::proposer;
use crate::slot::Slot;
use crate::{directory, routing};

impl Protocols {
    /// Whether a speculation is likely to succeed. With a replica down or moving, one refusal could leave its commit in doubt.
    pub(super) fn is_probably_new(&self, grain: GrainId) -> bool {
        let (slot, Some(config)) = (Slot::of(grain), &self.config) else {
            return false;
        };
        let hosts = config.replicas(slot);
        config.slot(slot).is_settled()
            && hosts.len() == proposer::SPECULATION_REPLICAS
            && hosts.contains(&self.me)
            && hosts.iter().all(|host| self.routing.directory().is_up(*host))
            && self.replicas.replica(slot).is_some_and(|replica| replica.is_new(grain))
    }

    pub(super) fn activate(
        &mut self,
        now: Time,
        grain: GrainId,
        have: Option<CommitHash>,
        preempts: bool,
        out: &mut Vec<Output>,
    ) {
        self.proposer(now, grain, proposer::Input::Activate { have, preempts }, out);
    }

    pub(super) fn proposer(&mut self, now: Time, grain: GrainId, input: proposer::Input, out: &mut Vec<Output>) {
        let mut said = std::mem::take(&mut self.proposer_outputs);
        self.proposers.handle(now, grain, input, &mut said);
        self.apply_proposers(now, None, &mut said, out);
        self.proposer_outputs = said;
    }

    pub(super) fn apply_proposers(
        &mut self,
        now: Time,
        from: Option<HostId>,
        said: &mut Vec<(GrainId, proposer::Output)>,
        out: &mut Vec<Output>,
    ) {
        for (grain, output) in said.drain(..) {
            match output {
                proposer::Output::Send { message, .. } if self.absence.holds_back(&message) => continue,
                proposer::Output::Send { to, message } => {
                    self.send(to, PeerMessage::Replication(message), out);
                    continue;
                }
                proposer::Output::Behind(_) => {
                    self.behind(now, from, out);
                    continue;
                }
                proposer::Output::Held { holder, .. } => {
                    if let Some(have) = self.activating.get(&grain).copied()
                        && self.is_gone(holder)
                    {
                        self.activate(now, grain, have, true, out);
                        continue;
                    }
                    self.end(now, grain, out);
                }
                proposer::Output::Active { ballot, .. } => {
                    self.activating.remove(&grain);
                    let input = directory::Input::Activated { grain, ballot };
                    self.route(now, routing::Input::Directory(input), out);
                }
                proposer::Output::Fenced { .. } | proposer::Output::Released | proposer::Output::Aborted => {
                    self.end(now, grain, out)
                }
                _ => {}
            }
            out.push(Output::Grain { grain, output });
        }
    }

    /// Whether the process that holds a grain on `host` is dead: by membership, or as an earlier life of this host.
    fn is_gone(&self, host: HostId) -> bool {
        host == self.me || self.routing.directory().has_gone(host)
    }

    /// Notes that a grain isn't active here, or no longer.
    fn end(&mut self, now: Time, grain: GrainId, out: &mut Vec<Output>) {
        self.activating.remove(&grain);
        self.absence.forget(grain);
        let never = Ballot {
            counter: 0,
            host: self.me,
            incarnation: 0,
        };
        let ballot = self.routing.directory().own(grain).unwrap_or(never);
        let input = directory::Input::Deactivated { grain, ballot };
        self.route(now, routing::Input::Directory(input), out);
    }
}

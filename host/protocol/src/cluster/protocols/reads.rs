//! Passes each read to the epochs if they can confirm it, and otherwise to its proposer.

use granary_core::id::{GrainId, HostId, Seq};
use granary_core::time::Time;

use super::{Output, Protocols};
use crate::cluster::event::PeerMessage;
use crate::replication::epochs::{self, Counter, Message, Read};
use crate::replication::proposer;

impl Protocols {
    pub(super) fn read(&mut self, now: Time, grain: GrainId, (ticket, sees): (u64, Seq), out: &mut Vec<Output>) {
        if let Some(proposer) = self.proposers.proposer(grain)
            && let Some(confirmations) = proposer.confirmations(sees)
        {
            let read = Read {
                grain,
                ballot: proposer.ballot(),
                ticket,
                sees,
            };
            if self.epochs.read(now, read, &confirmations) {
                return;
            }
        }
        self.proposer(now, grain, proposer::Input::Read { ticket, sees }, out);
    }

    pub(super) fn receive_epoch(&mut self, now: Time, from: HostId, message: Message, out: &mut Vec<Output>) {
        match message {
            Message::Request(request) => {
                let (incarnation, count) = (self.incarnation, self.replicas.takeovers_from(from));
                let epoch = Counter { incarnation, count };
                self.send(from, PeerMessage::Epoch(Message::Response { request, epoch }), out);
            }
            Message::Response { request, epoch } => {
                let (mut outputs, last_stamp) = (Vec::new(), self.proposers.last_stamp());
                self.epochs.respond(from, (request, epoch), last_stamp, &mut outputs);
                self.apply_epochs(now, outputs, out);
            }
        }
    }

    pub(super) fn wake_epochs(&mut self, now: Time, out: &mut Vec<Output>) {
        let mut outputs = Vec::new();
        self.epochs.wake(now, &mut outputs);
        self.apply_epochs(now, outputs, out);
    }

    fn apply_epochs(&mut self, now: Time, outputs: Vec<epochs::Output>, out: &mut Vec<Output>) {
        for output in outputs {
            match output {
                epochs::Output::Send(to, message) => self.send(to, PeerMessage::Epoch(message), out),
                epochs::Output::Confirmed(Read { grain, ticket, .. }) => {
                    let output = proposer::Output::ReadReady(ticket);
                    out.push(Output::Grain { grain, output });
                }
                epochs::Output::Unconfirmed(read) => self.confirm_by_name(now, read, out),
            }
        }
    }

    fn confirm_by_name(&mut self, now: Time, read: Read, out: &mut Vec<Output>) {
        let (grain, ticket, sees) = (read.grain, read.ticket, read.sees);
        // A later activation on this host cannot confirm what an earlier one has read.
        if self
            .proposers
            .proposer(grain)
            .is_some_and(|it| it.ballot() == read.ballot)
        {
            self.proposer(now, grain, proposer::Input::Read { ticket, sees }, out);
        } else {
            let output = proposer::Output::ReadRefused(ticket);
            out.push(Output::Grain { grain, output });
        }
    }
}

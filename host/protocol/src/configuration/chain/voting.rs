//! A voter's responses.
//!
//! **Not here:** which responses a voter may give ([`crate::configuration::paxos`]). This file decides when it may
//! respond, and makes votes durable first.

use granary_core::id::{Ballot, HostId};
use granary_core::time::Time;

use super::{Chain, Waiting};
use crate::configuration::config::{Config, ConfigNumber};
use crate::configuration::event::{ChainRecord, Message, Output};

impl Chain {
    pub(super) fn promise(&mut self, now: Time, from: HostId, of: ConfigNumber, ballot: Ballot, out: &mut Vec<Output>) {
        if !self.votes(now, from, of, out) {
            return;
        }
        let before = self.acceptor.promised();
        match self.acceptor.promise(ballot) {
            Ok(accepted) => {
                let message = Message::Promise { of, ballot, accepted };
                self.respond(now, from, before, message, out);
            }
            Err(outbid) => {
                let promised = outbid.0;
                self.send(from, Message::Outbid { of, ballot, promised }, out);
            }
        }
    }

    pub(super) fn accept(
        &mut self,
        now: Time,
        from: HostId,
        of: ConfigNumber,
        ballot: Ballot,
        config: Config,
        out: &mut Vec<Output>,
    ) {
        if !self.votes(now, from, of, out) || !self.is_next(&config) {
            return;
        }
        if self
            .acceptor
            .accepted()
            .is_some_and(|(accepted, _)| *accepted == ballot)
        {
            self.send_after(from, Message::Accepted { of, ballot }, out);
            return;
        }
        match self.acceptor.accept(ballot, config) {
            Ok(()) => self.respond(now, from, None, Message::Accepted { of, ballot }, out),
            Err(outbid) => {
                let promised = outbid.0;
                self.send(from, Message::Outbid { of, ballot, promised }, out);
            }
        }
    }

    /// Whether this host votes on the successor of `of`, and `from` may propose it. When the two know different
    /// configurations, one of them learns.
    fn votes(&mut self, now: Time, from: HostId, of: ConfigNumber, out: &mut Vec<Output>) -> bool {
        self.reconcile(now, from, of, out);
        let both_vote = |config: &Config| config.is_voter(self.settings.me) && config.is_voter(from);
        of == self.number() && self.config.as_ref().is_some_and(both_vote)
    }

    /// Responds once the vote is durable. A promise that was given before is on the disk or on its way there.
    fn respond(&mut self, now: Time, to: HostId, before: Option<Ballot>, message: Message, out: &mut Vec<Output>) {
        self.voted_at = now;
        if to != self.settings.me {
            self.pacing.deferred = Some((to, now.plus_nanos(self.pacing.attempt_nanos(&self.settings.times))));
        }
        let promised = self.acceptor.promised();
        self.counter = self.counter.max(promised.map_or(0, |ballot| ballot.counter));
        if before.is_some() && before == promised {
            self.send_after(to, message, out);
            return;
        }
        let record = ChainRecord::Vote {
            of: self.number(),
            acceptor: self.acceptor.clone(),
        };
        self.persist(record, Waiting::Send(to, message), out);
    }
}

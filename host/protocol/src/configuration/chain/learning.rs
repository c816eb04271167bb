//! How a host learns the newest configuration, and how voters learn which slots are served.
//!
//! **Not here:** deciding ([`super::voting`], [`super::proposing`]).

use granary_core::id::HostId;
use granary_core::time::Time;

use super::throttle::Throttle;
use super::{Chain, RIVALS_MOST, Waiting};
use crate::configuration::config::{Config, ConfigHash, ConfigNumber};
use crate::configuration::event::{ChainRecord, Message, Output};
use crate::configuration::paxos::Acceptor;
use crate::configuration::successor;
use crate::slot::{Slot, SlotSet};

impl Chain {
    pub(super) fn start(&mut self, now: Time, out: &mut Vec<Output>) {
        if let Some(config) = &self.config {
            self.roster.configure(now, config);
        }
        self.known_at = now;
        self.voted_at = now;
        self.compare_at = Some(now);
        self.counter = self.acceptor.promised().map_or(0, |ballot| ballot.counter);
        out.extend(self.config.clone().map(Output::Installed));
    }

    /// Whether `config` may follow the known configuration. One that skips numbers can only be checked by itself.
    pub(super) fn is_next(&self, config: &Config) -> bool {
        let follows = match &self.config {
            Some(known) if config.n == known.n.next() => config.check_follows(known),
            Some(known) if config.n <= known.n => return false,
            _ => Ok(()),
        };
        match follows.and_then(|()| config.check()) {
            Ok(()) => true,
            Err(error) => {
                tracing::warn!(n = config.n.0, %error, "rejected a cluster configuration");
                false
            }
        }
    }

    /// Takes over a configuration that was decided and is newer than the one that is known.
    pub(super) fn learn(&mut self, now: Time, config: Config, out: &mut Vec<Output>) {
        self.hash = config.hash();
        self.known_at = now;
        self.acceptor = Acceptor::default();
        self.attempt = None;
        self.wished_at = None;
        self.backed_off_to = now;
        self.lost = 0;
        self.served.clear();
        self.published = SlotSet::new();
        self.report_to_all_at = now.plus_nanos(10 * self.settings.times.report_nanos);
        self.pacing.deferred = None;
        self.rivals.clear();
        (self.fetched, self.told) = (Throttle::default(), Throttle::default());
        self.all_served_at = config.is_settled().then_some(now);
        // Forget slots that don't concern this host any more: a slot that is served again is reported again.
        let me = self.settings.me;
        self.serving
            .retain(|slot, n| config.slot(*slot).concerns(me) && *n <= config.n);
        self.report_at = Some(now.plus_nanos(self.settings.times.report_nanos));
        self.compare_at.get_or_insert(now);
        self.roster.configure(now, &config);
        self.config = Some(config.clone());
        self.persist(ChainRecord::Decided(config.clone()), Waiting::Install(config), out);
    }

    /// Sends the newest configuration's number and hash.
    pub(super) fn compare(&mut self, with: HostId, out: &mut Vec<Output>) {
        let (n, hash) = (self.number(), self.hash);
        self.send(with, Message::Status { n, hash }, out);
    }

    pub(super) fn compare_with(
        &mut self,
        now: Time,
        from: HostId,
        n: ConfigNumber,
        hash: ConfigHash,
        out: &mut Vec<Output>,
    ) {
        self.reconcile(now, from, n, out);
        if n == self.number() && hash != self.hash {
            self.forked(from, out);
        }
    }

    /// `host` knows configuration `n`: whichever of the two hosts is behind gets the other's configuration.
    pub(super) fn reconcile(&mut self, now: Time, host: HostId, n: ConfigNumber, out: &mut Vec<Output>) {
        if n > self.number() {
            self.fetch(now, host, out);
        } else if n < self.number() {
            self.tell(now, host, out);
        }
    }

    /// Asks for a newer configuration, unless `from` was just asked.
    pub(super) fn fetch(&mut self, now: Time, from: HostId, out: &mut Vec<Output>) {
        if from != self.settings.me && self.fetched.admits(now, from, self.settings.times.resend_nanos) {
            let known = self.number();
            self.send(from, Message::Fetch { known }, out);
        }
    }

    /// Notes that `host` has a configuration that can't exist beside the one known here.
    pub(super) fn forked(&mut self, host: HostId, out: &mut Vec<Output>) {
        if self.rivals.len() >= RIVALS_MOST || !self.rivals.insert(host) {
            return;
        }
        let Some(config) = &self.config else { return };
        let others = config.voters.iter().filter(|voter| self.rivals.contains(voter));
        out.push(Output::Forked {
            n: config.n,
            host,
            is_odd: others.count() >= config.voter_quorum(),
        });
    }

    /// Compares configurations with a random host that is alive or a member.
    pub(super) fn compare_with_some(&mut self, out: &mut Vec<Output>) {
        let members = self
            .config
            .iter()
            .flat_map(|config| &config.members)
            .map(|member| member.host);
        let mut hosts: Vec<HostId> = self
            .roster
            .alive()
            .chain(members)
            .filter(|host| *host != self.settings.me)
            .collect();
        hosts.sort_unstable();
        hosts.dedup();
        let drawn = self.draw(hosts.len() as u64) as usize;
        if let Some(host) = hosts.get(drawn) {
            self.compare(*host, out);
        }
    }

    /// Sends the newest configuration, unless `to` was just sent it.
    pub(super) fn tell(&mut self, now: Time, to: HostId, out: &mut Vec<Output>) {
        if self.told.admits(now, to, self.settings.times.resend_nanos)
            && let Some(config) = self.config.clone()
        {
            self.send(to, Message::Decided(config), out);
        }
    }

    /// Tells the voters which slots are served here. Repeats that until the configuration is settled, for messages get
    /// lost.
    pub(super) fn report(&mut self, now: Time, out: &mut Vec<Output>) {
        self.report_at = None;
        let Some(config) = self
            .config
            .clone()
            .filter(|config| config.member(self.settings.me).is_some())
        else {
            return;
        };
        let slots = self.served_here(&config);
        // The other members need the report only for their status, and so less often.
        let is_for_all = !config.is_settled() && self.report_to_all_at <= now;
        if is_for_all {
            self.report_to_all_at = now.plus_nanos(10 * self.settings.times.report_nanos);
        }
        let members = config.members.iter().map(|member| &member.host);
        for voter in members.filter(|host| is_for_all || config.is_voter(**host)) {
            let message = Message::Serving {
                n: config.n,
                slots: slots.clone(),
            };
            self.send(*voter, message, out);
        }
        if !config.is_settled() {
            self.report_at = Some(now.plus_nanos(20 * self.settings.times.report_nanos));
        }
    }

    pub(super) fn note_serving(
        &mut self,
        now: Time,
        from: HostId,
        n: ConfigNumber,
        slots: SlotSet,
        out: &mut Vec<Output>,
    ) {
        self.reconcile(now, from, n, out);
        let Some(config) = self
            .config
            .as_ref()
            .filter(|config| config.n == n && config.member(from).is_some())
        else {
            return;
        };
        if self.served.insert(from, slots.clone()) != Some(slots) && !config.is_settled() {
            let is_served = |slot: &Slot| successor::is_served(*slot, config.slot(*slot), &self.served);
            let served: SlotSet = Slot::all().filter(is_served).collect();
            if served != self.published {
                self.published = served.clone();
                out.push(Output::Served(n, served));
            }
        }
        if self.all_served_at.is_none() && successor::all_served(config, &self.served) {
            self.all_served_at = Some(now);
        }
    }
}

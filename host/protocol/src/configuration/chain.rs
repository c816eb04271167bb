//! A host's part in the chain: votes when it's a voter, proposes when it's time, learns in any case.
//!
//! - **Voting.** A voter makes promises and acceptances durable before it responds. Only a host that knows
//!   configuration n votes on n+1: asked about another one, it sends the newer one or fetches it.
//! - **Proposing.** Any voter may propose. So that two don't outbid each other, a voter waits half a second for each
//!   live voter before it, by id, and for a proposer that it has voted for. An outbid voter backs off. Timeouts grow
//!   when attempts fail, so that one succeeds on a link of any speed. The proposer picks a configuration after a majority has
//!   promised and left it free. There are three reasons to propose. The roster wishes other members; all hand-overs are
//!   known to be served, so that sources can be forgotten; or an accepted configuration seems abandoned.
//! - **When the next may follow.** For safety, always: a slot that isn't known to be served keeps its sources
//!   ([`super::config`]). For calm, a join waits for the last hand-over, up to half a minute; a leave or a death
//!   doesn't.
//! - **Learning.** The proposer that decides tells every host. Each second a host compares numbers with another one.
//!   The host that is behind gets the newest configuration, which says all: missed ones don't matter.
//!
//! # Invariants
//!
//! - Each configuration has one successor; [`super::paxos`] says why. The votes of a host with another successor don't
//!   count, and it stops nobody ([`Output::Forked`]). A host stops by itself when most of its voters are such hosts.
//! - A configuration is durable here before this host acts on it ([`Output::Installed`]) or votes on the next.
//! - Membership only triggers proposals.
//!
//! **Not here:** handing over slots (`replication`), who is alive (`membership`).

mod learning;
mod pacing;
mod proposing;
mod throttle;
mod voting;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use granary_core::id::{Ballot, HostId};
use granary_core::time::Time;

use self::pacing::Pacing;
use self::throttle::Throttle;
use super::config::{Config, ConfigHash, ConfigNumber};
use super::event::{ChainRecord, Input, Message, Output};
use super::paxos::{Acceptor, Attempt};
use super::roster::Roster;
use super::settings::Settings;
use super::successor::Served;
use crate::slot::{Slot, SlotSet};

/// The most responses that may wait for the disk. Further ones aren't sent, and the asker asks again. Stops peers from
/// filling the memory when the disk is slow.
const WAITING_MOST: usize = 1024;
/// The most hosts with another configuration that are remembered. Stops one host under many names from filling the
/// memory.
const RIVALS_MOST: usize = 64;

/// One host's part in agreeing on configurations: votes, proposes, learns.
#[derive(Clone, Debug)]
pub struct Chain {
    settings: Settings,
    /// The newest configuration that is known; durable or about to be.
    config: Option<Config>,
    hash: ConfigHash,
    known_at: Time,
    acceptor: Acceptor<Config>,
    voted_at: Time,
    attempt: Option<Attempt<Config>>,
    began_at: Time,
    retry_at: Time,
    pacing: Pacing,
    /// Since when something is to be proposed.
    wished_at: Option<Time>,
    /// Nothing is proposed before: an outbid voter backs off.
    backed_off_to: Time,
    lost: u32,
    /// The highest counter of a ballot that was seen.
    counter: u64,
    roster: Roster,
    /// Hosts that have another configuration of the same number.
    rivals: BTreeSet<HostId>,
    /// Slots that this host serves, and since which configuration.
    serving: BTreeMap<Slot, ConfigNumber>,
    report_at: Option<Time>,
    served: Served,
    /// The last [`Output::Served`].
    published: SlotSet,
    /// When members that do not vote are next told which slots are served here.
    report_to_all_at: Time,
    all_served_at: Option<Time>,
    compare_at: Option<Time>,
    /// Hosts that were recently asked for a newer configuration.
    fetched: Throttle,
    /// Hosts that were recently sent this configuration.
    told: Throttle,
    /// When there is something to do, as of the last input.
    due: Option<Time>,
    ticket: u64,
    persisted: u64,
    /// Actions that wait for a durable record, by its ticket.
    waiting: VecDeque<(u64, Waiting)>,
    /// Messages of this host to itself.
    local: VecDeque<Message>,
    draws: u64,
}

#[derive(Clone, Debug)]
enum Waiting {
    Send(HostId, Message),
    Install(Config),
}

impl Chain {
    /// A host that knows no configuration yet.
    pub fn new(settings: Settings) -> Chain {
        Chain {
            settings,
            config: None,
            hash: ConfigHash([0; 32]),
            known_at: Time::default(),
            acceptor: Acceptor::default(),
            voted_at: Time::default(),
            attempt: None,
            began_at: Time::default(),
            retry_at: Time::default(),
            pacing: Pacing::default(),
            wished_at: None,
            backed_off_to: Time::default(),
            lost: 0,
            counter: 0,
            roster: Roster::default(),
            rivals: BTreeSet::new(),
            serving: BTreeMap::new(),
            report_at: None,
            served: Served::new(),
            published: SlotSet::new(),
            report_to_all_at: Time::default(),
            all_served_at: None,
            compare_at: None,
            fetched: Throttle::default(),
            told: Throttle::default(),
            due: None,
            ticket: 0,
            persisted: 0,
            waiting: VecDeque::new(),
            local: VecDeque::new(),
            draws: 0,
        }
    }

    /// Takes in a durable record at a start, in order; then give [`Input::Start`].
    pub fn replay(&mut self, record: ChainRecord) {
        match record {
            ChainRecord::Decided(config) => {
                self.hash = config.hash();
                self.config = Some(config);
                self.acceptor = Acceptor::default();
            }
            ChainRecord::Vote { of, acceptor } if of == self.number() => self.acceptor = acceptor,
            ChainRecord::Vote { .. } => {}
        }
    }

    /// Records that stand for all earlier ones.
    pub fn snapshot(&self) -> Vec<ChainRecord> {
        let of = self.number();
        let vote = self.acceptor.promised().map(|_| ChainRecord::Vote {
            of,
            acceptor: self.acceptor.clone(),
        });
        self.config
            .clone()
            .map(ChainRecord::Decided)
            .into_iter()
            .chain(vote)
            .collect()
    }

    /// Takes one input and appends what is to be done, in order. No message can make it panic.
    pub fn handle(&mut self, now: Time, input: Input, out: &mut Vec<Output>) {
        match input {
            Input::Found(member) => {
                if self.config.is_none() {
                    self.learn(now, Config::first(self.settings.cluster, member), out);
                }
            }
            Input::Start => self.start(now, out),
            Input::Seen { host, presence } => {
                if self.roster.see(now, host, presence) && host != self.settings.me {
                    self.compare(host, out);
                }
            }
            Input::Serving { slot, n } => {
                // This input comes 4,096 times in a row, and changes only the next report.
                self.serving.insert(slot, n);
                let at = *self
                    .report_at
                    .get_or_insert(now.plus_nanos(self.settings.times.report_nanos));
                self.due = Some(self.due.map_or(at, |due| due.min(at)));
                return;
            }
            // This input also comes once for each slot, and makes nothing due.
            Input::Behind(host) => return self.fetch(now, host, out),
            Input::Received { from, message } => self.receive(now, from, message, out),
            Input::Persisted(ticket) => self.persisted(ticket, out),
            // Other machines' deadlines come with every commit, and a look at what is due goes through all slots.
            Input::Wake if self.due.is_some_and(|due| now < due) => return,
            Input::Wake => {}
        }
        loop {
            while let Some(message) = self.local.pop_front() {
                self.receive(now, self.settings.me, message, out);
            }
            self.advance(now, out);
            if self.local.is_empty() {
                break;
            }
        }
        let attempt = self.attempt.as_ref().map(|_| self.retry_at);
        let times = [self.compare_at, self.report_at, attempt, self.proposal_due(now)];
        self.due = times.into_iter().flatten().min();
    }

    /// Whether a host is there, as membership says.
    pub fn is_alive(&self, host: HostId) -> bool {
        self.roster.is_alive(host)
    }

    /// When [`Input::Wake`] is due.
    pub fn deadline(&self) -> Option<Time> {
        self.due
    }

    /// The newest configuration that is known, if one is.
    pub fn config(&self) -> Option<&Config> {
        self.config.as_ref()
    }

    fn number(&self) -> ConfigNumber {
        self.config.as_ref().map_or(ConfigNumber(0), |config| config.n)
    }

    fn receive(&mut self, now: Time, from: HostId, message: Message, out: &mut Vec<Output>) {
        // A rival's decisions may skip the number at which the two chains parted: they would look like this chain's own.
        let compares = matches!(message, Message::Status { .. } | Message::Fetch { .. });
        if !compares && self.rivals.contains(&from) {
            return;
        }
        match message {
            Message::Status { n, hash } => self.compare_with(now, from, n, hash, out),
            Message::Fetch { known } => {
                if known < self.number() {
                    self.tell(now, from, out);
                }
            }
            Message::Decided(config) => {
                let n = self.number();
                if config.cluster != self.settings.cluster {
                    return;
                }
                if self.config.is_some() && config.n == n.next() && config.prev_hash != self.hash {
                    self.forked(from, out);
                } else if self.is_next(&config) {
                    self.learn(now, config, out);
                }
            }
            Message::Prepare { of, ballot } => self.promise(now, from, of, ballot, out),
            Message::Accept { of, ballot, config } => self.accept(now, from, of, ballot, config, out),
            Message::Promise { of, ballot, accepted } => {
                if self.attempts(of, ballot) {
                    self.promised(now, from, accepted, out);
                }
            }
            Message::Accepted { of, ballot } => {
                if self.attempts(of, ballot) {
                    self.accepted(now, from, out);
                }
            }
            Message::Outbid { of, ballot, promised } => {
                if self.attempts(of, ballot) {
                    self.counter = self.counter.max(promised.counter);
                    self.pacing.failed(&self.settings.times, now.nanos_since(self.began_at));
                    self.back_off(now);
                }
            }
            Message::Serving { n, slots } => self.note_serving(now, from, n, slots, out),
        }
    }

    /// Whether `of` and `ballot` name the attempt on its way.
    fn attempts(&self, of: ConfigNumber, ballot: Ballot) -> bool {
        of == self.number() && self.attempt.as_ref().is_some_and(|attempt| attempt.ballot() == ballot)
    }

    /// Does everything that is due.
    fn advance(&mut self, now: Time, out: &mut Vec<Output>) {
        if self.report_at.is_some_and(|at| at <= now) {
            self.report(now, out);
        }
        if self.compare_at.is_some_and(|at| at <= now) {
            self.compare_at = Some(now.plus_nanos(self.settings.times.compare_nanos));
            self.compare_with_some(out);
        }
        self.propose(now, out);
    }

    fn send(&mut self, to: HostId, message: Message, out: &mut Vec<Output>) {
        if to == self.settings.me {
            self.local.push_back(message);
        } else {
            out.push(Output::Send { to, message });
        }
    }

    fn persist(&mut self, record: ChainRecord, then: Waiting, out: &mut Vec<Output>) {
        self.ticket += 1;
        let ticket = self.ticket;
        out.push(Output::Persist { ticket, record });
        self.waiting.push_back((ticket, then));
    }

    /// Sends a message once all records written before are durable.
    fn send_after(&mut self, to: HostId, message: Message, out: &mut Vec<Output>) {
        if self.ticket <= self.persisted {
            self.send(to, message, out);
        } else if self.waiting.len() < WAITING_MOST {
            self.waiting.push_back((self.ticket, Waiting::Send(to, message)));
        }
    }

    fn persisted(&mut self, ticket: u64, out: &mut Vec<Output>) {
        self.persisted = self.persisted.max(ticket);
        while let Some((_, then)) = self.waiting.pop_front_if(|(ticket, _)| *ticket <= self.persisted) {
            match then {
                Waiting::Send(to, message) => self.send(to, message, out),
                Waiting::Install(config) => out.push(Output::Installed(config)),
            }
        }
    }

    /// Draws a number below `limit` from the seed.
    fn draw(&mut self, limit: u64) -> u64 {
        self.draws += 1;
        let mut hash = blake3::Hasher::new();
        hash.update(&self.settings.seed.to_le_bytes())
            .update(&self.settings.me.0);
        hash.update(&self.draws.to_le_bytes());
        let mut drawn = [0; 8];
        drawn.copy_from_slice(&hash.finalize().as_bytes()[..8]);
        ((u128::from(u64::from_le_bytes(drawn)) * u128::from(limit)) >> 64) as u64
    }

    /// The slots that this host serves as the newest configuration gives them.
    fn served_here(&self, config: &Config) -> SlotSet {
        let current = |(slot, n): &(&Slot, &ConfigNumber)| {
            let here = config.slot(**slot);
            here.since == **n && here.replicas.position(self.settings.me).is_some()
        };
        self.serving.iter().filter(current).map(|(slot, _)| *slot).collect()
    }
}

//! The protocols that a host takes part in, as one machine: configuration, replication, directory and routing.
//!
//! ```text
//!  membership (a thread of its own) --Seen--> chain --Installed--> replicas, proposers, routing
//!                                               ^------Serving-------'
//!  requests ----> routing ---asks whom the replica has promised---> replicas
//!  activations -> proposers -----Ask, also to this host itself----> replicas
//! ```
//!
//! This machine only passes on: every rule is in one of the parts. Messages to this host itself go the same way as
//! those to others, but at once.
//!
//! # Architecture invariants
//!
//! - Every record has a *mark*. A replica hears of its records' durability in their order, whatever order the disk has.
//! - A holder that membership calls dead, or that is an earlier life of this host, is pre-empted; nobody else is
//!   (**invariant 10** of [`crate::replication`]).
//! - Until a configuration is known nothing is served and nothing is asked.
//!
//! **Not here:** membership itself (it probes on a thread of its own), activations' lives
//! ([`activations`](super::activations)), what goes into which file ([`persistence`](super::persistence)).

mod absence;
mod event;
mod eviction;
mod proposers;
mod reads;
mod replicas;
mod shares;
#[cfg(test)]
mod tests;
mod write_tickets;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use granary_core::id::{GrainId, HostId};
use granary_core::time::Time;

use self::absence::Absence;
pub use self::event::{Input, Output};
use self::shares::Shares;
use self::write_tickets::{Owner, WriteTickets};
use super::event::{ClusterRecord, PeerMessage};
use crate::configuration::chain::Chain;
use crate::configuration::config::{ClusterId, Config};
use crate::configuration::event as chain;
use crate::configuration::event::Share;
use crate::configuration::settings::{Settings as ChainSettings, Times};
use crate::directory;
use crate::membership::{MemberChange, MemberStatus};
use crate::placement::{LoadReport, Reporter};
use crate::replication::anti_entropy::{self, AntiEntropy};
use crate::replication::epochs::Epochs;
use crate::replication::messages::{CommitHash, Message};
use crate::replication::mutation::Rules;
use crate::replication::proposers::Proposers;

use crate::replication::replicas::Replicas;
use crate::replication::{proposer, replica};
use crate::routing::{self, Routing};
use crate::slot::Slot;

/// The weight of a host that says nothing else.
pub const WEIGHT: u32 = 100;

/// Settings that are fixed for one run of a host.
#[derive(Clone, Debug)]
pub struct Settings {
    /// This host.
    pub me: HostId,
    /// Number of this host's start; never one twice.
    pub incarnation: u32,
    /// This host's cluster.
    pub cluster: ClusterId,
    /// Seed of random numbers.
    pub seed: u64,
    /// This host's weight and zone as a member.
    pub share: Share,
    /// The configuration chain's times.
    pub chain: Times,
    /// The replicas' limits.
    pub replica: replica::Limits,
    /// The proposers' limits.
    pub proposer: proposer::Limits,
    /// Settings of routing and directory.
    pub routing: routing::Settings,
    /// Replication's rules; only the simulator leaves any out.
    pub rules: Rules,
}

impl Settings {
    /// The usual settings.
    pub fn new(me: HostId, incarnation: u32, cluster: ClusterId, seed: u64) -> Settings {
        Settings {
            me,
            incarnation,
            cluster,
            seed,
            share: Share {
                weight: WEIGHT,
                zone: String::new(),
            },
            chain: Times::default(),
            replica: replica::Limits::default(),
            proposer: proposer::Limits::default(),
            routing: routing::Settings::default(),
            rules: Rules::default(),
        }
    }
}

/// The configuration chain, replication and routing of one host, joined.
#[derive(Debug)]
pub struct Protocols {
    me: HostId,
    incarnation: u32,
    shares: Shares,
    reporter: Reporter,
    chain: Chain,
    replicas: Replicas,
    anti_entropy: AntiEntropy,
    proposers: Proposers,
    epochs: Epochs,
    routing: Routing,
    config: Option<Arc<Config>>,
    absence: Absence,
    /// Grains that are being activated, with the hash of their stored state.
    activating: BTreeMap<GrainId, Option<CommitHash>>,
    tickets: WriteTickets,
    /// Hosts whose disks an operator has given up.
    lost: BTreeSet<HostId>,
    /// This host's messages to itself.
    local: VecDeque<PeerMessage>,
    /// Empty between steps; kept to save allocations.
    replica_outputs: Vec<(Slot, replica::Output)>,
    proposer_outputs: Vec<(GrainId, proposer::Output)>,
    rules: Rules,
}

impl Protocols {
    /// A host that has replayed nothing yet.
    pub fn new(settings: Settings) -> Protocols {
        let (me, incarnation) = (settings.me, settings.incarnation);
        Protocols {
            me,
            incarnation,
            shares: Shares::new(me, settings.share),
            reporter: Reporter::default(),
            chain: Chain::new(ChainSettings {
                me,
                incarnation,
                cluster: settings.cluster,
                seed: settings.seed,
                times: settings.chain,
            }),
            replicas: Replicas::new(me, settings.replica, settings.rules),
            anti_entropy: AntiEntropy::new(me),
            proposers: Proposers::new(me, incarnation, settings.proposer, settings.rules),
            epochs: Epochs::new(incarnation, settings.proposer.retry_nanos, settings.rules),
            routing: Routing::new(me, settings.routing, settings.seed),
            config: None,
            absence: Absence::NONE,
            activating: BTreeMap::new(),
            tickets: WriteTickets::default(),
            lost: BTreeSet::new(),
            local: VecDeque::new(),
            replica_outputs: Vec::new(),
            proposer_outputs: Vec::new(),
            rules: settings.rules,
        }
    }

    /// Takes in a durable record at a start, in order; then give [`Input::Start`].
    pub fn replay(&mut self, now: Time, record: ClusterRecord) {
        match record {
            ClusterRecord::Chain(record) => self.chain.replay(record),
            ClusterRecord::Replica(slot, record) => {
                self.proposers.skip(record.floor());
                self.replicas.replay(now, slot, &record);
            }
        }
    }

    /// After the last [`Protocols::replay`]: lets any host take this grain at once.
    pub(super) fn presume_released(&mut self, grain: GrainId) {
        self.replicas.presume_released(grain);
    }

    /// Records that replace all earlier ones: replayed, they rebuild this host's part. The states that they name are in
    /// storage.
    pub fn snapshot(&self) -> impl Iterator<Item = ClusterRecord> + Send + use<> {
        let chain = self.chain.snapshot().into_iter().map(ClusterRecord::Chain);
        let replicas = self.replicas.iter().map(|(slot, replica)| {
            let records = replica.snapshot();
            records.map(move |record| ClusterRecord::Replica(slot, record))
        });
        chain.chain(replicas.collect::<Vec<_>>().into_iter().flatten())
    }

    /// Takes one input and appends the resulting outputs to `out`, in order. No message can make this panic.
    ///
    /// # Panics
    ///
    /// When a commit is proposed that doesn't follow the one before: a fault of this host.
    pub fn handle(&mut self, now: Time, input: Input, out: &mut Vec<Output>) {
        match input {
            Input::Start { founds } => {
                if let Some(member) = founds {
                    self.chain(now, chain::Input::Found(member), out);
                }
                self.chain(now, chain::Input::Start, out);
                let (host, presence) = (self.me, self.alive(self.me));
                self.chain(now, chain::Input::Seen { host, presence }, out);
            }
            Input::Received { from, message } => self.receive(now, from, message, out),
            Input::Persisted(mark) => self.persisted(now, mark, out),
            Input::Loaded { grain, state } => {
                let input = replica::Input::Loaded { grain, state };
                self.replica(now, None, Slot::of(grain), input, out);
            }
            Input::Seen(change) => self.seen(now, change, out),
            Input::Damaged { slot, is_damaged } => {
                self.anti_entropy(now, anti_entropy::Input::Damaged(slot, is_damaged), out);
            }
            Input::Leave => self.leave(now, out),
            Input::Evict { host, is_lost } => self.evict(now, host, is_lost, out),
            Input::Load(load_report) => self.load_report(load_report, out),
            Input::Activate {
                grain,
                may_speculate: true,
                ..
            } if self.is_probably_new(grain) => {
                self.proposer(now, grain, proposer::Input::Speculate, out);
            }
            Input::Activate { grain, have, .. } => {
                self.activating.insert(grain, have);
                self.activate(now, grain, have, false, out);
            }
            Input::Grain {
                grain,
                input: proposer::Input::Read { ticket, sees },
            } => self.read(now, grain, (ticket, sees), out),
            Input::Grain { grain, input } => self.proposer(now, grain, input, out),
            Input::NewRow { grain, version } => self.new_row(now, grain, version, out),
            Input::TableVersion { after, version } => self.table_version(now, after, version, out),
            Input::RowFences(fences) => self.row_fences(now, &fences, out),
            Input::Route(input) => self.route(now, input, out),
            Input::Collect(turn) => self.collect(now, &turn, out),
            Input::Wake => self.wake(now, out),
        }
        while let Some(message) = self.local.pop_front() {
            self.receive(now, self.me, message, out);
        }
    }

    /// See [`Routing::forward_cached`].
    pub(super) fn forward_cached(&mut self, now: Time, grain: GrainId) -> Option<(HostId, routing::ForwardState)> {
        self.routing.forward_cached(now, grain)
    }

    /// When [`Input::Wake`] is due.
    pub fn deadline(&self) -> Option<Time> {
        let machines = [
            self.chain.deadline(),
            self.replicas.deadline(),
            self.anti_entropy.deadline(),
            self.proposers.deadline(),
            self.epochs.deadline(),
            self.routing.deadline(),
        ];
        machines.into_iter().flatten().min()
    }

    /// This host.
    pub fn me(&self) -> HostId {
        self.me
    }

    /// The newest configuration that is in force here.
    pub fn config(&self) -> Option<&Arc<Config>> {
        self.config.as_ref()
    }

    /// All replicas of this host.
    pub fn replicas(&self) -> &Replicas {
        &self.replicas
    }

    /// All activations of this host.
    pub fn proposers(&self) -> &Proposers {
        &self.proposers
    }

    /// The routing, for its counts.
    pub fn routing(&self) -> &Routing {
        &self.routing
    }

    fn receive(&mut self, now: Time, from: HostId, message: PeerMessage, out: &mut Vec<Output>) {
        match message {
            PeerMessage::Chain(message) => self.chain(now, chain::Input::Received { from, message }, out),
            PeerMessage::Replication(Message::Answer { n, answer }) => {
                let mut said = std::mem::take(&mut self.proposer_outputs);
                self.proposers.receive(now, from, n, answer, &mut said);
                self.apply_proposers(now, Some(from), &mut said, out);
                self.proposer_outputs = said;
            }
            PeerMessage::Replication(message) => {
                let slot = message.slot();
                self.replica(now, Some(from), slot, replica::Input::Received { from, message }, out);
            }
            PeerMessage::Directory(message) => {
                let input = directory::Input::Received { from, message };
                self.route(now, routing::Input::Directory(input), out);
            }
            PeerMessage::AntiEntropy(message) => {
                self.anti_entropy(now, anti_entropy::Input::Received { from, message }, out);
            }
            PeerMessage::Epoch(message) => self.receive_epoch(now, from, message, out),
            PeerMessage::Share(share) => self.hear_share(now, from, share, out),
            PeerMessage::Load(load_report) => {
                self.route(
                    now,
                    routing::Input::Directory(directory::Input::Load { from, load_report }),
                    out,
                );
            }
        }
    }

    fn send(&mut self, to: HostId, message: PeerMessage, out: &mut Vec<Output>) {
        if to == self.me {
            self.local.push_back(message);
        } else {
            out.push(Output::Send { to, message });
        }
    }

    fn persisted(&mut self, now: Time, mark: u64, out: &mut Vec<Output>) {
        match self.tickets.persisted(mark) {
            None => {}
            Some((Owner::Chain, ticket)) => self.chain(now, chain::Input::Persisted(ticket), out),
            Some((Owner::Replica(slot), ticket)) => {
                self.replica(now, None, slot, replica::Input::Persisted(ticket), out);
            }
        }
    }

    fn seen(&mut self, now: Time, change: MemberChange, out: &mut Vec<Output>) {
        let host = change.now.host;
        let presence = match change.now.status {
            MemberStatus::Alive | MemberStatus::Suspect => self.alive(host),
            MemberStatus::Down => chain::Presence::Down,
            MemberStatus::Left => chain::Presence::Leaving,
        };
        if change.now.status.is_active() {
            self.lost.remove(&host);
        }
        if change.now.status.is_active()
            && let Some(share) = self.is_news()
        {
            self.send(host, PeerMessage::Share(share), out);
        }
        self.chain(now, chain::Input::Seen { host, presence }, out);
        self.reporter.announce();
        self.anti_entropy(now, anti_entropy::Input::Seen(change), out);
        self.route(now, routing::Input::Directory(directory::Input::Seen(change)), out);
    }

    fn load_report(&mut self, load_report: LoadReport, out: &mut Vec<Output>) {
        let Some(config) = self.config.clone() else { return };
        let own = config.member(self.me).map(|member| member.host);
        for to in self
            .reporter
            .recipients(self.me, &config, load_report)
            .into_iter()
            .chain(own)
        {
            self.send(to, PeerMessage::Load(load_report), out);
        }
        if let Some(share) = self.is_news() {
            for member in &config.members {
                self.send(member.host, PeerMessage::Share(share.clone()), out);
            }
        }
    }

    /// This host's share, as long as the configuration doesn't have it.
    fn is_news(&self) -> Option<Share> {
        let share = self.shares.of(self.me)?;
        let member = self.config.as_ref().and_then(|config| config.member(self.me));
        let is_known = member.is_some_and(|member| Share::of(member) == *share);
        (!is_known).then(|| share.clone())
    }

    /// Takes in a host's weight and zone as a member.
    fn hear_share(&mut self, now: Time, host: HostId, share: Share, out: &mut Vec<Output>) {
        let (me, chain) = (self.me, &self.chain);
        self.shares.hear(host, share, |host| host == me || chain.is_alive(host));
        if self.chain.is_alive(host) {
            let presence = self.alive(host);
            self.chain(now, chain::Input::Seen { host, presence }, out);
        }
    }

    /// Forgets the members' shares: the configuration counts from now on, until a member tells another share. Voters
    /// that went by the shares heard last would take turns in correcting the configuration.
    fn forget_shares(&mut self, now: Time, config: &Config, out: &mut Vec<Output>) {
        for host in config.members.iter().map(|member| member.host) {
            if host != self.me && self.shares.forget(host) && self.chain.is_alive(host) {
                let presence = chain::Presence::Alive(None);
                self.chain(now, chain::Input::Seen { host, presence }, out);
            }
        }
    }

    fn alive(&self, host: HostId) -> chain::Presence {
        chain::Presence::Alive(self.shares.of(host).cloned())
    }

    fn wake(&mut self, now: Time, out: &mut Vec<Output>) {
        self.chain(now, chain::Input::Wake, out);
        let mut said = Vec::new();
        self.replicas.wake(now, &mut said);
        self.apply_replicas(now, None, &mut said, out);
        self.anti_entropy(now, anti_entropy::Input::Wake, out);
        let (mut said, mut sends) = (Vec::new(), Vec::new());
        self.proposers.wake(now, &mut said, &mut sends);
        self.apply_proposers(now, None, &mut said, out);
        for (to, message) in sends {
            self.send(to, PeerMessage::Replication(message), out);
        }
        self.wake_epochs(now, out);
        self.route(now, routing::Input::Directory(directory::Input::Wake), out);
    }

    fn chain(&mut self, now: Time, input: chain::Input, out: &mut Vec<Output>) {
        let mut said = Vec::new();
        self.chain.handle(now, input, &mut said);
        for output in said {
            match output {
                chain::Output::Send { to, message } => self.send(to, PeerMessage::Chain(message), out),
                chain::Output::Persist { ticket, record } => {
                    let mark = self.tickets.issue(Owner::Chain, ticket);
                    let record = ClusterRecord::Chain(record);
                    out.push(Output::Persist { mark, record });
                }
                chain::Output::Served(n, slots) => out.push(Output::Served(n, slots)),
                chain::Output::Installed(config) => self.configured(now, config, out),
                chain::Output::Forked { n, host, is_odd } => out.push(Output::Forked { n, host, is_odd }),
            }
        }
    }

    /// Puts a configuration in force: tells this host's replicas and proposers of each slot.
    fn configured(&mut self, now: Time, config: Config, out: &mut Vec<Output>) {
        self.note_absence(&config, out);
        let config = Arc::new(config);
        self.config = Some(config.clone());
        self.forget_shares(now, &config, out);
        self.epochs.retain(|host| config.member(host).is_some());
        if !self.lost.is_empty() {
            self.lost = &self.lost & &config.holders();
        }
        let input = directory::Input::Configured(config.clone());
        self.route(now, routing::Input::Directory(input), out);
        for slot in Slot::all() {
            let here = config.slot(slot);
            let assignment = self.assignment(here);
            let mut said = Vec::new();
            self.proposers.assign(now, slot, &assignment.set, &mut said);
            self.apply_proposers(now, None, &mut said, out);
            // A host that has nothing to do with a slot needs no machine for it.
            if !here.concerns(self.me) && self.replicas.replica(slot).is_none() {
                continue;
            }
            self.replica(now, None, slot, replica::Input::Assigned(assignment), out);
            if here.is_settled() && !here.concerns(self.me) {
                self.replica(now, None, slot, replica::Input::Discard(here.since), out);
            }
        }
        self.anti_entropy(now, anti_entropy::Input::Configured(config.clone()), out);
        out.push(Output::Configured(config));
    }

    fn behind(&mut self, now: Time, from: Option<HostId>, out: &mut Vec<Output>) {
        // Without a sender the chain's own comparison finds out, a second later.
        if let Some(from) = from.filter(|from| *from != self.me) {
            self.chain(now, chain::Input::Behind(from), out);
        }
    }

    fn route(&mut self, now: Time, input: routing::Input, out: &mut Vec<Output>) {
        let mut said = Vec::new();
        self.routing.handle(now, input, &mut said);
        for output in said {
            let routing::Output::Directory(output) = output else {
                out.push(Output::Route(output));
                continue;
            };
            match output {
                directory::Output::Send { to, message } => self.send(to, PeerMessage::Directory(message), out),
                directory::Output::AskHolder(request) => {
                    let replica = self.replicas.replica(Slot::of(request.grain));
                    let ballot = replica.and_then(|replica| replica.holder(now, request.grain));
                    let input = directory::Input::Holder { request, ballot };
                    self.route(now, routing::Input::Directory(input), out);
                }
                directory::Output::Outdated { grain, by } => out.push(Output::Outdated { grain, by }),
                directory::Output::Behind { whom, .. } => self.behind(now, Some(whom), out),
                // Routing handles these itself.
                directory::Output::Located { .. }
                | directory::Output::Unlocated { .. }
                | directory::Output::Moved { .. } => {}
            }
        }
    }
}

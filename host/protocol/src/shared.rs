//! One host's part in a cluster whose durable state is in a shared store, such as PostgreSQL.
//!
//! The store replaces the replicas and the configuration chain. Membership, the directory and routing work as in any
//! cluster, so this machine has the inputs and outputs of [`Cluster`](crate::cluster::Cluster).
//!
//! The store must keep these rules. Safety rests on them alone; leases and membership only avoid wasted turns.
//!
//! 1. Acquiring a grain gives it a ballot that it has never had, and returns the head that this ballot continues.
//! 2. An append takes effect only if the grain still has its ballot and its predecessor's hash. The check and the write
//!    lock the grain together, so an acquisition either sees the append or rejects it.
//! 3. A request whose outcome is unknown is repeated unchanged. An append that finds its own hash counts as accepted,
//!    once a write of its own is durable.
//! 4. The owner is read on the primary. A read is confirmed only by a lookup that was sent after it arrived.
//!
//! **Not here:** the list of members, which the store keeps from heartbeats, and tables.

mod ownership;
mod request;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use granary_core::id::{Ballot, GrainId, HostId};
use granary_core::message::Token;
use granary_core::time::Time;

pub use self::ownership::FULL_BATCH;
use self::ownership::{Effects, Note, Ownership};
pub use self::request::{Acquire, Acquired, Append, Owner, Request, Response};
use crate::assignment;
use crate::cluster::{Input, Output, PeerMessage};
use crate::configuration::config::{ClusterId, Config, ConfigHash, ConfigNumber, Member, SlotReplicas, Source};
use crate::directory::{self, DirectoryMessage, LocateRequest};
use crate::membership::{MemberChange, MemberStatus, Seen};
use crate::placement::Reporter;
use crate::replication::messages::CommitHash;
use crate::routing::{self, ForwardState, Routing};

/// The configuration for the store's members, of which there is at least one. A slot's "replicas" store nothing: they
/// keep its part of the directory, and its grains are placed on them.
pub fn configuration(cluster: ClusterId, n: ConfigNumber, members: Vec<Member>) -> Config {
    // No data ever moves, so every slot counts as settled since the first configuration.
    let since = ConfigNumber::FIRST;
    let slot = |replicas| SlotReplicas {
        replicas,
        since,
        sources: vec![Source { n: since, replicas }],
    };
    Config {
        n,
        cluster,
        prev_hash: ConfigHash([0; 32]),
        voters: Vec::new(),
        r: Config::replicas_of(members.len()) as u8,
        slots: assignment::assign(&members, None).into_iter().map(slot).collect(),
        members,
    }
}

/// Ownership and routing of one host.
#[derive(Debug)]
pub struct SharedCluster {
    me: HostId,
    ownership: Ownership,
    routing: Routing,
    reporter: Reporter,
    config: Option<Arc<Config>>,
    /// What membership last said about each live host.
    seen: BTreeMap<HostId, Seen>,
    /// Live hosts that the store has dropped. They cannot reach it, so routing takes them for dead.
    expelled: BTreeSet<HostId>,
}

impl SharedCluster {
    /// A host that owns nothing and knows no configuration.
    pub fn new(me: HostId, seed: u64) -> SharedCluster {
        SharedCluster {
            me,
            ownership: Ownership::default(),
            routing: Routing::new(me, routing::Settings::default(), seed),
            reporter: Reporter::default(),
            config: None,
            seen: BTreeMap::new(),
            expelled: BTreeSet::new(),
        }
    }

    /// Takes one input and appends the actions to `out`. Requests to the store wait for [`Self::next_request`].
    pub fn handle(&mut self, now: Time, input: Input, out: &mut Vec<Output>) {
        match input {
            Input::Open { token, name, .. } => self.own(now, out, |own, to| own.open(token, name, to)),
            Input::Propose { grain, proposal, .. } => self.ownership.propose(grain, proposal),
            Input::Read { token, grain, by, sees } => self.ownership.read(token, grain, Some((by, sees)), out),
            Input::Close { grain, .. } => self.own(now, out, |own, to| own.close(grain, to)),
            Input::Route(input) => self.route(now, input, None, out),
            Input::Wake => self.direct(now, directory::Input::Wake, out),
            Input::Seen(change) => {
                self.reporter.announce();
                self.see(now, change, out);
            }
            Input::Checked { from, message } => {
                if let Some(message) = message.into_message() {
                    self.handle(now, Input::Received { from, message }, out);
                }
            }
            Input::Load(load_report) => {
                let from = self.me;
                if let Some(config) = &self.config {
                    let peers = self.reporter.recipients(from, config, load_report);
                    out.extend(peers.into_iter().map(|to| Output::Send {
                        to,
                        message: PeerMessage::Load(load_report),
                    }));
                }
                self.direct(now, directory::Input::Load { from, load_report }, out);
            }
            Input::Received { from, message } => match message {
                PeerMessage::Directory(message) => self.direct(now, directory::Input::Received { from, message }, out),
                PeerMessage::Load(load_report) => self.direct(now, directory::Input::Load { from, load_report }, out),
                _ => {}
            },
            // The rest concerns replicas and their files.
            _ => {}
        }
    }

    /// Answers with [`Output::Confirmed`] once the store has all of the activation's commits, up to the hash `last`.
    pub fn flush(&mut self, token: Token, grain: GrainId, last: CommitHash, out: &mut Vec<Output>) {
        if last == granary_core::commit::NOTHING {
            let is_confirmed = true;
            return out.push(Output::Confirmed { token, is_confirmed });
        }
        self.ownership.read(token, grain, None, out);
    }

    /// Puts a configuration in force, unless a later one is.
    pub fn configure(&mut self, now: Time, config: Arc<Config>, out: &mut Vec<Output>) {
        if self.config.as_ref().is_some_and(|known| known.n >= config.n) {
            return;
        }
        let before = self.config.replace(config.clone());
        self.direct(now, directory::Input::Configured(config.clone()), out);
        for seen in self.seen.values().copied().collect::<Vec<_>>() {
            let was_member = before.as_ref().is_some_and(|before| before.member(seen.host).is_some());
            let status = MemberStatus::Down;
            let (was, is) = match config.member(seen.host) {
                Some(_) if self.expelled.remove(&seen.host) => (None, seen),
                None if was_member && self.expelled.insert(seen.host) => (Some(seen), Seen { status, ..seen }),
                _ => continue,
            };
            self.direct(now, directory::Input::Seen(MemberChange { was, now: is }), out);
        }
        out.push(Output::Configured(config));
    }

    /// Checks every activation against the store, because another host may have taken some of them over.
    pub fn doubt(&mut self) {
        self.ownership.doubt();
    }

    /// The next request to send. The driver repeats it until it can call [`Self::answered`].
    pub fn next_request(&mut self, now: Time) -> Option<Arc<Request>> {
        self.ownership.next_request(now)
    }

    /// Takes the store's response to a request.
    pub fn answered(&mut self, now: Time, request: &Arc<Request>, response: Response, out: &mut Vec<Output>) {
        let mut notes = Vec::new();
        let directory = self.routing.directory();
        let to = &mut Effects { out, notes: &mut notes };
        (self.ownership).answered(request, response, &|host| directory.has_gone(host), to);
        self.take_notes(now, notes, out);
    }

    /// When [`Input::Wake`] or [`Self::next_request`] is due.
    pub fn deadline(&self) -> Option<Time> {
        let deadlines = [self.routing.deadline(), self.ownership.deadline()];
        deadlines.into_iter().flatten().min()
    }

    /// Until when fewer than [`FULL_BATCH`] proposals would only wait, unless the store responds before.
    pub fn gathers_until(&self, now: Time) -> Option<Time> {
        self.ownership.gathers_until().filter(|until| now < *until)
    }

    /// Whether an append has taken so long that no more turns should start.
    pub fn is_stalled(&self, now: Time) -> bool {
        self.ownership.is_stalled(now)
    }

    /// Bytes of commits that the store has not accepted yet.
    pub fn pending_bytes(&self) -> u64 {
        self.ownership.pending_bytes()
    }

    /// Counts the activations, including those that are being released.
    pub fn activations(&self) -> usize {
        self.ownership.len()
    }

    /// See [`Routing::forward_cached`].
    pub fn forward_cached(&mut self, now: Time, grain: GrainId) -> Option<(HostId, ForwardState)> {
        self.routing.forward_cached(now, grain)
    }

    /// The routing, to be inspected.
    pub fn routing(&self) -> &Routing {
        &self.routing
    }

    fn see(&mut self, now: Time, change: MemberChange, out: &mut Vec<Output>) {
        let host = change.now.host;
        if change.now.status.is_active() {
            self.seen.insert(host, change.now);
        } else {
            self.seen.remove(&host);
            self.expelled.remove(&host);
        }
        if !self.expelled.contains(&host) {
            self.direct(now, directory::Input::Seen(change), out);
        }
    }

    fn own(&mut self, now: Time, out: &mut Vec<Output>, act: impl FnOnce(&mut Ownership, &mut Effects<'_>)) {
        let mut notes = Vec::new();
        act(&mut self.ownership, &mut Effects { out, notes: &mut notes });
        self.take_notes(now, notes, out);
    }

    fn take_notes(&mut self, now: Time, notes: Vec<Note>, out: &mut Vec<Output>) {
        for note in notes {
            match note {
                Note::Activated(grain, ballot) => self.direct(now, directory::Input::Activated { grain, ballot }, out),
                Note::Deactivated(grain, ballot) => {
                    self.direct(now, directory::Input::Deactivated { grain, ballot }, out);
                }
                Note::Holder(request, holder) => self.ask_again(now, &request, holder, out),
            }
        }
    }

    /// The directory may have placed the grain for another host during the lookup, so it gets the whole request again.
    fn ask_again(&mut self, now: Time, request: &LocateRequest, holder: Option<Ballot>, out: &mut Vec<Output>) {
        let message = DirectoryMessage::Locate {
            n: ConfigNumber(0),
            grain: request.grain,
            not_here: request.not_here,
            policy: request.policy,
            insist: true,
        };
        let from = request.asker;
        let input = routing::Input::Directory(directory::Input::Received { from, message });
        self.route(now, input, Some((request.grain, holder)), out);
    }

    fn direct(&mut self, now: Time, input: directory::Input, out: &mut Vec<Output>) {
        self.route(now, routing::Input::Directory(input), None, out);
    }

    /// `known` is a grain whose holder has just been looked up.
    fn route(
        &mut self,
        now: Time,
        input: routing::Input,
        known: Option<(GrainId, Option<Ballot>)>,
        out: &mut Vec<Output>,
    ) {
        let mut said = Vec::new();
        self.routing.handle(now, input, &mut said);
        for output in said {
            match output {
                routing::Output::Directory(directory::Output::Send { to, message }) => {
                    let message = PeerMessage::Directory(message);
                    out.push(Output::Send { to, message });
                }
                routing::Output::Directory(directory::Output::AskHolder(request)) => {
                    let is_alone = self.config.as_ref().is_some_and(|config| config.members.len() == 1);
                    let ballot = match known {
                        Some((grain, holder)) if grain == request.grain => holder,
                        _ if is_alone || !self.ownership.look_up(&request) => None,
                        _ => continue,
                    };
                    self.direct(now, directory::Input::Holder { request, ballot }, out);
                }
                routing::Output::Directory(directory::Output::Outdated { grain, .. }) => self.ownership.verify(grain),
                routing::Output::Directory(_) => {}
                decision => out.push(Output::Route(decision)),
            }
        }
    }
}

//! How a slot changes hands, without losing acknowledged commits.
//!
//! A configuration gives a slot new replicas. Each of them *seals* the old ones: a sealed replica responds to no
//! activation any more, for good. A sealed replica lists the highest promise and the last accepted commit of each
//! grain. With `R - q + 1` old replicas sealed, no quorum of the old configuration is left. One replica of every quorum
//! that there ever was has then been heard. So the highest commit heard of a grain contains everything that was
//! acknowledged, and the highest promise fences everybody that was fenced. The new replica pulls the states that it
//! lacks, makes all of it durable, and serves.
//!
//! A configuration may be given up before a quorum is known to serve it. The next one names it among its sources, next
//! to the last that was known to be served. Sealing `R - q + 1` of its replicas keeps it from ever being served, or
//! hears of its commits.
//!
//! A copied commit keeps the ballot under which it was accepted. A commit that no quorum had accepted may so become the
//! choice of one, as if the activation's Accept had arrived there, too. If that Accept would have been refused, the
//! copy is only [provisional](super::provisional).
//!
//! Source: Lamport, Malkhi, Zhou, *Vertical Paxos and primary-backup replication* (2009): the old configuration is read
//! and closed before the new one serves.
//!
//! **Not here:** which configuration is next (`configuration`), when requests are sent (`transfers.rs`),
//! reading states (the driver).

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use granary_core::id::{Ballot, GrainId, HostId};
use granary_core::time::Time;

use super::provisional::Listing;
use super::{Output, Replica};
use crate::configuration::config::ConfigNumber;
use crate::replication::body::Body;
use crate::replication::messages::{Accepted, GrainHead, Handover, Message};
use crate::replication::mutation::Mutation;
use crate::replication::record::ReplicaRecord;
use crate::replication::register::{Holder, Register};
use crate::replication::replica_set::{Assignment, ReplicaSet};
use crate::replication::requests::{Priority, Requests};

/// A takeover on its way.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Install {
    pub(super) requests: Requests,
    /// The other hosts of each source, and how many of them have to be heard.
    sources: Vec<(Vec<HostId>, usize)>,
    /// Whether the other replicas serve this configuration already.
    is_late: bool,
    /// Grains of which a source knows more than this replica.
    found: BTreeMap<GrainId, Found>,
    floor: Option<Ballot>,
    /// The other sources' listings, until enough are heard.
    listings: BTreeMap<HostId, Listing>,
    /// Whether this replica's own registers are among those of the sources.
    has_registers: bool,
    /// Provisional copies, each waiting for the ticket of its mark.
    deferred: VecDeque<(u64, GrainId, Found, Option<Body>)>,
    /// The ticket of the record that ends the takeover.
    served: Option<u64>,
}

/// The highest promise and commit heard of a grain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Found {
    promised: Option<Ballot>,
    accepted: Option<Accepted>,
    /// Replicas that have the commit.
    at: Vec<HostId>,
    holder: Option<Holder>,
    /// The highest promise of a source that has not voted for the commit, and of any source. A floor counts as one.
    dissent: Option<Ballot>,
    fence: Option<Ballot>,
}

impl Install {
    /// Whether everything that configuration `n` needs is here and written.
    pub(super) fn ends(&self, n: ConfigNumber) -> bool {
        self.completed() == Some(n)
    }

    /// The configuration, once the record that ends this takeover has been given out.
    pub(super) fn completed(&self) -> Option<ConfigNumber> {
        self.served.map(|_| self.requests.n)
    }

    /// **Invariant 4**, the other half: enough replicas of every source are sealed and heard.
    fn has_heard_enough(&self) -> bool {
        let heard = |host: &&HostId| self.requests.has_listed(**host);
        self.sources
            .iter()
            .all(|(hosts, needed)| hosts.iter().filter(heard).count() >= *needed)
    }

    fn hear(&mut self, from: HostId, head: &GrainHead, now: Time) {
        let found = self.found.entry(head.grain).or_default();
        found.promised = found.promised.max(head.promised);
        if head.accepted > found.accepted {
            found.accepted = head.accepted;
            found.at.clear();
        }
        if head.accepted.is_some() && head.accepted == found.accepted {
            found.at.push(from);
        }
        if let Some((ballot, left_ms)) = head.holder
            && found.holder.is_none_or(|holder| holder.ballot < ballot)
        {
            let until = now.plus_nanos(u64::from(left_ms) * 1_000_000);
            found.holder = Some(Holder {
                ballot,
                host: ballot.host,
                until,
            });
        }
    }
}

impl Replica {
    /// Absent or Sealed -> Installing.
    pub(super) fn begin_install(&mut self, assignment: Assignment, out: &mut Vec<Output>) {
        let Assignment { set, sources } = assignment;
        let oldest = sources.iter().map(|source| source.n).min().unwrap_or(set.n);
        // A late replica hears those that serve `n` already, and has no part in their commits.
        let late = |source: &ReplicaSet| source.n >= set.n;
        let is_source = sources.iter().any(|source| source.holds(self.me) && !late(source));
        let is_stale = self.ready.is_none_or(|ready| ready < oldest);
        if (!is_source || is_stale) && !self.grains.is_empty() {
            // These grains are from before the sources, or from a takeover that was given up: deleted ones would come
            // back.
            self.empty();
            self.persist(ReplicaRecord::Discard, out);
        }
        // The seal comes before Ready in the log, so that counting this replica among the sealed ones needs no waiting.
        self.seal_for(set.n, out);
        let from_one = self.rules.breaks(Mutation::InstallFromOne);
        let needed = |source: &ReplicaSet| if from_one || late(source) { 1 } else { source.sealing() };
        // A replica that is a source counts as heard: its own registers stay, and only higher ones replace them.
        let others = |source: &ReplicaSet| {
            let hosts: Vec<HostId> = source.hosts.iter().copied().filter(|host| *host != self.me).collect();
            (hosts, needed(source) - usize::from(is_source && source.holds(self.me)))
        };
        let is_late = sources.iter().any(late);
        let sources: Vec<(Vec<HostId>, usize)> = sources.iter().map(others).collect();
        let peers = sources.iter().flat_map(|(hosts, _)| hosts).copied();
        let priority = if is_source {
            Priority::Staying
        } else {
            Priority::Joining
        };
        self.install = Some(Install {
            requests: Requests::new(set.n, oldest, priority, peers),
            sources,
            is_late,
            found: BTreeMap::new(),
            floor: None,
            listings: BTreeMap::new(),
            has_registers: is_source && !is_stale,
            deferred: VecDeque::new(),
            served: None,
        });
        self.advance_install(out);
    }

    /// Notes that a call is waiting for this replica.
    pub(super) fn hurry(&mut self) {
        if let Some(install) = &mut self.install {
            install.requests.promote();
        }
    }

    pub(super) fn hand_over(&mut self, now: Time, from: HostId, message: Handover, out: &mut Vec<Output>) {
        match message {
            Handover::Seal { n, oldest, after, .. } => self.list(now, from, (n, oldest), after, out),
            Handover::Sealed {
                n,
                after,
                floor,
                heads,
                more,
                ..
            } => {
                let found = self.install.as_ref().map_or(0, |install| install.found.len());
                // A listing of too many grains can't be believed.
                let has_room = found + heads.len() <= self.limits.grains;
                let requests = self.requests().filter(|requests| requests.n == n && has_room);
                if !requests.is_some_and(|requests| requests.take_page(from, after, &heads, more)) {
                    return;
                }
                match self.repairs(n) {
                    true => self.repair_listed(now, from, &heads, out),
                    false => self.listed(now, from, floor, &heads, out),
                }
            }
            Handover::Pull { n, grain, .. } => {
                if self.sealed >= n || self.ready == Some(n) {
                    self.load_to_pull(from, n, grain, out);
                }
            }
            Handover::Pulled {
                n,
                grain,
                accepted,
                body,
                ..
            } => match self.repairs(n) {
                true => self.repair_pulled(grain, accepted, body, out),
                false => self.pulled(n, grain, accepted, body, out),
            },
        }
    }

    /// Takes the next page of a source's listing.
    fn listed(&mut self, now: Time, from: HostId, floor: Option<Ballot>, heads: &[GrainHead], out: &mut Vec<Output>) {
        let Some(install) = &mut self.install else { return };
        install.floor = install.floor.max(floor);
        let listing = install.listings.entry(from).or_default();
        listing.floor = listing.floor.max(floor);
        listing.heads.extend_from_slice(heads);
        for head in heads {
            let is_known = |own: Register| {
                let knows_holder = own.holder.is_some() || head.holder.is_none();
                own.promised >= head.promised && own.accepted >= head.accepted && knows_holder
            };
            if !self.grains.get(head.grain).is_some_and(is_known) {
                install.hear(from, head, now);
            }
        }
        self.advance_install(out);
    }

    /// Takes a pulled state.
    fn pulled(&mut self, n: ConfigNumber, grain: GrainId, accepted: Accepted, body: Body, out: &mut Vec<Output>) {
        let Some(install) = self.install.as_mut().filter(|install| install.requests.n == n) else {
            return;
        };
        let Some(found) = install.found.get_mut(&grain) else {
            return;
        };
        // A later state than the one found may be taken as well; an older one may not.
        if Some(accepted) < found.accepted || !install.requests.take_state(grain) {
            return;
        }
        if found.accepted.replace(accepted) != Some(accepted) {
            found.dissent = found.fence;
        }
        let found = found.clone();
        self.take_over(grain, &found, Some(body), out);
        self.advance_install(out);
    }

    /// Serving -> Sealed, and lists the grains here. A replica that is ready for `n` itself isn't sealed by that, it
    /// only lists.
    fn list(
        &mut self,
        now: Time,
        to: HostId,
        (n, oldest): (ConfigNumber, ConfigNumber),
        after: Option<GrainId>,
        out: &mut Vec<Output>,
    ) {
        if n < self.sealed || self.discarded.is_some_and(|discarded| n <= discarded) {
            return;
        }
        if self.ready != Some(n) {
            self.seal_for(n, out);
            if self.install.as_ref().is_some_and(|install| install.requests.n < n) {
                self.install = None;
            }
            if self.assigned.as_ref().is_none_or(|known| known.set.n < n) {
                out.push(Output::Behind(n));
            }
        }
        let first = after.map_or(Bound::Unbounded, Bound::Excluded);
        // Grains from before the sources are left over: deleted ones would come back.
        let is_stale = self.ready.is_none_or(|ready| ready < oldest);
        let mut rest = self.read_from(first).filter(|_| !is_stale);
        let heads: Vec<_> = rest
            .by_ref()
            .take(self.limits.page)
            .flat_map(|(grain, register)| self.with_mark(head(grain, &register, now)))
            .collect();
        // The sources have taken a stale floor over. In an empty listing it would make every grain below it provisional.
        let (slot, floor, more) = (self.slot, self.floor.filter(|_| !is_stale), rest.next().is_some());
        drop(rest);
        let message = Message::Handover(Handover::Sealed {
            slot,
            n,
            after,
            floor,
            heads,
            more,
        });
        // The listed grains and the seal have to survive a restart.
        self.send_after(self.ticket, to, message, out);
    }

    /// Goes from hearing to pulling to serving, as far as it is.
    fn advance_install(&mut self, out: &mut Vec<Output>) {
        let Some(install) = self.install.as_mut().filter(|install| install.served.is_none()) else {
            return;
        };
        if install.requests.is_listing() {
            if !install.has_heard_enough() {
                return;
            }
            self.weigh_listings();
            let Some(install) = &mut self.install else { return };
            let mut missing = BTreeMap::new();
            let mut known = Vec::new();
            for (grain, found) in &install.found {
                let own = self.grains.get(*grain).and_then(|register| register.accepted);
                let is_here =
                    |last: Accepted| last.deleted || own.is_some_and(|own| own >= last || own.same_state(&last));
                if found.accepted.is_none_or(is_here) {
                    known.push((*grain, found.clone()));
                } else if install.is_late {
                    // One peer was listed, and it may fail. The other has all committed states, too.
                    missing.insert(*grain, install.requests.peers().collect());
                } else {
                    missing.insert(*grain, found.at.clone());
                }
            }
            install.requests.pull(missing);
            for (grain, found) in known {
                self.take_over(grain, &found, None, out);
            }
        }
        let is_done = |install: &&mut Install| install.requests.is_done() && install.deferred.is_empty();
        let Some(install) = self.install.as_mut().filter(is_done) else {
            return;
        };
        let (n, floor) = (install.requests.n, install.floor);
        self.floor = self.floor.max(floor);
        let ticket = self.persist(ReplicaRecord::Ready { n, floor: self.floor }, out);
        if let Some(install) = &mut self.install {
            install.served = Some(ticket);
        }
    }

    /// Notes for each grain which promises stand against its highest commit.
    fn weigh_listings(&mut self) {
        let Some(mut install) = self.install.take() else { return };
        let mut listings = std::mem::take(&mut install.listings);
        listings.retain(|host, _| install.requests.has_listed(*host));
        let registers = || self.grains.iter_from(Bound::Unbounded);
        if install.has_registers {
            let heads = registers().flat_map(|(grain, register)| self.with_mark(head(grain, &register, Time(0))));
            let (heads, floor) = (heads.collect(), self.floor);
            listings.insert(self.me, Listing { heads, floor });
        }
        let dissent = |grain, commit| listings.values().filter_map(|it| it.dissent(grain, commit)).max();
        // A vote of the old configuration is no better than a copy: the new one may have a smaller quorum.
        for (grain, Register { accepted, .. }) in registers() {
            if accepted.is_some_and(|own| dissent(grain, accepted) > Some(own.ballot)) {
                install.found.entry(grain).or_default();
            }
        }
        for (grain, found) in &mut install.found {
            found.dissent = dissent(*grain, found.accepted.max(self.register(*grain).1));
            found.fence = dissent(*grain, None);
        }
        self.install = Some(install);
    }

    /// Takes over the promise and commit found of a grain.
    fn take_over(&mut self, grain: GrainId, found: &Found, body: Option<Body>, out: &mut Vec<Output>) {
        let commit = found.accepted.max(self.register(grain).1);
        let may_mark = !self.rules.breaks(Mutation::NoMarks);
        let outranks = |dissent: &Ballot| may_mark && commit.is_some_and(|commit| *dissent > commit.ballot);
        let Some(dissent) = found.dissent.filter(outranks) else {
            return self.install_register(grain, found, body, out);
        };
        // Marks are in the journal and states in the log, so a crash could otherwise keep the copy without its mark.
        let ticket = self.mark(grain, dissent, out);
        if let Some(install) = &mut self.install {
            install.deferred.push_back((ticket, grain, found.clone(), body));
        }
    }

    fn install_register(&mut self, grain: GrainId, found: &Found, body: Option<Body>, out: &mut Vec<Output>) {
        let (promised, accepted) = (found.promised, found.accepted);
        let mut register = self.read(grain).unwrap_or_default();
        let before = (register.promised, register.accepted);
        register.merge(promised, accepted);
        register.holder = register.holder.or(found.holder);
        if before != (register.promised, register.accepted) {
            let (promised, accepted) = (register.promised, register.accepted);
            register.ticket = self.persist(
                ReplicaRecord::Install {
                    grain,
                    promised,
                    accepted,
                    body,
                },
                out,
            );
        }
        self.write(grain, register);
    }

    /// Installing -> ready to serve, when all of it is durable.
    pub(super) fn finish_install(&mut self, persisted: u64, out: &mut Vec<Output>) {
        while let Some(install) = &mut self.install
            && let Some((_, grain, found, body)) = install.deferred.pop_front_if(|(ticket, ..)| *ticket <= persisted)
        {
            self.install_register(grain, &found, body, out);
            self.advance_install(out);
        }
        let done = |install: &Install| install.served.is_some_and(|ticket| ticket <= persisted);
        if let Some(install) = self.install.take_if(|install| done(install)) {
            let n = install.requests.n;
            self.ready = Some(n);
            self.discarded = None;
            if self.sealed <= n {
                out.push(Output::Serving(n));
            }
        }
    }
}

fn head(grain: GrainId, register: &Register, now: Time) -> GrainHead {
    GrainHead {
        grain,
        promised: register.promised,
        accepted: register.accepted,
        holder: register
            .holder
            .filter(|holder| holder.until > now)
            .map(|holder| (holder.ballot, (holder.until.nanos_since(now) / 1_000_000) as u32)),
    }
}

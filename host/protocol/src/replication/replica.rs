//! The replica of a slot: one of the hosts that decide which activation commits, and that keep what was committed.
//!
//! ```text
//! Absent -> Installing(n) -> Serving(n) -> Sealed(n')
//!               ^-----------------------------'
//! ```
//!
//! A replica serves the asks of one configuration `n`, the one that gave the slot its replicas. A later configuration
//! that gives the slot other replicas seals it. The new replicas ask it, and it serves no request at `n` any more
//! (**invariant 4**).
//!
//! Promises and accepted commits are on disk: no promise leaves before its record is durable. So **invariant 1** holds
//! across a restart. The log is prefix-durable, so a ticket's response waits for that ticket only.
//!
//! A host whose disk is lost isn't this replica any more: it has another [`HostId`] (**invariant 7**, kept where the
//! identity is read).
//!
//! # What the driver owes
//!
//! - Records are written in the order given; [`Input::Persisted`] says up to which ticket all are durable.
//! - [`Output::Load`] is answered by the state after *all* records given out before, or later ones.
//! - After a restart: [`Replica::replay`] of what is durable, in order, then the assignment.
//!
//! **Not here:** the rules for one grain (`register.rs`), how requests are served (`replica/asks.rs`), how a slot
//! changes hands (`handover.rs`, `provisional.rs`), how it catches up (`repair.rs`).

mod asks;
mod groups;
mod handover;
mod provisional;
mod repair;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use granary_core::id::{Ballot, GrainId, HostId};
use granary_core::time::Time;

use self::groups::Group;
use self::handover::Install;
use self::provisional::Marks;
use self::repair::Repair;
pub use self::repair::RepairEvent;
use super::epochs::Displaced;
use super::messages::{Accepted, GrainState, Message, NackReason};
use super::mutation::{Mutation, Rules};
use super::record::ReplicaRecord;
use super::register::Register;
use super::registers::Registers;
use super::replica_set::Assignment;
use super::requests::Requests;
use crate::configuration::config::ConfigNumber;
use crate::slot::Slot;

/// How much a replica takes in, and how long it waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Limits {
    /// Grains of a slot. Stops a peer from filling the memory with names.
    pub grains: usize,
    /// Responses that wait for the disk. Stops peers that are faster than the disk.
    pub waiting: usize,
    /// States that are being read for somebody.
    pub loads: usize,
    /// Grains in a page of a listing, and in one request about ballots.
    pub page: usize,
    /// Nanoseconds without a sign of life after which a holder may be pre-empted.
    pub lease_nanos: u64,
    /// Nanoseconds after the end of a holder's lease until its promise is forgotten, if it has written nothing. By
    /// then, a holder that can't be reached from here alone has lost its place, or is heard again.
    pub unused_nanos: u64,
    /// Nanoseconds that others wait for the host to which a grain is handed.
    pub handoff_nanos: u64,
    /// The initial timeout for the requests of a handover or repair, in nanoseconds.
    pub retry_nanos: u64,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            grains: 1 << 20,
            waiting: 16 << 10,
            loads: 1024,
            page: 512,
            lease_nanos: 3_000_000_000,
            unused_nanos: 60_000_000_000,
            handoff_nanos: 300_000_000,
            retry_nanos: 250_000_000,
        }
    }
}

/// An event that a replica reacts to.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// The slot's replicas and sources in the newest configuration that this host knows. Told again after a restart.
    Assigned(Assignment),
    /// A message for this slot's replica: an ask, or part of a handover.
    Received {
        /// The sender.
        from: HostId,
        /// The message.
        message: Message,
    },
    /// All records up to this ticket are durable.
    Persisted(u64),
    /// Answers [`Output::Load`].
    Loaded {
        /// The loaded grain.
        grain: GrainId,
        /// The grain's state; `None` when it can't be read.
        state: Option<GrainState>,
    },
    /// A quorum serves the slot from this configuration on: a replica outside it may drop its grains.
    Discard(ConfigNumber),
    /// Drop promises of grains that nobody has written to or holds.
    Collect,
    /// Compare the slot with its other replicas and copy what is missing here, unless that is in progress.
    Repair {
        /// Whether to wait for commits in flight before the slot counts as lagging.
        has_grace: bool,
    },
    /// [`Replica::deadline`] has passed.
    Wake,
}

/// An action that a replica asks of its driver.
#[derive(Clone, Debug, PartialEq)]
pub enum Output {
    /// Send a message; also to this host itself.
    Send {
        /// The receiver.
        to: HostId,
        /// The message.
        message: Message,
    },
    /// Write a record; answer with [`Input::Persisted`].
    Persist {
        /// The record's ticket, which rises by one.
        ticket: u64,
        /// The record to write.
        record: ReplicaRecord,
    },
    /// Read a grain's state; answer with [`Input::Loaded`].
    Load {
        /// The grain to read.
        grain: GrainId,
    },
    /// The slot is served here, durably, in this configuration: tell the configuration chain. Told again after a
    /// restart.
    Serving(ConfigNumber),
    /// A peer knows this configuration, and this host doesn't yet: ask for it.
    Behind(ConfigNumber),
    /// Progress after [`Input::Repair`].
    Repair(RepairEvent),
}

/// Why a state is read.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum LoadFor {
    Promise(HostId, Ballot),
    Fetch(HostId, Ballot, Option<super::messages::CommitHash>),
    Pull(HostId, ConfigNumber),
}

/// A state that is being read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Load {
    waiting: Vec<LoadFor>,
    /// The latest commits that were superseded during the read, which may return the state after any of them.
    superseded: VecDeque<Accepted>,
}

/// One host's replica of a slot: promises and accepts for the grains in it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Replica {
    pub(super) me: HostId,
    pub(super) slot: Slot,
    pub(super) rules: Rules,
    pub(super) limits: Limits,
    /// The last assignment told.
    pub(super) assigned: Option<Assignment>,
    /// Durable: the slot is completely taken over for this configuration.
    pub(super) ready: Option<ConfigNumber>,
    /// Durable: no request below this configuration is served.
    pub(super) sealed: ConfigNumber,
    /// Durable: the replica was sealed for this configuration and emptied since, so it has no listing.
    pub(super) discarded: Option<ConfigNumber>,
    /// Durable: the highest promise of a forgotten grain.
    pub(super) floor: Option<Ballot>,
    /// Only `write`, `remove` and `empty` change this, and keep `groups` and `digest` right.
    pub(super) grains: Registers,
    /// By host, the activations that it renews together.
    groups: BTreeMap<HostId, Group>,
    /// The sum of the grains' digests, for anti-entropy.
    pub(super) digest: u64,
    install: Option<Install>,
    /// Only while the replica serves.
    repair: Option<Box<Repair>>,
    marks: Marks,
    /// The last ticket given out.
    pub(super) ticket: u64,
    persisted: u64,
    /// Responses that wait for the disk, in the order of their tickets.
    waiting: VecDeque<(u64, HostId, Message)>,
    loads: BTreeMap<GrainId, Load>,
    /// By the input that is being handled.
    displaced: Displaced,
}

impl Replica {
    /// A replica that holds nothing: Absent.
    pub fn new(me: HostId, slot: Slot, limits: Limits, rules: Rules) -> Replica {
        Replica {
            me,
            slot,
            rules,
            limits,
            assigned: None,
            ready: None,
            sealed: ConfigNumber(0),
            discarded: None,
            floor: None,
            grains: Registers::default(),
            groups: BTreeMap::new(),
            digest: 0,
            install: None,
            repair: None,
            marks: Marks::default(),
            ticket: 0,
            persisted: 0,
            waiting: VecDeque::new(),
            loads: BTreeMap::new(),
            displaced: Displaced::Nobody,
        }
    }

    /// Takes in a durable record at a start, in order. Holders are presumed alive for a lease: a restart pre-empts
    /// nobody.
    pub fn replay(&mut self, now: Time, record: &ReplicaRecord) {
        let until = now.plus_nanos(self.limits.lease_nanos);
        match record {
            ReplicaRecord::Promise { grain, ballot } => {
                let mut register = self.read(*grain).unwrap_or_default();
                register.merge(Some(*ballot), None);
                register.hear(*ballot, until);
                self.write(*grain, register);
            }
            ReplicaRecord::Accept {
                grain,
                ballot,
                proposal,
            } => {
                let mut register = self.read(*grain).unwrap_or_default();
                register.restore(*ballot, proposal);
                register.hear(*ballot, until);
                self.write(*grain, register);
            }
            ReplicaRecord::Forget { grain, floor } => {
                self.floor = self.floor.max(Some(*floor));
                self.remove(*grain);
                self.set_mark(*grain, None);
            }
            ReplicaRecord::Install {
                grain,
                promised,
                accepted,
                ..
            } => {
                let mut register = Register::default();
                register.merge(*promised, *accepted);
                if let Some(promised) = promised {
                    register.hear(*promised, until);
                }
                self.write(*grain, register);
            }
            ReplicaRecord::Seal { n } => self.sealed = self.sealed.max(*n),
            ReplicaRecord::Ready { n, floor } => {
                self.ready = Some(*n);
                self.floor = self.floor.max(*floor);
                self.discarded = None;
            }
            ReplicaRecord::Discard => self.empty(),
            ReplicaRecord::Provisional { grain, below } => self.set_mark(*grain, *below),
        }
        self.displaced = Displaced::Nobody;
    }

    /// Takes back what [`Replica::replay`] has presumed of a grain's holder.
    pub fn presume_released(&mut self, grain: GrainId) {
        if let Some(register) = self.read(grain) {
            let holder = None;
            self.write(grain, Register { holder, ..register });
        }
        self.displaced = Displaced::Nobody;
    }

    /// Records that stand for all before: replayed, they rebuild this replica. The states that they name are in
    /// storage.
    pub fn snapshot(&self) -> impl Iterator<Item = ReplicaRecord> + Send + use<> {
        let mut records = Vec::new();
        if let Some(n) = self.discarded {
            records.extend([ReplicaRecord::Seal { n }, ReplicaRecord::Discard]);
        }
        records.push(ReplicaRecord::Seal { n: self.sealed });
        let floor = self.floor;
        // A takeover counts here only once its last record is durable, but the snapshot replaces that record too.
        let ready = self.install.as_ref().and_then(Install::completed).or(self.ready);
        records.extend(ready.map(|n| ReplicaRecord::Ready { n, floor }));
        let installs = self.grains.snapshot().map(|(grain, register)| ReplicaRecord::Install {
            grain,
            promised: register.promised,
            accepted: register.accepted,
            body: None,
        });
        let marks = self.marks.grains.clone().into_iter();
        let marks = marks.map(|(grain, below)| ReplicaRecord::Provisional {
            grain,
            below: Some(below),
        });
        records.into_iter().chain(installs).chain(marks)
    }

    /// Takes one input and appends what is to be done, in order. No message can make it panic. Returns whose ballots
    /// may have been outdated by it.
    pub fn handle(&mut self, now: Time, input: Input, out: &mut Vec<Output>) -> Displaced {
        let served = self.serves();
        match input {
            Input::Assigned(assignment) => self.assigned(assignment, out),
            Input::Received { from, message } => match message {
                Message::Ask { n, ask } => self.ask(now, from, n, ask, out),
                Message::Handover(handover) => self.hand_over(now, from, handover, out),
                Message::Answer { .. } => {}
            },
            Input::Persisted(ticket) => self.persisted(ticket, out),
            Input::Loaded { grain, state } => self.loaded(grain, state, out),
            Input::Discard(n) => {
                let empty = self.grains.is_empty() || self.discarded.is_some();
                if self.sealed >= n && self.ready.is_none_or(|ready| ready < n) && self.install.is_none() && !empty {
                    self.empty();
                    self.persist(ReplicaRecord::Discard, out);
                }
            }
            Input::Collect => self.collect(now, out),
            Input::Repair { has_grace } => self.begin_repair(has_grace),
            Input::Wake => {
                self.compare(now, out);
                self.resolve_marks(now, out);
            }
        }
        if !self.marks.grains.is_empty() || self.marks.retry_at.is_some() {
            self.schedule_marks(now);
        }
        if served.is_some() && served != self.serves() {
            self.displaced = Displaced::Everybody;
        }
        std::mem::take(&mut self.displaced)
    }

    /// When [`Input::Wake`] is due.
    pub fn deadline(&self) -> Option<Time> {
        let compare_at = self.repair.as_ref().and_then(|repair| repair.compare_at);
        compare_at.into_iter().chain(self.marks.retry_at).min()
    }

    /// The requests of the handover or repair in progress. [`Replicas`](super::replicas::Replicas) sends them.
    pub(super) fn requests(&mut self) -> Option<&mut Requests> {
        let install = self.install.as_mut().map(|install| &mut install.requests);
        install.or(self.repair.as_mut().map(|repair| &mut repair.requests))
    }

    /// Sends all requests at once, for tests of a single replica.
    #[cfg(test)]
    pub(super) fn send_requests(&mut self, out: &mut Vec<Output>) {
        let slot = self.slot;
        let Some(requests) = self.requests() else { return };
        requests.take_change();
        for to in requests.peers().collect::<Vec<_>>() {
            while let Some((_, request)) = requests.next(slot, to) {
                let message = Message::Handover(request);
                out.push(Output::Send { to, message });
            }
        }
    }

    /// The last configuration that gave the slot other replicas, as far as this host was told since it started.
    pub fn knows(&self) -> Option<ConfigNumber> {
        self.assigned.as_ref().map(|assigned| assigned.set.n)
    }

    /// The configuration that is served, if one is.
    pub fn serves(&self) -> Option<ConfigNumber> {
        self.ready.filter(|n| *n >= self.sealed)
    }

    /// Whether the slot was taken over once and not given up since, be it sealed or not.
    pub fn was_ready(&self) -> bool {
        self.ready.is_some()
    }

    /// The last accepted commits of all grains.
    pub fn accepted(&self) -> impl Iterator<Item = (GrainId, Accepted)> {
        self.grains
            .iter_from(Bound::Unbounded)
            .filter_map(|(grain, register)| Some((grain, register.accepted?)))
    }

    /// Whether the slot is being taken over.
    pub fn installs(&self) -> bool {
        self.install.is_some()
    }

    /// A grain's promise and last accepted commit. For status pages, listings and checkers.
    pub fn register(&self, grain: GrainId) -> (Option<Ballot>, Option<Accepted>) {
        let register = self.grains.get(grain);
        register.map_or((None, None), |register| (register.promised, register.accepted))
    }

    /// The activation that is presumed to hold a grain: it was heard of lately and hasn't released it. A hint.
    pub fn holder(&self, now: Time, grain: GrainId) -> Option<Ballot> {
        let holder = self.read(grain)?.holder?;
        (holder.until > now).then_some(holder.ballot)
    }

    /// Grains whose last commit deletes them: tombstones that wait until all replicas have them.
    pub fn tombstones(&self) -> impl Iterator<Item = GrainId> {
        let deleted = self.grains.stateless().filter(|(_, register)| register.is_deleted());
        deleted.map(|(grain, _)| grain)
    }

    /// Tombstones that no activation is about to end, while the slot is served.
    pub fn tombstones_left(&self, now: Time) -> impl Iterator<Item = GrainId> {
        let serves = self.serves().is_some();
        self.tombstones()
            .filter(move |grain| serves && self.holder(now, *grain).is_none())
    }

    /// How many grains have a register here.
    pub fn len(&self) -> usize {
        self.grains.len()
    }

    /// Whether no grain has a register.
    pub fn is_empty(&self) -> bool {
        self.grains.is_empty()
    }

    fn assigned(&mut self, assignment: Assignment, out: &mut Vec<Output>) {
        let n = assignment.set.n;
        if self
            .assigned
            .as_ref()
            .is_some_and(|known| known.set.n > n || *known == assignment)
        {
            return;
        }
        self.assigned = Some(assignment.clone());
        if self.sealed > n {
            return;
        }
        if self.rules.breaks(Mutation::UnsealedView) && assignment.set.holds(self.me) {
            self.ready = Some(n);
        }
        if self.ready == Some(n) {
            out.push(Output::Serving(n));
            return;
        }
        // The takeover is complete and only has to become durable.
        if self.install.as_ref().is_some_and(|install| install.ends(n)) {
            return;
        }
        self.install = None;
        if assignment.set.holds(self.me) {
            self.begin_install(assignment, out);
        } else if self.ready.is_some() || !self.grains.is_empty() {
            self.seal_for(n, out);
        }
    }

    /// **Invariant 4**: from here on no request below `n` is served. The seal comes first in the log, so that holds
    /// after a restart, too.
    pub(super) fn seal_for(&mut self, n: ConfigNumber, out: &mut Vec<Output>) {
        if n > self.sealed {
            self.sealed = n;
            self.repair = None;
            self.persist(ReplicaRecord::Seal { n }, out);
        }
    }

    /// Forgets all grains, but not for which configuration the replica is sealed.
    pub(super) fn empty(&mut self) {
        self.grains = Registers::default();
        self.groups.clear();
        self.marks = Marks::default();
        self.digest = 0;
        self.ready = None;
        self.discarded = Some(self.sealed);
    }

    /// Whether requests of configuration `n` are served here (**invariant 4**).
    fn admits(&self, n: ConfigNumber) -> Result<(), NackReason> {
        let known = self
            .assigned
            .as_ref()
            .map_or(self.sealed, |known| known.set.n.max(self.sealed));
        if self.serves() == Some(n) {
            Ok(())
        } else if n < known {
            Err(NackReason::Sealed(known))
        } else if n > known {
            Err(NackReason::Behind(known))
        } else if self.install.is_some() {
            Err(NackReason::Installing)
        } else {
            Err(NackReason::Absent)
        }
    }

    pub(super) fn persist(&mut self, record: ReplicaRecord, out: &mut Vec<Output>) -> u64 {
        self.ticket += 1;
        out.push(Output::Persist {
            ticket: self.ticket,
            record,
        });
        self.ticket
    }

    /// Sends `message` when all records up to `ticket` are durable.
    pub(super) fn send_after(&mut self, ticket: u64, to: HostId, message: Message, out: &mut Vec<Output>) {
        if ticket <= self.persisted {
            out.push(Output::Send { to, message });
        } else {
            let at = self.waiting.partition_point(|(earlier, ..)| *earlier <= ticket);
            self.waiting.insert(at, (ticket, to, message));
        }
    }

    fn persisted(&mut self, ticket: u64, out: &mut Vec<Output>) {
        self.persisted = self.persisted.max(ticket);
        while let Some((_, to, message)) = self.waiting.pop_front_if(|(ticket, ..)| *ticket <= self.persisted) {
            out.push(Output::Send { to, message });
        }
        if self.waiting.is_empty() {
            // The next slot reuses the allocation while it is still in the CPU cache.
            self.waiting = VecDeque::new();
        }
        self.finish_install(self.persisted, out);
    }
}

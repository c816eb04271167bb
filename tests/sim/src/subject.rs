//! The interface of a simulated host, and of the authority that says which hosts are in the cluster.
//!
//! A [`Subject`] has the shape of every machine of `granary-protocol`: the simulator feeds it and carries out its outputs.
//! [`Output::Fact`] and [`Subject::stored`] are for the checkers alone.
//!
//! **Not here:** any particular protocol.

use std::fmt::Debug;

use granary_core::id::{Ballot, GrainId, HostId};
use granary_core::time::Time;

use crate::dice::Dice;

/// Names one step of a client's operation. A repeat has the same name, so that its effect is recognised.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StepId {
    /// The client.
    pub client: u16,
    /// Rises with each step of a client.
    pub number: u32,
}

/// A client's wish for a grain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Add to the counter; returns the new value.
    Add(i64),
    /// Return the value.
    Read,
    /// Delete the grain. Afterwards it's like new, except that its commits go on being numbered.
    Delete,
}

/// A turn's change to its grain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Adds so much to the counter.
    Adds(i64),
    /// Deletes the grain, and the memory of its clients' steps with it.
    Deletes,
}

/// One request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Call {
    /// The step; a retry has the same.
    pub step: StepId,
    /// The number of the try: answers to earlier ones aren't waited for any more.
    pub attempt: u32,
    /// The grain.
    pub grain: GrainId,
    /// The action.
    pub action: Action,
}

/// Names a commit and with it all before it. Zeros name the state without commits.
pub type Head = [u8; 16];

/// How a request ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The call ran.
    Done {
        /// The state that the call made or saw.
        head: Head,
        /// The counter's value.
        value: i64,
    },
    /// The call didn't run.
    Failed {
        /// The reason.
        why: &'static str,
        /// A host that may know better.
        elsewhere: Option<HostId>,
    },
    /// The call may have run, or may yet.
    Unknown,
}

/// An event at a host.
#[derive(Clone, Debug)]
pub enum Input<M, O> {
    /// A message.
    Received {
        /// The sender.
        from: HostId,
        /// The content.
        message: M,
    },
    /// So many records of this host's log are durable, those from before its start included.
    Persisted(u64),
    /// A client's request.
    Call(Call),
    /// The agreed hosts of the cluster.
    Order(O),
    /// These hosts seem alive. Gossip: may be old, or wrong.
    View(Vec<HostId>),
    /// The grain is to move to another host.
    Move {
        /// The grain.
        grain: GrainId,
        /// The new host.
        to: HostId,
    },
    /// The deadline has passed.
    Wake,
}

/// A machine's order to the simulator.
#[derive(Clone, Debug)]
pub enum Output<M, R, P> {
    /// Send this; also to the host itself.
    Send {
        /// The receiver.
        to: HostId,
        /// The content.
        message: M,
    },
    /// Append this to the log.
    Persist(R),
    /// Answer a request.
    Reply(Call, Outcome),
    /// Report to the authority.
    Report(P),
    /// Ask for the newest order.
    Behind,
    /// For checkers only.
    Fact(Fact),
}

/// A machine's fact about itself, for the checkers.
#[derive(Clone, Copy, Debug)]
pub enum Fact {
    /// The guest ran a turn that changed its grain.
    Ran {
        /// The grain.
        grain: GrainId,
        /// The state before.
        before: Head,
        /// The state after.
        after: Head,
        /// The turn's step.
        step: StepId,
        /// The change.
        effect: Effect,
    },
    /// The host is the grain's activation.
    Active {
        /// The grain.
        grain: GrainId,
        /// The ballot.
        ballot: Ballot,
        /// The state at the activation's start.
        head: Head,
    },
    /// Something worth counting: a state that was reached, a refusal.
    Reached(&'static str),
}

/// The meaning of a log record to the checkers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stored {
    /// Nothing below this ballot is accepted.
    Promise(GrainId, Ballot),
    /// The same, taken over from another replica while this one is sealed.
    InheritedPromise(GrainId, Ballot),
    /// A commit is accepted.
    Accept {
        /// The grain.
        grain: GrainId,
        /// The ballot.
        ballot: Ballot,
        /// The commit's number.
        seq: u64,
        /// The state after it.
        head: Head,
    },
    /// Another replica's knowledge of a grain takes the place of this host's.
    Install {
        /// The grain.
        grain: GrainId,
        /// The promise.
        promised: Option<Ballot>,
        /// The state.
        head: Option<Head>,
    },
    /// The slot is served in this configuration.
    Ready {
        /// The slot.
        slot: u16,
        /// The configuration.
        n: u64,
        /// The highest ballot promised for forgotten grains, so far as this host has learned.
        floor: Option<Ballot>,
    },
    /// A deleted grain is forgotten; up to this ballot nothing is accepted for an unknown grain.
    Forget(GrainId, Ballot),
    /// All of the slot is dropped.
    Discard(u16),
    /// Nothing of the slot is answered below this configuration.
    Seal {
        /// The slot.
        slot: u16,
        /// The configuration.
        n: u64,
    },
}

/// The meaning of a message to the checkers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Said {
    /// A replica confirms ballots in this configuration, by its present knowledge.
    Confirms {
        /// The slot.
        slot: u16,
        /// The configuration.
        n: u64,
    },
    /// A replica promises.
    Promises(GrainId, Ballot),
    /// All replicas have this tombstone: the grain may be forgotten.
    Forgets(GrainId, Head),
}

/// A host's start.
#[derive(Debug)]
pub struct Start<'a, R, T> {
    /// The host.
    pub host: HostId,
    /// The start's number, from 1.
    pub incarnation: u32,
    /// The host's clock.
    pub now: Time,
    /// The seed of the host's chance.
    pub seed: u64,
    /// The records on disk.
    pub records: &'a [R],
    /// The same for all hosts of a run.
    pub setup: &'a T,
}

/// Outputs of a [`Subject`].
pub type Outputs<S> =
    Vec<Output<<S as Subject>::Message, <S as Subject>::Record, <<S as Subject>::Authority as Authority>::Report>>;

/// One host's machine.
pub trait Subject: Sized {
    /// Messages between hosts.
    type Message: Clone + Debug;
    /// Records on a host's disk.
    type Record: Clone + Debug;
    /// The same for all hosts of a run.
    type Setup: Clone;
    /// The cluster's authority.
    type Authority: Authority;

    /// Starts a host from its disk.
    fn start(start: Start<'_, Self::Record, Self::Setup>, out: &mut Outputs<Self>) -> Self;
    /// Takes one input.
    fn handle(&mut self, now: Time, input: Input<Self::Message, OrderOf<Self>>, out: &mut Outputs<Self>);
    /// When [`Input::Wake`] is due.
    fn deadline(&self) -> Option<Time>;
    /// The message's kind, for counts.
    fn kind(message: &Self::Message) -> &'static str;
    /// The record's meaning.
    fn stored(record: &Self::Record) -> Option<Stored>;
    /// The message's meaning.
    fn said(message: &Self::Message) -> Option<Said>;
}

/// The orders of a subject's authority.
pub type OrderOf<S> = <<S as Subject>::Authority as Authority>::Order;

/// The cluster's hosts, as the simulator knows them.
#[derive(Clone, Debug, Default)]
pub struct Hosts {
    /// Hosts that shall be in the cluster.
    pub wanted: Vec<HostId>,
    /// Hosts whose disks are gone.
    pub lost: Vec<HostId>,
}

/// Decides which hosts are in the cluster, in place of the hosts' own agreement.
pub trait Authority {
    /// An order to hosts.
    type Order: Clone + Debug;
    /// A host's report.
    type Report: Clone + Debug;

    /// Founds a cluster.
    fn found(hosts: &[HostId], grains: &[GrainId]) -> Self;
    /// The newest order.
    fn order(&self) -> Self::Order;
    /// Takes a host's report.
    fn heard(&mut self, from: HostId, report: Self::Report);
    /// Adapts the cluster to `hosts`; with `shuffle` it also changes for no reason. True when there is a new order.
    fn adapt(&mut self, hosts: &Hosts, shuffle: bool, dice: &mut Dice) -> bool;
    /// Whether the cluster, as it is, survives the loss of a disk.
    fn may_lose(&self, hosts: &Hosts) -> bool;
    /// Whether nothing depends on a host any more.
    fn may_leave(&self, host: HostId) -> bool;
    /// The hosts that hold the grain, for each configuration so far. Their majority decides.
    fn groups(&self, grain: GrainId) -> &[Vec<HostId>];
}

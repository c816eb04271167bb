//! Inputs and outputs of a host's cluster machine: its only contact with the world.

use std::collections::BTreeMap;
use std::sync::Arc;

use granary_core::id::{Ballot, GrainId, GrainName, GrainType, HostId, Lsn, Seq};
use granary_core::message::Token;
use serde::{Deserialize, Serialize};

use crate::configuration::config::{Config, ConfigNumber, Member};
use crate::configuration::event as chain;
use crate::configuration::event::Share;
use crate::directory::DirectoryMessage;
use crate::membership::MemberChange;
use crate::placement::LoadReport;
use crate::replication::body::Body;
use crate::replication::messages::{Accepted, GrainState, Message, Proposal};
use crate::replication::{anti_entropy, epochs, record};
use crate::routing;
use crate::slot::{Slot, SlotSet};

/// Any message from host to host. May be lost, doubled, late.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum PeerMessage {
    /// About the next configuration.
    Chain(chain::Message),
    /// Between activations and replicas.
    Replication(Message),
    /// About the host of a grain.
    Directory(DirectoryMessage),
    /// How loaded the sender is.
    Load(LoadReport),
    /// The sender's weight and zone as a member. Repeated until the configuration has them.
    Share(Share),
    /// About replicas that have missed commits.
    AntiEntropy(anti_entropy::Message),
    /// About the reads of a round.
    Epoch(epochs::Message),
}

/// A record to write, in the order of the outputs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ClusterRecord {
    /// A record of the configuration chain.
    Chain(chain::ChainRecord),
    /// A record of a slot's replica.
    Replica(Slot, record::ReplicaRecord),
}

/// A peer's message, or `None` if it is [unsound](super::soundness). A driver can check a large one on another thread.
#[derive(Clone, Debug, PartialEq)]
pub struct Checked {
    pub(super) message: Option<PeerMessage>,
    /// For a commit with a new row, its type and its [`table_version`](granary_core::system::Row::table_version).
    pub(super) new_row: Option<(GrainType, u64)>,
}

/// For each type, the version of the table of revisions below which new rows are refused.
pub type RowFences = BTreeMap<GrainType, u64>;

/// An event for the cluster machine. The driver draws each [`Token`], which names a later answer.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// All records are replayed. `founds`: the host is a new cluster's first.
    Start {
        /// This host as a member, when it founds a cluster.
        founds: Option<Member>,
    },
    /// A peer's message.
    Received {
        /// The peer, as its certificate says.
        from: HostId,
        /// The peer's message.
        message: PeerMessage,
    },
    /// Like [`Input::Received`], for a message that the driver has already checked.
    Checked {
        /// The peer, as its certificate says.
        from: HostId,
        /// The peer's message.
        message: Checked,
    },
    /// The log is durable up to this place.
    LogDurable(Lsn),
    /// The journal's records with these marks are durable.
    Journaled(Vec<u64>),
    /// A grain's state; answers [`Output::Load`].
    Loaded {
        /// The grain that was read.
        grain: GrainId,
        /// The state after all commits that the log was given before the request, or after later ones; `None` when it
        /// can't be read.
        state: Option<GrainState>,
    },
    /// A grain's stored state has turned out to be damaged, or can be read again.
    Damaged {
        /// The grain.
        grain: GrainId,
        /// Whether it is damaged now.
        is_damaged: bool,
    },
    /// Has the activation of this grain [sealed](crate::replication::proposer::Proposer::is_sealed).
    Seal(GrainId),
    /// This host leaves for good. Membership tells only the others, and this one may be the only voter.
    Leave,
    /// An operator removes a host that is down.
    Evict {
        /// The host.
        host: HostId,
        /// Whether its disk is given up even though slots need it.
        is_lost: bool,
    },
    /// Membership sees a member change.
    Seen(MemberChange),
    /// This host's load metrics. Give them in every [round](crate::fanout::ROUND_NANOS).
    Load(LoadReport),
    /// Replaces the [fences](crate::rows::check) of all types.
    RowFences(RowFences),
    /// A quorum has returned this version of the table of revisions.
    TableVersion {
        /// The last [`Output::Absent`] before the read began.
        after: ConfigNumber,
        /// The version.
        version: u64,
    },
    /// Open an activation of a grain; answered by [`Output::Opened`]. An earlier activation of the grain on this host
    /// is dropped.
    Open {
        /// Names the activation from now on.
        token: Token,
        /// The grain to activate.
        name: GrainName,
        /// Whether the driver expects to commit at once, and can take a [speculative](Opened::is_speculative) activation.
        may_speculate: bool,
    },
    /// Have a quorum confirm a speculative activation that has no commit to propose.
    Verify(GrainId),
    /// Have an activation's next commit accepted. A commit of an activation that is over is dropped.
    Propose {
        /// The activation's grain.
        grain: GrainId,
        /// The commit.
        proposal: Proposal,
        /// Its [`new_row_version`](super::new_row_version).
        new_row: Option<u64>,
    },
    /// Have a quorum confirm that this host's activation knows all commits of its grain; answered by
    /// [`Output::Confirmed`].
    Read {
        /// Names the read.
        token: Token,
        /// The grain that was read.
        grain: GrainId,
        /// The activation that has served the read.
        by: Ballot,
        /// The last commit that the reader has seen.
        sees: Seq,
    },
    /// End an activation, once its commits are accepted.
    Close {
        /// The activation's grain.
        grain: GrainId,
        /// The grain's next host, if known.
        to: Option<HostId>,
    },
    /// Change a table by agreement of its replicas; answered by [`Output::Edited`].
    Edit {
        /// Names the edit.
        token: Token,
        /// The table.
        table: GrainId,
    },
    /// A table's next version; answers [`Output::Edit`].
    Rewritten {
        /// The table.
        table: GrainId,
        /// The table's next bytes; `None` leaves the table as it is.
        next: Option<Vec<u8>>,
    },
    /// An input for routing.
    Route(routing::Input),
    /// [`Cluster::deadline`](super::Cluster::deadline) has passed.
    Wake,
}

/// An action for the driver.
#[derive(Clone, Debug, PartialEq)]
pub enum Output {
    /// Send a message; never to this host itself.
    Send {
        /// The receiver.
        to: HostId,
        /// The message.
        message: PeerMessage,
    },
    /// Read a grain's state from storage; answer with [`Input::Loaded`].
    Load {
        /// The grain to read.
        name: GrainName,
    },
    /// Offer storage this state of a damaged grain; answer with [`Input::Damaged`] if it was taken.
    Repair {
        /// The grain.
        name: GrainName,
        /// Another replica's state.
        state: Body,
    },
    /// Answers [`Input::Open`], once.
    Opened {
        /// As in [`Input::Open`].
        token: Token,
        /// The activation's first state, or why there is no activation.
        opened: Result<Opened, OpenError>,
    },
    /// Something has happened to an open activation.
    Event {
        /// As in [`Input::Open`].
        token: Token,
        /// The event.
        event: ActivationEvent,
    },
    /// Answers [`Input::Read`], once.
    Confirmed {
        /// As in [`Input::Read`].
        token: Token,
        /// Whether a quorum has confirmed the read. Otherwise nothing may be said of the grain's state.
        is_confirmed: bool,
    },
    /// Make the next version of a table; answer with [`Input::Rewritten`] at once. Asked at most once for an
    /// [`Input::Edit`].
    Edit {
        /// As in [`Input::Edit`].
        token: Token,
        /// The table.
        table: GrainId,
        /// The table's bytes now, as agreed.
        bytes: Option<Vec<u8>>,
    },
    /// Answers [`Input::Edit`], once.
    Edited {
        /// As in [`Input::Edit`].
        token: Token,
        /// The edit's result.
        edited: Edited,
    },
    /// Routing's decision about a request; never `Directory`.
    Route(routing::Output),
    /// This host may not have been a member in or before this configuration.
    Absent(ConfigNumber),
    /// Commits wait for [`Input::TableVersion`].
    NeedTableVersion,
    /// A commit was stopped, because its row may be older than a unique index.
    LateRow(GrainId),
    /// This configuration is in force, durably.
    Configured(Arc<Config>),
    /// These slots of this configuration are known to be served by a quorum of their replicas, although the
    /// configuration does not say so yet.
    Served(ConfigNumber, SlotSet),
    /// These are now the slots in which some replica may lack committed states.
    Lagging(SlotSet),
    /// A peer has sent a state or commit that doesn't match its description; the message is dropped.
    Unsound {
        /// The peer.
        from: HostId,
    },
    /// Agreement is broken, and a person has to look: see the configurations' own event.
    Forked {
        /// The configuration's number.
        n: ConfigNumber,
        /// The host with another configuration.
        host: HostId,
        /// Whether this host is the odd one, which stops serving.
        is_odd: bool,
    },
}

/// An activation's ballot and first state.
#[derive(Clone, Debug, PartialEq)]
pub struct Opened {
    /// The activation's ballot.
    pub ballot: Ballot,
    /// The grain's last commit; `None` when there has never been one.
    pub head: Option<Accepted>,
    /// The state after that commit, when this host's storage doesn't have it. Never the state of a deleted grain.
    pub state: Option<GrainState>,
    /// Whether only this host's replica has said that the grain is new. Nothing may leave the activation before its first
    /// [`ActivationEvent::Committed`], which names commit 0 after an [`Input::Verify`].
    pub is_speculative: bool,
}

impl Opened {
    /// An activation that begins with a state which is known to be the latest.
    pub fn new(ballot: Ballot, head: Option<Accepted>, state: Option<GrainState>) -> Opened {
        Opened {
            ballot,
            head,
            state,
            is_speculative: false,
        }
    }
}

/// Why there is no activation here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenError {
    /// Another host has the activation.
    Held(HostId),
    /// Another activation has taken over before this one began.
    Over,
}

/// An open activation's event, see [`Output::Event`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ActivationEvent {
    /// A quorum has all commits up to this one.
    Committed(Seq),
    /// No quorum has been heard for too long: start no turn.
    Isolated,
    /// A quorum is heard again.
    Reachable,
    /// One of the replicas accepts nothing from this activation. Close it: the next one has all replicas again.
    Rejected,
    /// Another activation has taken over, or this one has been let go: drop everything.
    Over,
    /// The same for a speculative activation none of whose commits will ever take effect.
    Aborted,
}

/// How an [`Input::Edit`] ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Edited {
    /// The agreed table as it is now: its version and bytes.
    Done(u64, Option<Vec<u8>>),
    /// Ask again: another host took over and may have made the change or not, or this host edits the table already.
    Again,
}

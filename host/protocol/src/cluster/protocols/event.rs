//! Inputs and outputs of the protocols.

use std::sync::Arc;

use granary_core::id::{Ballot, GrainId, HostId};

use crate::cluster::RowFences;
use crate::cluster::event::{ClusterRecord, PeerMessage};
use crate::cluster::garbage::Turn;
use crate::configuration::config::{Config, ConfigNumber, Member};
use crate::membership::MemberChange;
use crate::placement::LoadReport;
use crate::replication::messages::{CommitHash, GrainState};
use crate::replication::proposer;
use crate::routing;
use crate::slot::{Slot, SlotSet};

/// An event for the protocols.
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
    /// The record with this mark is durable. Marks may come in any order.
    Persisted(u64),
    /// A grain's state; answers [`Output::Load`].
    Loaded {
        /// The grain that was read.
        grain: GrainId,
        /// The state after all records given out before; `None` when it can't be read.
        state: Option<GrainState>,
    },
    /// Whether any grain of a slot is damaged on this host.
    Damaged {
        /// The slot.
        slot: Slot,
        /// Whether it has damage now.
        is_damaged: bool,
    },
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
    /// Activate a grain on this host.
    Activate {
        /// The grain to activate.
        grain: GrainId,
        /// Hash of the state that is stored here already.
        have: Option<CommitHash>,
        /// As in [`cluster::Input::Open`](crate::cluster::Input::Open).
        may_speculate: bool,
    },
    /// Something for an activation's proposer: a commit, an image, a read, its end.
    Grain {
        /// The activation's grain.
        grain: GrainId,
        /// The proposer's input.
        input: proposer::Input,
    },
    /// An activation's next commit has a new row.
    NewRow {
        /// The activation's grain.
        grain: GrainId,
        /// See [`new_row_version`](crate::cluster::new_row_version).
        version: u64,
    },
    /// A quorum has returned this version of the table of revisions.
    TableVersion {
        /// The last [`Output::Absent`] before the read began.
        after: ConfigNumber,
        /// The version.
        version: u64,
    },
    /// This host's fences have changed.
    RowFences(RowFences),
    /// An input for routing.
    Route(routing::Input),
    /// Look through these slots for leftovers of grains that are gone.
    Collect(Turn),
    /// [`Protocols::deadline`](super::Protocols::deadline) has passed.
    Wake,
}

/// An action for the protocols' driver.
#[derive(Clone, Debug, PartialEq)]
pub enum Output {
    /// Send a message; never to this host itself.
    Send {
        /// The receiver.
        to: HostId,
        /// The message.
        message: PeerMessage,
    },
    /// Write a record; answer with [`Input::Persisted`].
    Persist {
        /// The record's mark: rises by one each time.
        mark: u64,
        /// The record.
        record: ClusterRecord,
    },
    /// Read a grain's state; answer with [`Input::Loaded`].
    Load {
        /// The grain to read.
        grain: GrainId,
    },
    /// An output of an activation's proposer, except those that this machine handles itself (`Send`, `Behind`).
    Grain {
        /// The activation's grain.
        grain: GrainId,
        /// The proposer's output.
        output: proposer::Output,
    },
    /// Routing's decision about a request; never `Directory`.
    Route(routing::Output),
    /// Deletions that this host's replicas still know and nobody else ends: have all replicas forget them.
    Tombstones(Vec<GrainId>),
    /// Inactive grains whose states this host's replica has missed and can accept only under a new ballot.
    Missed(Vec<GrainId>),
    /// These slots of this configuration are known to be served by a quorum of their replicas, although the
    /// configuration does not say so yet.
    Served(ConfigNumber, SlotSet),
    /// These are now the slots in which some replica may lack committed states.
    Lagging(SlotSet),
    /// This host may not have been a member in or before this configuration.
    Absent(ConfigNumber),
    /// Commits wait for [`Input::TableVersion`].
    NeedTableVersion,
    /// A commit was stopped, because its row may be older than a unique index.
    LateRow(GrainId),
    /// This configuration is in force, durably.
    Configured(Arc<Config>),
    /// A higher ballot seems to have outdated an activation here.
    Outdated {
        /// The activation's grain.
        grain: GrainId,
        /// The higher ballot.
        by: Ballot,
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

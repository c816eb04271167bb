//! Messages between replicas and activations.
//!
//! A [`ReplicaRequest`] goes from an activation to a replica, a [`ReplicaResponse`] back, a [`Handover`] from replica
//! to replica. Any of them may be lost, doubled, or come late. Each names its ballot or its configuration, so that late
//! ones are recognised.
//!
//! **Not here:** how messages are handled (`replica`, `proposer`, `handover`), batching, and the wire.

use granary_core::id::{Ballot, GrainId, HostId, Seq};
use serde::{Deserialize, Serialize};

use super::body::Body;
use crate::configuration::config::ConfigNumber;
use crate::slot::Slot;

/// A commit's hash, see [`Commit::hash`](granary_core::commit::Commit::hash).
/// Zeros name the state before the first commit.
pub type CommitHash = [u8; 16];

/// The last commit of a grain that a replica has accepted. Ordered as a Prepare's responses are compared: by ballot,
/// then seq.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Accepted {
    /// The ballot under which the commit was accepted; not always that of its author.
    pub ballot: Ballot,
    /// The commit's number.
    pub seq: Seq,
    /// The commit's hash, which names the whole history up to it.
    pub hash: CommitHash,
    /// Whether the commit deletes the grain: a tombstone.
    pub deleted: bool,
}

impl Accepted {
    /// Whether both name the same state, whoever had it accepted.
    pub fn same_state(&self, other: &Accepted) -> bool {
        (self.seq, self.hash) == (other.seq, other.hash)
    }

    /// The commit as reported by a replica that has it without having voted for it. No activation has such a ballot:
    /// those of a cluster count from 1, and so do a host's starts.
    pub(super) fn provisional_at(self, host: HostId) -> Accepted {
        let ballot = Ballot { host, ..Ballot::LEAST };
        Accepted { ballot, ..self }
    }

    pub(super) fn is_provisional(&self) -> bool {
        *self == self.provisional_at(self.ballot.host)
    }
}

/// A grain's whole state after one of its commits. The host defines the bytes' format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GrainState {
    /// The commit's number.
    pub seq: Seq,
    /// The commit's hash.
    pub hash: CommitHash,
    /// Whether the grain is deleted; the body is empty then.
    pub deleted: bool,
    /// The grain's image and later deltas.
    pub body: Body,
}

/// One commit on its way to the replicas.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Proposal {
    /// The commit's number.
    pub seq: Seq,
    /// The hash of the commit before.
    pub prev_hash: CommitHash,
    /// The commit's own hash.
    pub hash: CommitHash,
    /// Whether the commit deletes the grain.
    pub deletes: bool,
    /// The data to hold the commit.
    pub payload: Payload,
}

impl Proposal {
    /// The commit as a replica has it once accepted under `ballot`.
    pub fn accepted(&self, ballot: Ballot) -> Accepted {
        Accepted {
            ballot,
            seq: self.seq,
            hash: self.hash,
            deleted: self.deletes,
        }
    }
}

/// The data that a replica needs to hold a commit.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Payload {
    /// Nothing: the replica holds this commit already, accepted under another ballot.
    Same,
    /// The commit's stored encoding; applies on top of the previous commit.
    Delta(Body),
    /// The whole state after the commit; takes the place of the replica's state.
    Full(Body),
}

/// Any message of replication. `n` is the configuration that gave the slot its present replicas.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Message {
    /// From an activation to a replica.
    Ask {
        /// The configuration, as the activation knows it.
        n: ConfigNumber,
        /// The activation's request.
        ask: ReplicaRequest,
    },
    /// From a replica to an activation.
    Answer {
        /// The configuration of the request.
        n: ConfigNumber,
        /// The replica's response.
        answer: ReplicaResponse,
    },
    /// From a replica to a replica.
    Handover(Handover),
}

/// An activation's request to a replica.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ReplicaRequest {
    /// Promise to accept nothing below this ballot, and name the last accepted commit.
    Prepare {
        /// The grain to activate.
        grain: GrainId,
        /// A ballot that was never used before.
        ballot: Ballot,
        /// The hash of the state that the asker holds, which needn't be sent.
        have: Option<CommitHash>,
        /// Whether the state is to come with the promise. One replica is asked for it, lest all send it.
        wants_state: bool,
        /// Whether a live holder is to be fenced: the asker sees it dead, or it has handed over.
        preempts: bool,
    },
    /// Accept a commit.
    Accept {
        /// The commit's grain.
        grain: GrainId,
        /// The activation's ballot.
        ballot: Ballot,
        /// The commit to accept.
        proposal: Proposal,
    },
    /// Say whether these ballots are still good.
    Confirm {
        /// The slot of all these grains.
        slot: Slot,
        /// The asker's mark: a later request has a higher one.
        stamp: u64,
        /// Grains and the ballots of their activations.
        grains: Vec<(GrainId, Ballot)>,
        /// By this number the asker renews all of them from now on, if all are good.
        group: Option<u64>,
    },
    /// Send the state with this hash, or any.
    Fetch {
        /// The state's grain.
        grain: GrainId,
        /// The activation's ballot.
        ballot: Ballot,
        /// The hash of the state's last commit; `None` for any state.
        hash: Option<CommitHash>,
    },
    /// The activation has ended gracefully. No response: policy only.
    Release {
        /// The released grain.
        grain: GrainId,
        /// The activation's ballot.
        ballot: Ballot,
        /// The grain's next host; others wait a little.
        to: Option<HostId>,
    },
    /// All replicas hold this tombstone: the grain may be forgotten. No response.
    Forget {
        /// The deleted grain.
        grain: GrainId,
        /// The activation's ballot.
        ballot: Ballot,
        /// The tombstone's hash.
        hash: CommitHash,
    },
    /// Say whether all ballots of a group are still good.
    Renew {
        /// The slot of the group's grains.
        slot: Slot,
        /// The asker's mark, as in a Confirm.
        stamp: u64,
        /// The group's number, from the Confirm that named its grains.
        group: u64,
    },
}

/// A replica's response to an activation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ReplicaResponse {
    /// The replica will accept nothing below this ballot, and names its last commit.
    Promise {
        /// The ballot's grain.
        grain: GrainId,
        /// The promised ballot.
        ballot: Ballot,
        /// The last accepted commit.
        accepted: Option<Accepted>,
        /// The state after that commit, if it was asked for and the asker doesn't have it.
        state: Option<GrainState>,
    },
    /// Another live host holds the grain; nothing was promised.
    Busy {
        /// The grain asked for.
        grain: GrainId,
        /// The ballot asked for.
        ballot: Ballot,
        /// The grain's holder.
        holder: HostId,
        /// Milliseconds left to the holder, unless it shows life again.
        left_ms: u32,
    },
    /// All commits up to this one are accepted under this ballot, and durable.
    Acked {
        /// The commits' grain.
        grain: GrainId,
        /// The activation's ballot.
        ballot: Ballot,
        /// The last accepted commit.
        seq: Seq,
        /// The last accepted commit's hash.
        hash: CommitHash,
    },
    /// The commit doesn't follow the last accepted one: send what lies between, or the whole state.
    NeedSnap {
        /// The commit's grain.
        grain: GrainId,
        /// The activation's ballot.
        ballot: Ballot,
        /// The last accepted commit.
        accepted: Option<Accepted>,
    },
    /// The state asked for.
    Fetched {
        /// The state's grain.
        grain: GrainId,
        /// The activation's ballot.
        ballot: Ballot,
        /// The grain's state.
        state: GrainState,
    },
    /// Which ballots are still good.
    Confirmed {
        /// The slot of all these grains.
        slot: Slot,
        /// The request's stamp.
        stamp: u64,
        /// Ballots that are still good.
        good: Vec<(GrainId, Ballot)>,
        /// Refused ballots, and why.
        refused: Vec<(GrainId, Ballot, NackReason)>,
    },
    /// The request is refused; nothing changed.
    Nack {
        /// The grain asked for.
        grain: GrainId,
        /// The ballot asked for.
        ballot: Ballot,
        /// The reason.
        refusal: NackReason,
    },
    /// Whether a group's ballots are still good.
    Renewed {
        /// The slot of the group's grains.
        slot: Slot,
        /// The request's stamp.
        stamp: u64,
        /// The group's number.
        group: u64,
        /// All are good. Otherwise some may not be, or the replica doesn't know the group: name its grains again.
        is_good: bool,
    },
}

/// Why a replica refuses. Nothing has changed there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum NackReason {
    /// A higher ballot is promised: an activation with a lower one is fenced.
    Promised(Ballot),
    /// The replica has forgotten deleted grains up to this ballot and can't tell: ask with a higher one. One such
    /// replica fences nobody. The ballot is outdated when no quorum is left that could know it.
    BelowFloor(Ballot),
    /// This configuration has given the slot other replicas: learn it, ask those.
    Sealed(ConfigNumber),
    /// The replica knows configurations up to this one only: ask again.
    Behind(ConfigNumber),
    /// The replica is taking over the slot's grains: ask again.
    Installing,
    /// The host has no replica of the slot: one of the two has to learn a configuration.
    Absent,
    /// One of the replica's limits is reached: ask again.
    Full,
}

/// Messages between replicas when a slot changes hands.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Handover {
    /// Serve no request below configuration `n` any more, and list your grains.
    Seal {
        /// The slot to seal.
        slot: Slot,
        /// The configuration that gives the slot its new replicas.
        n: ConfigNumber,
        /// The slot's oldest source: grains that a replica holds from before it are of no use.
        oldest: ConfigNumber,
        /// The last grain listed so far.
        after: Option<GrainId>,
    },
    /// The replica is durably sealed, and lists a page of its grains.
    Sealed {
        /// The sealed slot.
        slot: Slot,
        /// The sealing configuration.
        n: ConfigNumber,
        /// The last grain listed before this page.
        after: Option<GrainId>,
        /// The slot's floor: grains that aren't listed accept nothing below it.
        floor: Option<Ballot>,
        /// Grains in the order of their ids. A provisional one has a second head without a commit.
        heads: Vec<GrainHead>,
        /// Whether more grains follow.
        more: bool,
    },
    /// Send a grain's state.
    Pull {
        /// The grain's slot.
        slot: Slot,
        /// The configuration for which the slot was sealed.
        n: ConfigNumber,
        /// The grain to send.
        grain: GrainId,
    },
    /// A grain's state.
    Pulled {
        /// The grain's slot.
        slot: Slot,
        /// The configuration asked for.
        n: ConfigNumber,
        /// The pulled grain.
        grain: GrainId,
        /// The last accepted commit.
        accepted: Accepted,
        /// The state after that commit.
        body: Body,
    },
}

/// A grain's promise and last commit at a sealed replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GrainHead {
    /// The listed grain.
    pub grain: GrainId,
    /// The highest promise.
    pub promised: Option<Ballot>,
    /// The last accepted commit.
    pub accepted: Option<Accepted>,
    /// The holder's ballot and the milliseconds left to it, unless it shows life again.
    pub holder: Option<(Ballot, u32)>,
}

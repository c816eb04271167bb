//! Inputs and outputs of a proposer: its only contact with the world.

use granary_core::id::{Ballot, HostId, Seq};

use crate::configuration::config::ConfigNumber;
use crate::replication::messages::{Accepted, CommitHash, GrainState, Message, Proposal, ReplicaResponse};
use crate::replication::replica_set::ReplicaSet;

/// How much a proposer holds and how long it waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Limits {
    /// Commits that are kept for stragglers.
    pub kept_commits: usize,
    /// Bytes of commits that are kept for stragglers. A straggler that is further behind gets the whole state.
    pub kept_bytes: usize,
    /// Commits that are sent again at a time. Stops a slow replica from being overloaded.
    pub resent_commits: usize,
    /// Reads that wait for a quorum.
    pub reads: usize,
    /// Nanoseconds after which a message without a response is sent again; doubles up to 16 times that.
    pub retry_nanos: u64,
    /// The time allowed for each byte of a large payload before it counts as lost.
    pub transfer_nanos_per_byte: u64,
    /// How often a message is sent again to a replica that nobody waits for.
    pub retries: u32,
    /// Nanoseconds without a quorum after which no turn may start.
    pub lease_nanos: u64,
    /// Nanoseconds after which ballots are confirmed without a reason.
    pub renewal_nanos: u64,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            kept_commits: 1024,
            kept_bytes: 1 << 20,
            resent_commits: 64,
            reads: 4096,
            retry_nanos: 100_000_000,
            // About 16 MB/s.
            transfer_nanos_per_byte: 64,
            retries: 8,
            lease_nanos: 3_000_000_000,
            renewal_nanos: 1_000_000_000,
        }
    }
}

/// An event for a proposer.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// The slot has got these replicas.
    Assigned(ReplicaSet),
    /// Become the activation of the grain.
    Activate {
        /// The hash of the state that is here already.
        have: Option<CommitHash>,
        /// Fence a live holder: it's seen dead, or hands over.
        preempts: bool,
    },
    /// Become the activation of a grain that is probably new, without waiting for promises. This host must be one of
    /// [three](super::SPECULATION_REPLICAS) replicas.
    Speculate,
    /// Something waits for a quorum to say that the grain is new, and there is no commit whose acknowledgement would.
    Verify,
    /// A replica responds.
    Received {
        /// The replica's host.
        from: HostId,
        /// The configuration of the response.
        n: ConfigNumber,
        /// The response.
        response: ReplicaResponse,
    },
    /// The next commit, in the order of their numbers. Only between [`Output::Active`] or [`Output::Speculative`] and the
    /// end; dropped otherwise.
    Propose(Proposal),
    /// Answers [`Output::NeedImage`].
    Image(GrainState),
    /// Rule out that a commit of an earlier activation still takes effect. It may be lost, and repeated.
    Seal,
    /// Show this host's replica that the activation's state is chosen, in case the grain is provisional there. Before the
    /// activation is active: do not overlook that replica's commit.
    Vouch,
    /// A read has arrived: it must see all that was acknowledged before.
    Read {
        /// The read's number.
        ticket: u64,
        /// The last commit that the read's reply depends on.
        sees: Seq,
    },
    /// End gracefully: wait for the commits on their way, then let go. A deletion is given to all replicas first,
    /// unless a second Release comes.
    Release {
        /// The grain's next host.
        to: Option<HostId>,
    },
    /// End at once, and leave the commits in flight in doubt.
    GiveUp,
    /// The deadline has passed.
    Wake,
}

/// An action for the proposer's driver.
#[derive(Clone, Debug, PartialEq)]
pub enum Output {
    /// Send a message; also to this host itself.
    Send {
        /// The receiver.
        to: HostId,
        /// The message.
        message: Message,
    },
    /// This host is the grain's activation, in this state.
    Active {
        /// The activation's ballot.
        ballot: Ballot,
        /// The last commit; `None` when there has never been one.
        head: Option<Accepted>,
        /// The state after that commit, unless this host has it or the grain is deleted.
        state: Option<GrainState>,
    },
    /// The grain's first turn may run under this ballot, but nothing may leave it before [`Output::Committed`]. That comes
    /// after [`Output::Active`], and names commit 0 if there is no other.
    Speculative(Ballot),
    /// The speculation has failed, and no replica has accepted any of its commits or ever will. The activation has ended.
    Aborted,
    /// Another live host holds the grain; this machine rests until it's asked again.
    Held {
        /// The grain's holder.
        holder: HostId,
        /// Milliseconds left to the holder, unless it shows life again.
        left_ms: u32,
    },
    /// A replica is far behind: answer with the whole state after one of the last commits.
    NeedImage,
    /// A quorum has all commits up to this one: everything that waits for them may leave.
    Committed(Seq),
    /// The read sees all that was acknowledged before it arrived.
    ReadReady(u64),
    /// The read can't be served: the activation has ended, or too many wait.
    ReadRefused(u64),
    /// A replica accepts nothing from this activation, since it knows of a higher ballot. Let go, so that the next
    /// activation has all replicas. Said once for each such replica.
    Rejected,
    /// No quorum was heard for too long: start no turn.
    Isolated,
    /// A quorum is heard again.
    Reachable,
    /// Another activation has taken over: drop memory, replies and effects that wait.
    Fenced {
        /// The higher ballot.
        by: Ballot,
    },
    /// The activation has ended gracefully.
    Released,
    /// A replica knows this configuration, and this host doesn't: ask for it.
    Behind(ConfigNumber),
}

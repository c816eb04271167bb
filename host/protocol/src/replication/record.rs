//! Records that a replica makes durable.
//!
//! Records go into the commit log in the order in which they are given out. A promise leaves the replica after its
//! record is durable. The log is prefix-durable, so a crash leaves the first records, never a later one without an
//! earlier. Replayed in order, records rebuild the replica ([`Replica::replay`](super::replica::Replica::replay)); a
//! snapshot of a register stands for its records.

use granary_core::id::{Ballot, GrainId};
use serde::{Deserialize, Serialize};

use super::body::Body;
use super::messages::{Accepted, Proposal};
use crate::configuration::config::ConfigNumber;

/// One change of a replica's durable state.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ReplicaRecord {
    /// Nothing below `ballot` will be accepted for this grain.
    Promise {
        /// The ballot's grain.
        grain: GrainId,
        /// The promised ballot.
        ballot: Ballot,
    },
    /// A commit is accepted.
    Accept {
        /// The commit's grain.
        grain: GrainId,
        /// The commit's ballot, which is promised as well.
        ballot: Ballot,
        /// The accepted commit.
        proposal: Proposal,
    },
    /// A grain is forgotten: it was deleted, or never written. Raises the slot's floor to the grain's promise.
    Forget {
        /// The forgotten grain.
        grain: GrainId,
        /// The grain's promise, which raises the floor.
        floor: Ballot,
    },
    /// A grain as taken over from another replica; takes the place of whatever is there.
    Install {
        /// The grain taken over.
        grain: GrainId,
        /// The highest promise found.
        promised: Option<Ballot>,
        /// The highest accepted commit found.
        accepted: Option<Accepted>,
        /// The state after that commit; `None` when it's here already, or the grain has none.
        body: Option<Body>,
    },
    /// No request below configuration `n` is served any more.
    Seal {
        /// The sealing configuration.
        n: ConfigNumber,
    },
    /// Everything that configuration `n` needs from earlier ones is here.
    Ready {
        /// The ready configuration.
        n: ConfigNumber,
        /// The highest floor found.
        floor: Option<Ballot>,
    },
    /// All grains of the slot are dropped: other replicas have them.
    Discard,
    /// Marks a grain's commit as one that the replica has not voted for, or ends that.
    Provisional {
        /// The marked grain.
        grain: GrainId,
        /// A commit below this ballot is no vote, and the ballot is promised. `None` ends the mark.
        below: Option<Ballot>,
    },
}

impl ReplicaRecord {
    /// The slot's floor, if the record raises it: see [`ReplicaRecord::Forget`].
    pub fn floor(&self) -> Option<Ballot> {
        match self {
            ReplicaRecord::Forget { floor, .. } => Some(*floor),
            ReplicaRecord::Ready { floor, .. } => *floor,
            _ => None,
        }
    }
}

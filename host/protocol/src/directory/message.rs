//! Messages between directories.

use granary_core::id::{Ballot, GrainId, HostId};
use serde::{Deserialize, Serialize};

use crate::configuration::config::ConfigNumber;
use crate::placement::Policy;

/// A message between two hosts' directories. Any of them may be lost, doubled or late.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DirectoryMessage {
    /// Where is this grain, or where shall it be? The response is `At`, `Grant` or `Elsewhere`.
    Locate {
        /// The configuration by which the sender chose whom to ask.
        n: ConfigNumber,
        /// The grain to find.
        grain: GrainId,
        /// A host that doesn't have the grain: the sender has tried.
        not_here: Option<HostId>,
        /// How to place the grain when it's nowhere.
        policy: Policy,
        /// Respond although another host would be the one to ask: that one doesn't, or seems dead to the sender.
        insist: bool,
    },
    /// The grain is active on the ballot's host.
    At {
        /// The active grain.
        grain: GrainId,
        /// The activation's ballot.
        ballot: Ballot,
    },
    /// The grain is nowhere: `host` shall activate it.
    Grant {
        /// The grain to activate.
        grain: GrainId,
        /// The host that shall activate it.
        host: HostId,
        /// Ballot counters up to this one are taken.
        above: u64,
    },
    /// The sender isn't the one to ask.
    Elsewhere {
        /// The sender's configuration.
        n: ConfigNumber,
        /// The grain asked for.
        grain: GrainId,
        /// The primary, as the sender sees it.
        primary: Option<HostId>,
    },
    /// The sender has these activations. The response is `Registered`.
    Register {
        /// The configuration by which the sender chose whom to tell.
        n: ConfigNumber,
        /// Activations of one slot, at most 64.
        entries: Vec<(GrainId, Ballot)>,
    },
    /// The highest ballots known for the grains of a `Register`.
    Registered {
        /// The receiver's own ballots, or those that have outdated them.
        entries: Vec<(GrainId, Ballot)>,
    },
    /// The sender had this activation.
    Unregister {
        /// The activation's grain.
        grain: GrainId,
        /// The activation's ballot.
        ballot: Ballot,
    },
    /// The receiver has sent a request for a grain that isn't there, or no longer.
    Moved {
        /// The requested grain.
        grain: GrainId,
        /// The grain's supposed host.
        old: HostId,
        /// The grain's activation, if the sender knows it.
        new: Option<Ballot>,
    },
}

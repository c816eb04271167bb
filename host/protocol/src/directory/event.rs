//! Inputs and outputs of a directory.

use std::sync::Arc;

use granary_core::id::{Ballot, GrainId, HostId};

use super::message::DirectoryMessage;
use crate::configuration::config::{Config, ConfigNumber};
use crate::membership::MemberChange;
use crate::placement::{Health, LoadReport, Policy};

/// An event for a directory.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// The deadline has passed.
    Wake,
    /// The current configuration.
    Configured(Arc<Config>),
    /// The member set has changed.
    Seen(MemberChange),
    /// A host says how loaded it is; this one, too.
    Load {
        /// The reporting host.
        from: HostId,
        /// The host's load metrics.
        load_report: LoadReport,
    },
    /// A host says what is wrong with it; this one, too.
    Health {
        /// The reporting host.
        from: HostId,
        /// The host's health.
        health: Health,
    },
    /// A peer's message.
    Received {
        /// The peer.
        from: HostId,
        /// The peer's message.
        message: DirectoryMessage,
    },
    /// Find the grain, or a host for it. Answered by [`Output::Located`] or [`Output::Unlocated`], once for all who ask
    /// meanwhile.
    Locate {
        /// The grain to find.
        grain: GrainId,
        /// A host that doesn't have the grain.
        not_here: Option<HostId>,
        /// How to place the grain when it's nowhere.
        policy: Policy,
    },
    /// A grain is active here.
    Activated {
        /// The active grain.
        grain: GrainId,
        /// The activation's ballot.
        ballot: Ballot,
    },
    /// A grain is no longer active here.
    Deactivated {
        /// The activation's grain.
        grain: GrainId,
        /// The activation's ballot.
        ballot: Ballot,
    },
    /// Answers [`Output::AskHolder`] at once.
    Holder {
        /// The original request.
        request: LocateRequest,
        /// The ballot that this host's replica has promised, unless the grain was released.
        ballot: Option<Ballot>,
    },
}

/// A request that the replica of this host has to help with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocateRequest {
    /// The host that asks.
    pub asker: HostId,
    /// The grain to find.
    pub grain: GrainId,
    /// A host that doesn't have the grain.
    pub not_here: Option<HostId>,
    /// How to place the grain when it's nowhere.
    pub policy: Policy,
}

/// Where to send a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Located {
    /// To the host where the grain is active.
    At(Ballot),
    /// To this host, which shall activate it by a ballot above this counter.
    Granted(HostId, u64),
}

impl Located {
    /// The host to send to.
    pub fn host(&self) -> HostId {
        match self {
            Located::At(ballot) => ballot.host,
            Located::Granted(host, _) => *host,
        }
    }
}

/// Why the grain was not located. Nothing has happened to the grain; asking later may help.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lost {
    /// This host knows no configuration yet.
    NoConfig,
    /// Too many grains are being looked for.
    Busy,
    /// No host that could know has responded in time.
    NoResponse,
}

/// An action for the directory's host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Send a message; it may get lost.
    Send {
        /// The receiver.
        to: HostId,
        /// The message.
        message: DirectoryMessage,
    },
    /// A grain that was looked for is found.
    Located {
        /// The found grain.
        grain: GrainId,
        /// Where the grain is.
        located: Located,
    },
    /// A grain isn't found.
    Unlocated {
        /// The missing grain.
        grain: GrainId,
        /// The reason.
        why: Lost,
    },
    /// Ask the replica here whom it has promised; answer by [`Input::Holder`] at once.
    AskHolder(LocateRequest),
    /// A peer says that a grain isn't where this host thought: a cache has to know.
    Moved {
        /// The missing grain.
        grain: GrainId,
        /// The grain's supposed host.
        old: HostId,
        /// The grain's activation, if known.
        new: Option<Ballot>,
    },
    /// A higher ballot seems to have outdated this host's activation of a grain: the host should find out.
    Outdated {
        /// The activation's grain.
        grain: GrainId,
        /// The higher ballot.
        by: Ballot,
    },
    /// A peer knows a later configuration.
    Behind {
        /// The peer.
        whom: HostId,
        /// The later configuration.
        n: ConfigNumber,
    },
}

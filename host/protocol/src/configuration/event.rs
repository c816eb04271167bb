//! Inputs and outputs of the chain's machine, as data.
//!
//! **Not here:** what the machine does with them ([`super::chain`]).

use granary_core::id::{Ballot, HostId};
use serde::{Deserialize, Serialize};

use super::config::{Config, ConfigHash, ConfigNumber, Member};
use super::paxos::Acceptor;
use crate::slot::{Slot, SlotSet};

/// A host's weight and zone, which decide which replicas it gets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share {
    /// How much the host takes relative to the others.
    pub weight: u32,
    /// Hosts of one zone may fail together. Empty for none.
    pub zone: String,
}

impl Share {
    /// The share of a member.
    pub fn of(member: &Member) -> Share {
        Share {
            weight: member.weight,
            zone: member.zone.clone(),
        }
    }
}

/// A host's state, as membership sees it. A hint: may trigger a proposal, never decides.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Presence {
    /// The host responds, or is only suspected. A host without a known share doesn't become a member.
    Alive(Option<Share>),
    /// Membership calls the host dead.
    Down,
    /// The host has said that it goes.
    Leaving,
    /// The host is down, and an operator has removed it.
    Evicted {
        /// Whether its vote is given up even if there is no majority without it.
        is_lost: bool,
    },
}

/// An event for the chain.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// This host founds a cluster. Only for a data directory that never was in one.
    Found(Member),
    /// All records are replayed. The chain says again which configuration is in force, and begins to compare with
    /// others.
    Start,
    /// Membership reports a new state of a host, this one included.
    Seen {
        /// The host.
        host: HostId,
        /// The host's new state.
        presence: Presence,
    },
    /// This host serves a slot, durably, as configuration `n` gave it (the slot's `since`). Told again after a restart.
    Serving {
        /// The served slot.
        slot: Slot,
        /// The slot's `since`.
        n: ConfigNumber,
    },
    /// This peer named a configuration that isn't known here.
    Behind(HostId),
    /// A message from another host of the cluster.
    Received {
        /// The sender, as its certificate says.
        from: HostId,
        /// The message.
        message: Message,
    },
    /// All records up to this ticket are durable.
    Persisted(u64),
    /// [`super::chain::Chain::deadline`] has passed.
    Wake,
}

/// An action for the chain's host.
#[derive(Clone, Debug, PartialEq)]
pub enum Output {
    /// Send a message; never to this host itself.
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
        record: ChainRecord,
    },
    /// This configuration is in force, durably. Numbers rise, some may be left out. This host need not be a member.
    Installed(Config),
    /// A quorum is known to serve these slots as this configuration gives them.
    Served(ConfigNumber, SlotSet),
    /// Another host has a different configuration of the same number. Agreement is broken, by a bug or a copied data
    /// directory: a person has to look. Told once a host, whose votes and proposals count no more until a newer
    /// configuration is known here.
    Forked {
        /// The number of both configurations.
        n: ConfigNumber,
        /// The host with the other configuration.
        host: HostId,
        /// Whether most voters of this host's configuration have others: then this host is odd, and has to stop
        /// serving.
        is_odd: bool,
    },
}

/// A durable record. Replayed in order; the last of each kind counts.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ChainRecord {
    /// A configuration that was decided.
    Decided(Config),
    /// This host's vote on the successor of configuration `of`.
    Vote {
        /// The configuration to succeed.
        of: ConfigNumber,
        /// The voter's promise and acceptance.
        acceptor: Acceptor<Config>,
    },
}

/// A message between hosts about the chain. `of` is the configuration whose successor is voted on.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Message {
    /// The sender's newest configuration; 0 for none. A receiver with a newer one sends it; one that doesn't know this
    /// one fetches it.
    Status {
        /// The configuration's number.
        n: ConfigNumber,
        /// The configuration's hash.
        hash: ConfigHash,
    },
    /// The sender asks for the newest configuration.
    Fetch {
        /// The sender's newest number.
        known: ConfigNumber,
    },
    /// A configuration that was decided.
    Decided(Config),
    /// Proposer to voter: accept nothing below this ballot.
    Prepare {
        /// The configuration to succeed.
        of: ConfigNumber,
        /// The proposer's ballot.
        ballot: Ballot,
    },
    /// Voter to proposer: the ballot is promised.
    Promise {
        /// The configuration to succeed.
        of: ConfigNumber,
        /// The ballot that is promised.
        ballot: Ballot,
        /// The successor accepted before, with its ballot.
        accepted: Option<(Ballot, Config)>,
    },
    /// Proposer to voter: accept this successor.
    Accept {
        /// The configuration to succeed.
        of: ConfigNumber,
        /// The proposer's ballot.
        ballot: Ballot,
        /// The proposed successor.
        config: Config,
    },
    /// Voter to proposer: the successor is accepted.
    Accepted {
        /// The configuration to succeed.
        of: ConfigNumber,
        /// The proposer's ballot.
        ballot: Ballot,
    },
    /// Voter to proposer: a higher ballot is promised.
    Outbid {
        /// The configuration to succeed.
        of: ConfigNumber,
        /// The ballot that is too low.
        ballot: Ballot,
        /// The higher promise.
        promised: Ballot,
    },
    /// Member to voter: all slots that the sender serves as configuration `n` gives them.
    Serving {
        /// The sender's newest configuration.
        n: ConfigNumber,
        /// All slots served there.
        slots: SlotSet,
    },
}

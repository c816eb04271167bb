//! The chain of configurations: agreement on which hosts are the cluster, and which of them hold each slot.
//!
//! Gossip membership may differ from host to host. If each host picked quorums from its own view, both sides of a cut
//! could commit. So the hosts agree on one numbered [`Config`](config::Config) after the other: the voters of
//! configuration n decide on n+1 by one Paxos decree ([`paxos`]). Changes are rare (a join, a leave, a death), so the
//! price of a decree doesn't matter, and no call waits for one.
//!
//! [`chain::Chain`] is the machine that a host runs; [`crate::assignment`] says which hosts a slot should have. The
//! sources in each configuration ([`config`]) lead to a slot's data, whatever happens during a change.
//!
//! **Not here:** who seems alive (membership tells), how slots are handed over (replication does).

pub mod chain;
pub mod config;
pub mod event;
#[cfg(test)]
mod model;
pub mod paxos;
#[cfg(test)]
mod resending;
#[cfg(test)]
mod rivals;
mod roster;
pub mod settings;
#[cfg(test)]
mod state_sources;
mod successor;
#[cfg(test)]
mod tests;

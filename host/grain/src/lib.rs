//! Every decision about a grain.

pub mod activation;
mod commits;
mod deliveries;
pub mod events;
#[cfg(test)]
mod fixtures;
mod ledger;
pub mod messages;
mod requests;
pub mod rows;
mod rules;
pub mod schedules;
mod sockets;
pub mod staged;
pub mod tasks;
pub mod turn;
mod webhooks;

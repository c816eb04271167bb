//! Every decision about a grain.

pub mod activation;
pub mod arguments;
mod commits;
mod deliveries;
pub mod deployed;
pub mod environment;
pub mod events;
#[cfg(test)]
mod fixtures;
pub mod json;
mod ledger;
pub mod messages;
pub mod report;
mod requests;
pub mod rows;
mod rules;
pub mod schedules;
mod sockets;
pub mod staged;
pub mod tasks;
pub mod turn;
pub mod upgrades;
pub mod waiting;
mod webhooks;

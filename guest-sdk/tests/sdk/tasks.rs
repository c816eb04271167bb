//! Tasks on the native test host.

mod concurrency;
mod failures;
mod grains;
mod requests;
mod streams;
mod upgrades;
mod waits;
mod workflows;

//! Tasks on the native test host.

mod concurrency;
mod failures;
mod grains;
mod upgrades;
mod waits;
mod workflows;

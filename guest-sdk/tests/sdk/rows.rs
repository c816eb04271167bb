//! Rows, lookups and unique values on the test host.

mod declarations;
mod grains;
mod lookups;
mod turns;
mod upgrades;

//! Rows, lookups and unique values on the test host.

mod counts;
mod declarations;
mod grains;
mod lookups;
mod repeats;
mod turns;
mod upgrades;

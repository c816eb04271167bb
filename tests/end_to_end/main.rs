//! The main job on one host, by HTTP and by the command line: every status, header and error code that one host has.
#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "tests fail by panicking and print what they measured"
)]

mod admin;
mod arguments;
mod bank;
mod bench;
mod builds;
mod command_line;
mod compatibility;
mod counter;
mod dead_letters;
mod deploys;
mod doctor;
mod errors;
mod grains;
mod idempotency;
mod logs;
mod messages;
mod metrics;
mod own_crate;
mod own_log;
mod pipes;
mod private;
mod queries;
mod repeats;
mod residency;
mod restart;
mod rights;
mod schedules;
mod security;
mod signals;
mod starts;
mod testkit;
mod turns;
mod upgrades;
mod values;

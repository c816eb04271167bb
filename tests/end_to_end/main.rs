//! The main job on one host, by HTTP and by the command line: every status, header and error code that one host has.
#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "tests fail by panicking and print what they measured"
)]

mod admin;
mod applications;
mod archive_upkeep;
mod arguments;
mod backups;
mod bank;
mod bench;
mod browser;
mod builds;
mod changed_scripts;
mod changes;
mod command_line;
mod compatibility;
mod components;
mod counter;
mod cryptography;
mod dead_letters;
mod deleted_types;
mod deploys;
mod doctor;
mod dry_runs;
mod errors;
mod exports;
mod grains;
mod handlers;
mod idempotency;
mod indexes;
mod large_states;
mod logs;
mod manual;
mod messages;
mod metrics;
mod openapi;
mod outgoing;
mod own_crate;
mod own_log;
mod parking;
mod pipes;
mod portal;
mod private;
mod queries;
mod query_results;
mod read_checks;
mod repeats;
mod residency;
mod restart;
mod retries;
mod rights;
mod row_commands;
mod same_calls;
mod schedules;
mod security;
mod settings;
mod signals;
mod sockets;
mod starts;
mod streams;
mod sync;
mod task_fetches;
mod tasks;
mod testkit;
mod time_travel;
mod tls;
mod traces;
mod traps;
mod turns;
mod type_config;
mod typescript;
mod undone_fields;
mod upgrades;
mod values;

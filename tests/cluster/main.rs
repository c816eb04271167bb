//! Clusters of real processes: what any host answers, and what stays when hosts die, freeze, leave and come back.
#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "a panic is how a test fails; what it prints is shown then"
)]

mod applications;
mod authority;
mod backups;
mod balance;
mod bankers;
mod billing;
mod blob_copies;
mod blob_restores;
mod blob_stores;
mod bootstrap;
mod bulk_upgrades;
mod changes;
mod chaos;
mod circles;
mod clients;
mod clocks;
mod compatibility;
mod connections;
mod copied_folders;
mod damage;
mod dead_threads;
mod deaths;
mod deletions;
mod deploys;
mod exports;
mod features;
mod format_level;
mod holds;
mod indexes;
mod joining;
mod lifetimes;
mod listing;
mod live_reads;
mod logs;
mod messages;
mod migrating;
mod new_grains;
mod outgoing;
mod overload;
mod pipelining;
mod portal;
mod postgres;
mod postgres_operations;
mod postgres_rows;
mod power_cuts;
mod presence;
mod queries;
mod query_model;
mod readiness;
mod removals;
mod repairs;
mod repeaters;
mod restarts;
mod routine;
mod serving;
mod sessions;
mod sharers;
mod shipping;
mod slowness;
mod stalls;
mod stopping;
mod streams;
mod targets;
mod tasks;
mod traces;
mod transactions;
mod type_config;
mod users;
mod verbs;
mod writers;
mod zones;

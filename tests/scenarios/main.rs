//! Scenarios: tests of the engine's rules that are written once, against a [`World`](world::World), and run both in virtual
//! time (`local.rs`) and on real hosts (`hosts.rs`). Each other file has the scenarios of one feature, except
//! `lost_roots.rs`, which is here because it needs both a real host and the engine's crates.
//!
//! **Not here:** what only a process can show, such as the details of HTTP, signals, disks and a cluster's failures.
#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "tests fail by panicking, and print which scenario runs"
)]

/// Declares a feature's tests: one for each scenario in virtual time, and one that runs the first list on a shared host.
///
/// That test has the list's name: `on_hosts`, or `smoke_on_hosts` if a plain `cargo xtask test` should run it.
macro_rules! scenarios {
    ($test:ident: [$($real:ident),+ $(,)?], virtual_only: [$($local:ident),* $(,)?] $(,)?) => {
        mod local {
            scenarios!(@tests $($real)+ $($local)*);
        }

        #[test]
        fn $test() {
            crate::hosts::run_feature(&[$((stringify!($real), $real)),+], &[$((stringify!($local), $local)),*]);
        }
    };
    (@tests $($name:ident)+) => {
        $(#[test]
        fn $name() {
            crate::local::run(super::$name);
        })+
    };
}

mod blobs;
mod calls;
mod events;
mod hosts;
mod idempotency;
mod local;
mod lost_roots;
mod messages;
mod requests;
mod retries;
mod row_deploys;
mod rows;
mod schedules;
mod sockets;
mod tasks;
mod transactions;
mod webhooks;
mod workflows;
mod world;

/// One test, because starting the server takes longer than these scenarios.
#[test]
fn each_feature_works_on_postgres() {
    hosts::run_on_postgres(&[
        ("messages", messages::delay_decides_order),
        ("schedules", schedules::standing_order_survives_a_crash),
        ("requests", requests::trap_repeats_no_request),
        ("events", events::only_commits_publish),
        ("tasks", tasks::cycle_is_broken_after_a_crash),
        ("workflows", workflows::rollback_repairs_a_callee),
        ("sockets", sockets::trap_closes_only_its_socket),
        ("webhooks", webhooks::id_is_spent_by_success),
        ("transactions", transactions::crossing_transfers_keep_the_total),
        ("rows", rows::message_waits_for_a_name),
        ("blobs", blobs::log_spans_segments),
    ]);
}

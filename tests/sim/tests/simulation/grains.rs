//! The grain engine and the coordinator of rows on simulated clusters.

#![allow(
    clippy::print_stdout,
    reason = "shows what was reached, and which seed finds each mutation"
)]

use std::ops::ControlFlow;

use granary_sim::coverage::Coverage;
use granary_sim::grains::{self, Mutation, Scenario};
use granary_sim::seeds;

const SEEDS_OF_A_STORM: u64 = 4;
/// Any change to the engine changes what a seed does. So a mutation may take this many, from the one that has found it last.
const SEEDS_OF_A_MUTATION: u64 = 40;

/// The least counts of all storms together, or nothing was tested.
const FLOORS: &[(&str, &str, u64)] = &[
    ("acknowledged", "audit", 25),
    ("acknowledged", "relay", 3),
    ("acknowledged", "write_serializably", 20),
    ("activation", "aborted", 2),
    ("activation", "opened", 300),
    ("activation", "speculative", 200),
    ("blobs", "fork", 2),
    ("blobs", "late write", 10),
    ("blobs", "pieces deleted", 40),
    ("blobs", "puts written", 60),
    ("blobs", "replacement refused", 2),
    ("blobs", "restore", 6),
    ("chosen", "dead letter", 20),
    ("chosen", "decided", 120),
    ("chosen", "frame", 300),
    ("chosen", "paid", 100),
    ("chosen", "pipelined call", 500),
    ("chosen", "ran", 50),
    ("chosen", "refunded", 2),
    ("chosen", "saga in a group", 6),
    ("chosen", "saga's call applied", 60),
    ("chosen", "saga's call withdrawn", 3),
    ("chosen", "scheduled", 4),
    ("chosen", "socket closed", 30),
    ("chosen", "task ended", 10),
    ("chosen", "task's reply", 35),
    ("chosen", "type deleted", 1),
    ("copies", "adoption", 2),
    ("fault", "crash", 15),
    ("fault", "isolation", 5),
    ("fault", "join", 1),
    ("fault", "lost commits", 30),
    ("fault", "pause", 10),
    ("live read", "failure", 5),
    ("live read", "value", 100),
    ("live read", "verified", 300),
    ("lookup", "complete", 25),
    ("messages", "late copy", 200),
    ("messages", "release", 15),
    ("messages", "sweep", 20),
    ("pipeline", "follower", 500),
    ("pipeline", "sent again", 100),
    ("rerun", "blocked", 10),
    ("rerun", "conflict", 60),
    ("rerun", "unavailable", 5),
    ("row", "check", 4),
    ("row", "claim", 80),
    ("row", "contest", 30),
    ("saga", "cancelled", 2),
    ("saga", "compensation", 3),
    ("saga", "gave up", 4),
    ("saga", "kill", 2),
    ("saga", "listed as stalled", 2),
    ("saga", "recovered", 2),
    ("transaction", "caught", 80),
    ("transaction", "refused", 30),
    ("undone", "duplicate", 30),
    ("undone", "partly_applied", 3),
    ("upgrade", "done", 15),
    ("upgrade", "held back", 3),
    ("upload", "bad_arguments", 4),
    ("upload", "done", 20),
    ("upload", "guest_error", 3),
    ("upload", "not_found", 20),
];

fn check_passes(scenario: Scenario, seed: u64) -> Coverage {
    let (report, name) = (grains::run(scenario, seed, None, false), scenario.name);
    assert_eq!(
        report.broken, None,
        "repeat with: cargo xtask simulate --grains --scenario {name} --seed {seed}"
    );
    report.coverage
}

/// Runs the first seeds of each storm, and returns what they have reached.
fn check_storms(seeds: u64) -> Coverage {
    let (storms, mut coverage) = (Scenario::STORMS.len() as u64, Coverage::default());
    let run = |at| check_passes(Scenario::STORMS[(at % storms) as usize], at / storms);
    seeds::each(0..storms * seeds, run, |_, reached| {
        coverage.add(&reached);
        ControlFlow::Continue(())
    });
    coverage
}

#[test]
fn effects_and_rows_keep_their_rules_under_random_faults() {
    check_storms(2);
}

#[test]
fn slow_storms_reach_every_event() {
    let coverage = check_storms(SEEDS_OF_A_STORM);
    println!("{}", coverage.table());
    assert_eq!(coverage.missed(FLOORS), [""; 0], "{}", coverage.table());
}

#[test]
fn no_script_breaks_a_rule() {
    for script in Scenario::SCRIPTS {
        check_passes(*script, 0);
    }
}

#[test]
fn a_seed_gives_the_same_run_again() {
    let trace = |seed| grains::run(Scenario::named("indexes").unwrap(), seed, None, true).trace;
    let first = trace(1);
    assert!(first.len() > 100 && first == trace(1));
}

#[test]
fn slow_each_mutation_is_found() {
    let find = |at: u64| {
        let (_, mutation, scenario, first) = Mutation::ALL[at as usize];
        let scenario = Scenario::named(scenario).unwrap();
        let finding = |seed| Some((seed, grains::run(scenario, seed, Some(mutation), false).broken?));
        let (seed, broken) = (first..first + SEEDS_OF_A_MUTATION).find_map(finding)?;
        // The other tests show that for the first seed.
        if seed > 0 {
            check_passes(scenario, seed);
        }
        Some((seed, broken))
    };
    let mut missed = Vec::new();
    seeds::each(0..Mutation::ALL.len() as u64, find, |at, found| {
        let (name, _, scenario, _) = Mutation::ALL[at as usize];
        match found {
            Some((seed, broken)) => println!("{name}: {scenario} {seed}: {broken:.70}"),
            None => missed.push(name),
        }
        ControlFlow::Continue(())
    });
    assert_eq!(missed, [""; 0]);
}

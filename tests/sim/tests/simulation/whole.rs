//! Simulated clusters of whole hosts.
#![allow(clippy::print_stdout, reason = "shows what was reached")]

use std::ops::ControlFlow;

use granary_sim::coverage::Coverage;
use granary_sim::seeds;
use granary_sim::whole::{Broken, Rule, Whole};

const SEEDS: u64 = 24;
/// A broken rule has to be found by so many seeds, from one near to the seed that finds it now.
const SEEDS_OF_A_RULE: u64 = 60;

/// The least counts of all seeds together, or nothing was tested.
const FLOORS: &[(&str, &str, u64)] = &[
    ("activation", "active", 2_000),
    ("activation", "held", 200),
    ("activation", "isolated", 100),
    ("activation", "over", 2_000),
    ("activation", "reachable", 50),
    ("activation", "unconfirmed", 10),
    ("answer", "add", 9_000),
    ("answer", "delete", 2_000),
    ("answer", "edit", 1_000),
    ("answer", "get", 3_000),
    ("answer", "get nothing", 900),
    ("answer", "volatile", 4_000),
    ("fault", "crash", 50),
    ("fault", "crash with a slow disk", 10),
    ("fault", "eviction", 40),
    ("fault", "isolation", 30),
    ("fault", "join", 15),
    ("fault", "leave", 4),
    ("fault", "loss", 20),
    ("fault", "lost disk", 2),
    ("fault", "missed commits", 8),
    ("fault", "move", 8),
    ("fault", "none for minutes", 1),
    ("fault", "one of all", 10),
    ("fault", "one way", 10),
    ("fault", "outage", 6),
    ("fault", "repair", 1),
    ("fault", "slow disk", 20),
    ("file", "checkpoint", 700),
    ("file", "read", 250),
    ("message", "anti-entropy", 20_000),
    ("message", "chain", 10_000),
    ("message", "directory", 14_000),
    ("message", "epoch", 10_000),
    ("message", "replication", 1_000_000),
    ("record", "absence", 4_000),
    ("record", "commit", 25_000),
    ("record", "copy", 600),
    ("record", "copy of a deletion", 100),
    ("record", "deletion", 5_000),
    ("record", "discard", 100),
    ("record", "forget", 4_000),
    ("record", "install", 100),
    ("record", "rewrite", 2_000),
    ("turn", "created again", 400),
    ("way", "forward", 15_000),
    ("way", "refuse", 10),
    ("way", "serve", 20_000),
];

/// Runs the first seeds without a broken rule, and returns what they have reached.
fn check_seeds(count: u64) -> Coverage {
    let mut coverage = Coverage::default();
    let run = |seed| Whole::run(seed, None);
    seeds::each(0..count, run, |seed, report| {
        assert_eq!(
            report.broken, None,
            "repeat with: cargo xtask simulate --whole --seed {seed}"
        );
        assert!(
            report.acknowledged >= 1_000 && report.configs >= 3,
            "seed {seed}: {report:?}"
        );
        coverage.add(&report.coverage);
        ControlFlow::Continue(())
    });
    coverage
}

#[test]
fn whole_clusters_lose_nothing_and_come_together_again() {
    check_seeds(2);
}

#[test]
fn slow_whole_clusters_reach_every_event() {
    let coverage = check_seeds(SEEDS);
    println!("{}", coverage.table());
    assert_eq!(coverage.missed(FLOORS), [""; 0], "{}", coverage.table());
}

#[test]
fn a_join_costs_a_few_messages_for_each_slot() {
    for seed in 0..3 {
        let recovery = Whole::join_past_a_member(seed, None).unwrap();
        println!("{recovery:?}");
        assert!(
            recovery.cost.messages <= 5 * 4096 && recovery.cost.bytes <= 1 << 20,
            "{recovery:?}"
        );
    }
}

#[test]
fn a_partition_heals_soon_and_for_a_few_messages_for_each_slot() {
    for seed in 0..3 {
        let recovery = Whole::heal_a_partition(seed, None).unwrap();
        println!("{recovery:?}");
        assert!(recovery.seconds <= 10, "{recovery:?}");
        assert!(
            recovery.cost.messages <= 8 * 4096 && recovery.cost.bytes <= 2 << 20,
            "{recovery:?}"
        );
    }
}

#[test]
fn steady_writes_do_not_look_like_lag() {
    let cost = Whole::write_steadily(0).unwrap();
    assert!(cost.messages <= 60 * 20, "{cost:?}");
}

#[test]
fn an_idle_host_sends_three_summaries_a_round_in_a_large_cluster() {
    let cost = Whole::stay_idle(0, 8).unwrap();
    // The configuration's number is compared once a second, too.
    assert!(cost.messages <= 3 * 121 + 61, "{cost:?}");
}

#[test]
fn a_replica_catches_up_although_summaries_were_skipped() {
    for (seed, is_isolated) in [(0, true), (1, false), (2, false)] {
        assert_eq!(Whole::miss_commits_while_idle(seed, is_isolated, None), Ok(1), "{seed}");
    }
}

#[test]
fn slow_a_replica_that_misses_commits_while_idle_is_found() {
    let broken = Whole::miss_commits_while_idle(1, false, Some(Rule::NoRepair)).unwrap_err();
    assert!(broken.starts_with("replicas catch up"), "{broken}");
}

#[test]
fn slow_a_storm_of_configurations_is_found() {
    let broken = Whole::join_past_a_member(0, Some(Rule::Unthrottled)).unwrap_err();
    assert!(broken.starts_with("no storms"), "{broken}");
}

#[test]
fn slow_a_replica_that_stays_behind_is_found() {
    let broken = Whole::run(0, Some(Rule::NoRepair)).broken.unwrap();
    assert!(broken.starts_with("replicas catch up"), "{broken}");
}

fn check_found(rule: Rule, first: u64) {
    let seeds = first..first + SEEDS_OF_A_RULE;
    let found = seeds
        .clone()
        .find_map(|seed| Some((seed, Whole::run(seed, Some(rule)).broken?)));
    println!("{found:?}");
    assert!(
        found.is_some(),
        "{rule:?} is broken, and the seeds {seeds:?} don't show it"
    );
}

/// Checks that a script fails with the rule broken, and passes otherwise.
fn check_script_finds(rule: Rule, script: fn(u64, Option<Rule>) -> Result<(), Broken>) {
    let found = (0..SEEDS).find_map(|seed| Some((seed, script(seed, Some(rule)).err()?)));
    println!("{found:?}");
    let (seed, _) = found.unwrap_or_else(|| panic!("{rule:?} is broken, and its script doesn't show it"));
    assert_eq!(script(seed, None), Ok(()));
}

#[test]
fn slow_a_journal_that_is_ahead_of_the_log_is_found() {
    check_script_finds(Rule::JournalAhead, Whole::crash_after_a_rewrite);
}

#[test]
fn slow_grains_that_are_taken_out_before_the_journal_says_so_are_found() {
    check_script_finds(Rule::TakenOutFirst, Whole::crash_while_discarding);
}

#[test]
fn slow_a_write_that_shares_a_sector_with_durable_commits_is_found() {
    check_script_finds(Rule::SharedSector, Whole::cut_power_while_writing);
}

#[test]
fn power_cuts_of_three_hosts_lose_no_acknowledged_write() {
    let seeds = if std::env::var_os("GRANARY_SOAK").is_some() {
        100
    } else {
        2
    };
    for seed in 0..seeds {
        assert_eq!(Whole::cut_power_while_writing(seed, None), Ok(()), "seed {seed}");
    }
}

#[test]
fn slow_a_start_that_does_not_see_deletions_is_found() {
    check_found(Rule::UnreadDeletion, 0);
}

#[test]
fn slow_answers_that_no_quorum_has_confirmed_are_found() {
    check_script_finds(Rule::UnaskedRead, Whole::read_after_a_takeover);
}

#[test]
fn slow_a_group_of_ballots_that_is_believed_for_too_long_is_found() {
    check_script_finds(Rule::StaleGroup, Whole::read_after_a_takeover);
}

#[test]
fn slow_an_epoch_that_survives_a_takeover_is_found() {
    check_script_finds(Rule::StaleEpoch, Whole::read_by_epoch_after_a_takeover);
}

#[test]
fn slow_an_epoch_that_is_newer_than_the_last_confirmation_is_found() {
    check_script_finds(Rule::EarlyEpoch, Whole::read_by_epoch_after_a_takeover);
}

#[test]
fn slow_a_straggler_that_is_given_an_outdated_state_is_found() {
    check_script_finds(Rule::OldImage, Whole::serve_on_a_former_replica);
}

#[test]
fn slow_an_image_that_is_taken_for_another_of_the_same_number_is_found() {
    check_found(Rule::SameNumber, 1);
}

#[test]
fn slow_a_vote_with_a_part_of_its_memory_is_found() {
    check_found(Rule::KeptIdentity, 11);
}

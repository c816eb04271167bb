//! Hosts that are only slow stay members, while silent hosts and links are soon given up.

use std::sync::Arc;
use std::time::{Duration, Instant};

use granary_tests::seed::{self, Random};
use granary_tests::{Cluster, soak};

use crate::deaths::{DECLARED_DEAD, SUSPECTED};
use crate::targets::Targets;
use crate::writers::{self, Writers};

/// Keeps three hosts writing while `disturb` runs, and checks that none of them was taken for dead or stalled.
fn check_all_stay(cluster: &Cluster, disturb: impl FnOnce(Duration)) {
    cluster.deploy("counter");
    let writers = Writers::start(cluster, 8, 6, &mut Random::new(seed::of_this_run()));
    writers.until_all_get_on(10);
    disturb(Duration::from_secs(soak::or(3, 600)));
    let (acknowledged, failures) = (writers.acknowledged(), writers.failures());
    let ledger = writers.stop();
    let logs: String = cluster.hosts.iter().map(|host| host.log()).collect();
    let [suspicions, deaths, withdrawals] =
        [SUSPECTED, DECLARED_DEAD, "has withdrawn"].map(|it| logs.matches(it).count());
    let figure = format!(
        "{acknowledged} writes, {} failed; {suspicions} suspicions, {deaths} deaths, {withdrawals} withdrawals",
        failures.len()
    );
    soak::measured(&figure, deaths + withdrawals == 0);
    writers::check(cluster, ledger);
}

#[test]
fn slow_links_with_long_and_uneven_delays_remove_no_host() {
    let cluster = Cluster::start_apart(3);
    check_all_stay(&cluster, |time| {
        cluster.network.as_ref().unwrap().delay(20..220);
        std::thread::sleep(time);
    });
}

#[test]
fn slow_full_cpu_load_removes_no_host() {
    // An ordinary run has other tests for load, which more of it would only slow down.
    let loops = soak::or(0, 4 * std::thread::available_parallelism().unwrap().get());
    check_all_stay(&Cluster::start(3), |time| {
        let began = Instant::now();
        std::thread::scope(|threads| {
            (0..loops).for_each(|_| _ = threads.spawn(|| while began.elapsed() < time {}));
        });
    });
}

/// Measures the longest time for which a writer at the first two hosts gets no write through.
fn check_outage(name: &str, fault: fn(&Cluster), heal: fn(&Cluster)) {
    let mut random = Random::new(seed::of_this_run());
    let round = |_| {
        let cluster = Cluster::start_apart(3);
        cluster.deploy("counter");
        let targets = Arc::new(Targets::new(&cluster));
        targets.spare(&cluster, 2);
        let writers = Writers::start_at(targets, 4, 6, &mut random);
        writers.until_all_get_on(30);
        // Spreads the faults over a cycle of probes.
        std::thread::sleep(Duration::from_millis(random.below(1_000)));
        writers.take_longest();
        fault(&cluster);
        writers.until_all_get_on(30);
        let longest = writers.take_longest();
        heal(&cluster);
        writers::check(&cluster, writers.stop());
        longest
    };
    let mut outages: Vec<Duration> = (0..soak::or(1, 9)).map(round).collect();
    outages.sort_unstable();
    let figure = format!("{name} costs writers {outages:?}");
    soak::measured(&figure, outages[outages.len() / 2] <= Duration::from_secs(2));
}

#[test]
fn slow_writers_get_past_a_frozen_host() {
    check_outage("a frozen host", |it| it.freeze(2, true), |it| it.freeze(2, false));
}

#[test]
fn slow_writers_get_past_a_cut_link() {
    let cut = |cluster: &Cluster| {
        for (from, to) in [(0, 2), (2, 0)] {
            cluster.network.as_ref().unwrap().cut(from, to);
        }
    };
    check_outage("a cut link", cut, |it| it.network.as_ref().unwrap().heal());
}

//! Hosts that are only slow stay members.

use std::time::{Duration, Instant};

use granary_tests::seed::{self, Random};
use granary_tests::{Cluster, soak};

use crate::deaths::{DECLARED_DEAD, SUSPECTED};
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
fn links_with_long_and_uneven_delays_remove_no_host() {
    let cluster = Cluster::start_apart(3);
    check_all_stay(&cluster, |time| {
        cluster.network.as_ref().unwrap().delay(20..220);
        std::thread::sleep(time);
    });
}

#[test]
fn full_cpu_load_removes_no_host() {
    // An ordinary run has other tests for load, which more of it would only slow down.
    let loops = soak::or(0, 4 * std::thread::available_parallelism().unwrap().get());
    check_all_stay(&Cluster::start(3), |time| {
        let began = Instant::now();
        std::thread::scope(|threads| {
            (0..loops).for_each(|_| _ = threads.spawn(|| while began.elapsed() < time {}));
        });
    });
}

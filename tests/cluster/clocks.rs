//! Wall clocks that jump by hours while hosts serve: no promise depends on them, and certificates follow them.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use granary_tests::seed::{self, Random};
use granary_tests::{Cluster, cli, courier, wait};
use serde_json::json;

use crate::targets::Targets;
use crate::writers::{self, Writers};

const HOUR: i64 = 60 * 60;

/// Three hosts whose wall clocks are set by this test.
struct Clocks {
    cluster: Cluster,
}

impl Clocks {
    fn start() -> Clocks {
        let mut cluster = Cluster::start(3);
        for guest in ["counter", "probe", "courier"] {
            cluster.deploy(guest);
        }
        for host in &mut cluster.hosts {
            assert!(host.stop().success());
            host.bend_clock();
            host.start_again();
        }
        cluster.settle();
        Clocks { cluster }
    }

    fn set(&self, at: usize, hours: i64) {
        self.cluster.hosts[at].set_clock(hours * HOUR);
    }

    fn set_all(&self, hours: i64) {
        (0..3).for_each(|at| self.set(at, hours));
    }

    /// Starts a host again, so that all have to show each other their certificates.
    fn restart(&mut self, at: usize) {
        assert!(self.cluster.hosts[at].stop().success());
        self.cluster.hosts[at].start_again();
    }
}

/// All clocks jump together, as with one source of time; or one jumps alone.
#[test]
fn slow_clocks_that_jump_by_hours_either_way_fail_no_call_and_keep_no_host_out() {
    let mut random = Random::new(seed::of_this_run());
    let mut clocks = Clocks::start();
    let targets = Arc::new(Targets::new(&clocks.cluster));
    targets.spare(&clocks.cluster, 2);
    let writers = Writers::start_at(targets.clone(), 4, 6, &mut random);
    writers.until_all_get_on(10);
    // Earlier certificates have expired, or don't hold yet, after each jump.
    for hours in [40, -40, 0] {
        clocks.set_all(hours);
        wait::until_equal("guests are told the same", hours, || hours_ahead(&clocks.cluster));
        writers.until_all_get_on(10);
        clocks.restart(2);
        clocks.cluster.settle();
        writers.until_all_get_on(10);
    }
    // A clock that is wrong by less than a day keeps no host out.
    for hours in [20, -20] {
        clocks.set(0, hours);
        writers.until_all_get_on(10);
        clocks.restart(2);
        clocks.cluster.settle();
        writers.until_all_get_on(10);
    }
    clocks.set_all(0);
    assert_eq!(writers.failures(), [""; 0], "no clock fails a call");
    writers::check(&clocks.cluster, writers.stop());
    a_host_that_starts_days_behind_is_back_once_its_clock_is_right(&mut clocks);
}

#[test]
fn a_host_that_is_far_from_the_majority_fires_nothing_early_and_says_so() {
    let mut clocks = Clocks::start();
    let host = &clocks.cluster.hosts[2];
    courier::call(host, "a", "schedule", json!(["later", { "after": 1_800_000 }, 0])).expect(200);
    clocks.cluster.migrate(2, "courier/a", 2);
    clocks.set(2, 1);
    for is_restarted in [false, true] {
        if is_restarted {
            clocks.restart(2);
        }
        let host = &clocks.cluster.hosts[2];
        host.until_metric("granary_clock_wrong", 1.0);
        assert!(
            cli::granary(host, &["status"])
                .ok()
                .contains("ahead; using the time of the cluster's majority")
        );
        assert_eq!(courier::read(host, "a", "count"), 0);
    }
    clocks.set(1, -1);
    clocks.cluster.hosts[1].until_metric("granary_clock_disputed", 1.0);
    let reply = clocks.cluster.hosts[1].client().call("counter/a/add", "[1]");
    assert_eq!(reply.integer(), 1, "without a majority, work goes on");
}

/// A machine that boots without knowing the time, and learns it later.
fn a_host_that_starts_days_behind_is_back_once_its_clock_is_right(clocks: &mut Clocks) {
    let refused = |clocks: &Clocks| {
        clocks.cluster.hosts[0].view()["cluster"]["connections_refused"]
            .as_u64()
            .unwrap()
    };
    let before = refused(clocks);
    clocks.set(2, -72);
    clocks.restart(2);
    wait::until("the others refuse it", || (refused(clocks) > before + 2).then_some(()));
    assert!(!clocks.cluster.is_settled());
    clocks.set(2, 0);
    clocks.cluster.settle();
}

/// By how many hours guests' clocks are ahead of this test's.
fn hours_ahead(cluster: &Cluster) -> i64 {
    let reply = wait::until("a guest answers", || {
        let reply = cluster.hosts[0].client().call("probe/clock/now_ms", "[]");
        (reply.status == 200).then_some(reply)
    });
    let here = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    let ahead_s = (reply.integer() - i64::try_from(here).unwrap()) as f64 / 1000.0;
    (ahead_s / HOUR as f64).round() as i64
}

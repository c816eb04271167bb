//! Grains leave a host that has more than the others, and come to where their calls go; nobody notices.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use granary_tests::{Cluster, Host, wait};
use serde_json::json;

/// Memory is a load that doesn't depend on how busy this machine is.
const BUDGET: &str = "256MiB";
const GRAINS: usize = 32;
/// Bytes of each grain. Together they're half of a host's budget, and the host's own memory is a quarter. With more, grains
/// would leave memory before they could migrate.
const EACH: usize = 3_900_000;

#[test]
fn a_host_whose_memory_is_nearly_full_gives_grains_to_the_others() {
    let cluster = Cluster::start_balanced(3, &["--memory-budget", BUDGET]);
    cluster.deploy("probe");
    let (full, path) = (&cluster.hosts[0], |grain: usize, method: &str| {
        format!("probe/b{grain}/{method}")
    });
    let mut client = full.client();
    for grain in 0..GRAINS {
        client.call(&path(grain, "add"), &format!("[{grain}]")).expect(200);
        cluster.migrate(0, &format!("probe/b{grain}"), 0);
    }
    // Only now, because a full host evicts and migrates grains by itself, which would race with the commands above.
    for grain in 0..GRAINS {
        client.call(&path(grain, "fill"), &format!("[{EACH}, 1]")).expect(200);
    }
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        // Only grains that are called count: others leave a full memory by themselves.
        scope.spawn(|| {
            let mut client = cluster.hosts[1].client();
            let began = Instant::now();
            while !is_over.load(Ordering::Relaxed) && began.elapsed() < 2 * wait::PATIENCE {
                (0..GRAINS).for_each(|grain| {
                    let value = client.call(&path(grain, "get"), "").expect(200).json();
                    assert_eq!(value, json!(grain));
                });
            }
        });
        let given = wait::until("grains migrate", || {
            let given = full.metric("granary_balanced_total").unwrap();
            (given > 0.0).then_some(given)
        });
        assert!(given < GRAINS as f64, "not all of them");
        let moved = wait::until("another host knows why", || {
            let found = cluster.hosts[1].client().fetch("/v1/cluster/balance").value();
            found["grains"].get(0).cloned()
        });
        assert_eq!((&moved["type"], &moved["why"]), (&json!("probe"), &json!("memory")));
        is_over.store(true, Ordering::Relaxed);
    });
}

#[test]
fn slow_grains_come_to_where_their_callers_are() {
    const CALLERS: usize = 12;
    const CALLEES: usize = 4;
    let cluster = Cluster::start_balanced(3, &[]);
    cluster.deploy("probe");
    let mut client = cluster.hosts[0].client();
    let mut round = || {
        for (caller, callee) in (0..CALLERS * CALLEES).map(|at| (at % CALLERS, at / CALLERS)) {
            let call = json!(["probe", format!("callee-{caller}-{callee}"), "add", [1]]);
            let outcome = client.call(&format!("probe/caller-{caller}/call"), &call.to_string());
            assert_eq!(outcome.expect(200).json()["code"], json!("ok"));
        }
    };
    let remote = || -> u64 {
        let count = |host: &Host| host.counted("granary_cluster_grain_calls_total", "host", "other");
        cluster.hosts.iter().map(count).sum()
    };
    let mut share = || {
        let before = remote();
        round();
        (remote() - before) as f64 / (CALLERS * CALLEES) as f64
    };
    let first = share();
    assert!(first > 0.3, "hashing leaves two thirds on other hosts: {first}");
    let patience = 2 * wait::PATIENCE;
    wait::within(patience, "few calls go to other hosts", || {
        (share() <= 0.2).then_some(())
    });
}

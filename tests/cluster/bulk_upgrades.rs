//! All grains of a type are upgraded to its current revision, whichever host keeps them and whichever is asked.

use std::time::Duration;

use granary_tests::{Cluster, Request, built, wait};
use serde_json::Value;

const GRAINS: usize = 400;
/// [`FAILING`] grains can't be upgraded, each in one of these ways, which the guest reads from the key.
const FAILURES: [&str; 3] = ["trap", "error", "check"];
const FAILING: usize = 30;
/// The figures `moved`, `failed` and `left` at the end.
const END: [u64; 3] = [(GRAINS - FAILING) as u64, FAILING as u64, 0];
/// The longest time until a host on a busy machine notices another's death and upgrades that host's grains.
const TAKEOVER_MOST: Duration = Duration::from_secs(60);

#[test]
fn slow_every_host_upgrades_its_share_and_one_that_dies_leaves_it_to_the_others() {
    let mut cluster = Cluster::start(4);
    fill(&cluster);
    deploy(&cluster, "shape-2");
    begin(&cluster, 0);
    cluster.hosts[3].kill();
    for at in 0..3 {
        let what = "those that are left have upgraded all";
        wait::within(TAKEOVER_MOST, what, || (ended(&cluster, at) == Some(END)).then_some(()));
    }
    // The fourth host is back, and its share is counted as well.
    cluster.hosts[3].start_again();
    cluster.settle();
    begin(&cluster, 3);
    for at in 0..4 {
        wait::until_equal("all are upgraded", Some(END), || ended(&cluster, at));
    }
    let listed = &cluster.hosts[1].client().fetch("/v1/modules/shape/upgrade").value()["failures"];
    assert_eq!(listed.as_array().unwrap().len(), FAILING, "{listed}");
    for number in 0..GRAINS {
        let path = format!("/v1/grains/shape/{}", key(number));
        let status = cluster.hosts[number % 4].client().fetch(&path).value();
        let expected = if number < FAILING { 1 } else { 2 };
        assert_eq!(status["revision"], expected, "{}: {status}", key(number));
    }
}

#[test]
fn slow_a_dry_run_tries_every_grain_once_whichever_hosts_have_it() {
    // With four hosts, none has a replica of every grain.
    let cluster = Cluster::start(4);
    deploy(&cluster, "shape-1");
    for number in 0..FAILING + 10 {
        let path = format!("shape/{}/add", key(number));
        cluster.hosts[0].client().call(&path, "[1]").expect(200);
    }
    let module = built::module_bytes("shape-2");
    let request = Request::dry_run("shape", &module, "");
    // A replica outside a commit's quorum receives it a moment later.
    let expected = serde_json::json!([true, FAILING + 10, FAILING, []]);
    wait::until_equal("all grains are tried", expected, || {
        let report = cluster.hosts[1].client().send(&request).value()["types"][0]["check"].take();
        ["complete", "checked", "failed", "drops"]
            .iter()
            .map(|name| report[name].clone())
            .collect()
    });
    assert_eq!(
        cluster.hosts[2].client().fetch("/v1/modules/shape").value()["revision"],
        1
    );
}

fn key(number: usize) -> String {
    match number {
        number if number < FAILING => format!("k{number}-{}", FAILURES[number % FAILURES.len()]),
        number => format!("k{number}"),
    }
}

/// Adds to every key once, so that each grain has a state.
fn fill(cluster: &Cluster) {
    deploy(cluster, "shape-1");
    for number in 0..GRAINS {
        let mut client = cluster.hosts[number % cluster.hosts.len()].client();
        client.call(&format!("shape/{}/add", key(number)), "[1]").expect(200);
    }
}

fn deploy(cluster: &Cluster, module: &str) {
    let reply = cluster.hosts[0].client().deploy("shape", &built::module_bytes(module));
    reply.expect(201);
}

/// Has all grains upgraded. Asks again while the hosts don't agree yet on their cluster's members.
fn begin(cluster: &Cluster, at: usize) {
    let upgrade = Request::new("POST", "/v1/modules/shape/upgrade");
    wait::until("the upgrade begins", || {
        let reply = cluster.hosts[at].client().send(&upgrade);
        match reply.status {
            503 => None,
            _ => Some(reply.expect(202).status),
        }
    });
}

/// The figures of a bulk upgrade that has ended, as one host tells them.
fn ended(cluster: &Cluster, at: usize) -> Option<[u64; 3]> {
    let reply = cluster.hosts[at].client().fetch("/v1/modules/shape/upgrade");
    if reply.status == 503 {
        return None;
    }
    let status: Value = reply.expect(200).json();
    let is_over = status["running"] == false;
    is_over.then(|| ["moved", "failed", "left"].map(|name| status[name].as_u64().unwrap()))
}

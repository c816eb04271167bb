//! Messages and schedules in a cluster whose hosts die, freeze and hand grains over.

use granary_tests::courier::{self, call, check_numbered, read, send, until_received};
use granary_tests::{Cluster, Request, cli, payer, wait};
use serde_json::json;

fn start() -> Cluster {
    let cluster = Cluster::start(3);
    cluster.deploy("courier");
    cluster
}

/// Places the sender on host 0 and the receiver on host 1, and returns once a burst has started to arrive.
fn start_burst(cluster: &Cluster) {
    let host = &cluster.hosts[2];
    let before = read(host, "r", "count");
    for key in ["s", "r"] {
        call(host, key, "set_broken", json!([false])).expect(200);
    }
    cluster.migrate(2, "courier/s", 0);
    cluster.migrate(2, "courier/r", 1);
    call(host, "s", "send_numbered", json!(["r", 600])).expect(200);
    wait::until("a batch is under way", || {
        (read(host, "r", "count") != before).then_some(())
    });
}

/// Waits without touching the sender, so that only its replicas' due indexes can wake it.
fn until_count(cluster: &Cluster, count: u64) {
    wait::until_equal("all have arrived", json!(count), || {
        read(&cluster.hosts[2], "r", "count")
    });
    check_numbered(&cluster.hosts[2], &["s"], "r");
}

#[test]
fn messages_arrive_once_and_in_order_through_migrations_and_a_frozen_sender() {
    let cluster = start();
    start_burst(&cluster);
    for (grain, to) in [("r", 2), ("s", 1), ("r", 0), ("s", 2)] {
        cluster.migrate(2, &format!("courier/{grain}"), to);
    }
    until_count(&cluster, 600);
    start_burst(&cluster);
    cluster.freeze(0, true);
    until_count(&cluster, 1200);
    cluster.freeze(0, false);
    cluster.settle();
    call(&cluster.hosts[2], "s", "send_numbered", json!(["r", 1])).expect(200);
    until_count(&cluster, 1201);
}

#[test]
fn smoke_schedules_client_messages_and_dead_letters_survive_their_host() {
    let mut cluster = start();
    let host = &cluster.hosts[2];
    call(host, "a", "record", json!([0])).expect(200);
    cluster.migrate(2, "courier/a", 0);
    host.client()
        .send(&send("courier/a/set_broken", json!(["no flag"])))
        .expect(202);
    courier::until_drained(host, "courier/a");
    call(host, "a", "schedule", json!(["once", { "after": 1000 }, 1])).expect(200);
    host.client()
        .send(&send("courier/a/fan_out?delay=1s", json!(["r", 30, 2])))
        .expect(202);
    cluster.hosts[0].kill();
    let host = &cluster.hosts[2];
    (0..30).for_each(|index| until_received(host, &format!("r{index}"), json!([2])));
    until_received(host, "a", json!([0, 1]));
    let page = host.client().fetch("/v1/dead-letters").value();
    assert_eq!(page["dead_letters"][0]["method"], "set_broken");
    let dropped = host
        .client()
        .send(&Request::new("DELETE", "/v1/dead-letters/courier/a"));
    assert_eq!(dropped.value()["count"], 1);
}

#[test]
fn slow_a_host_that_joins_later_gets_the_schedules_with_the_grains() {
    let mut cluster = Cluster::start(1);
    cluster.deploy("courier");
    call(&cluster.hosts[0], "a", "schedule", json!(["tick", { "every": 100 }, 1])).expect(200);
    let sleeping = call(
        &cluster.hosts[0],
        "b",
        "schedule",
        json!(["x", { "after": 3_600_000 }, 1]),
    )
    .value();
    cluster.join();
    cluster.join();
    cluster.settle();
    // Hosts fetch modules in the background, and so far the first may have the only copy.
    cluster.deploy("courier");
    cluster.hosts[0].kill();
    let host = &cluster.hosts[1];
    let runs = read(host, "a", "count").as_u64().unwrap();
    wait::until("it keeps running", || {
        (read(host, "a", "count").as_u64() > Some(runs + 2)).then_some(())
    });
    assert_eq!(read(host, "b", "schedules"), sleeping);
}

#[test]
fn slow_the_record_of_a_failed_turn_crosses_hosts_and_survives_a_fail_over() {
    let mut cluster = Cluster::start(3);
    cluster.deploy("payer");
    for (key, to) in [("order", 0), ("card", 1), ("relay", 1), ("fee", 2), ("bank", 2)] {
        payer::set_mode(&cluster.hosts[2], key, "works");
        cluster.migrate(2, &format!("payer/{key}"), to);
    }
    let fail_over = |cluster: &mut Cluster| {
        cluster.hosts[0].kill();
        cluster.hosts[0].start_again();
        cluster.settle();
    };
    payer::a_payment_survives_a_long_outage(&mut cluster, |cluster| &cluster.hosts[2], fail_over);
}

#[test]
fn slow_a_delivery_does_not_wait_for_a_callee_without_a_quorum() {
    let mut cluster = Cluster::start(5);
    cluster.deploy("payer");
    let ids: Vec<String> = (0..5).map(|at| cluster.id(at)).collect();
    let replicas = |key: &str| -> Vec<usize> {
        let status = cluster.hosts[0].client().fetch(&format!("/v1/grains/payer/{key}"));
        let hosts: Vec<String> = serde_json::from_value(status.value()["replicas"].clone()).unwrap();
        (0..5).filter(|at| hosts.contains(&ids[*at])).collect()
    };
    let dead = replicas("bank")[..2].to_vec();
    // Such a grain calls `bank` in `activate`, and keeps the text of the error.
    let mut keys = (0..).map(|number| format!("new{number}"));
    let key = keys.find(|key| !dead.iter().all(|at| replicas(key).contains(at)));
    let (key, alive) = (key.unwrap(), (0..5).find(|at| !dead.contains(at)).unwrap());
    dead.iter().for_each(|at| cluster.hosts[*at].kill());

    let host = &cluster.hosts[alive];
    let message = send(&format!("payer/{key}/try_to_pay"), json!([])).header("idempotency-key", "1");
    wait::until("the message is accepted", || {
        (host.client().send(&message).status == 202).then_some(())
    });
    payer::until_dead(host, &key);
    let log = cli::granary(host, &["logs", &format!("payer/{key}")]).stdout;
    let first = log.lines().find(|line| line.contains("was undone")).unwrap_or_default();
    assert!(first.contains("most replicas of `payer/bank` are down"), "{log}");
}

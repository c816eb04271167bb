//! Calls that one WebSocket pipelines to one grain.

use granary_tests::postgres::{self, Postgres};
use granary_tests::streams::Socket;
use granary_tests::{Cluster, Host, courier, wait};
use serde_json::{Value, json};

const BURST: u64 = 300;

/// Records `first..first + BURST`, each with a key and after the one before.
fn send_burst(socket: &mut Socket, key: &str, first: u64) {
    for id in first..first + BURST {
        let fields = json!({"args": [id], "idempotency_key": id.to_string(), "after": id - 1});
        socket.request("call", id, &format!("courier/{key}/record"), fields);
    }
}

fn expect_results(socket: &mut Socket, ids: std::ops::Range<u64>) {
    ids.for_each(|id| assert_eq!(socket.expect("result")["id"], id));
}

fn received(host: &Host, key: &str) -> Value {
    host.served(&format!("courier/{key}/received"), "[]").value()
}

/// `writes` is the metric that counts a host's writes to its storage.
fn check_shared_writes(cluster: &Cluster, writes: &str) {
    cluster.deploy("courier");
    for (through, host) in cluster.hosts.iter().enumerate() {
        let (key, mut socket, mut next) = (through.to_string(), Socket::open(host), 1);
        courier::call(host, &key, "set_broken", json!([false])).expect(200);
        cluster.migrate(0, &format!("courier/{key}"), 0);
        let writes = || cluster.hosts[0].metric(writes).unwrap();
        wait::until("calls share the writes of their commits", || {
            let before = writes();
            send_burst(&mut socket, &key, next);
            expect_results(&mut socket, next..next + BURST);
            next += BURST;
            (writes() - before < BURST as f64 / 2.0).then_some(())
        });
        assert_eq!(received(host, &key), json!(Vec::from_iter(1..next)));
    }
}

#[test]
fn slow_calls_share_syncs_through_any_host() {
    if !postgres::is_selected() {
        check_shared_writes(&Cluster::start(3), "granary_log_groups_total");
    }
}

#[test]
fn slow_calls_share_database_transactions_through_any_host() {
    if !postgres::is_there("slow_calls_share_database_transactions_through_any_host") {
        return;
    }
    let postgres = Postgres::start();
    let url = postgres.url(&postgres.create());
    let start = || Host::start_with(&["--storage", &url, "--no-balance"]);
    let mut cluster = Cluster::of(start);
    cluster.hosts.push(start());
    cluster.settle();
    check_shared_writes(&cluster, "granary_database_appends_total");
}

#[test]
fn calls_keep_their_order_while_their_grain_moves_and_its_host_dies() {
    let mut cluster = Cluster::start(3);
    cluster.deploy("courier");
    let (mut socket, mut next) = (Socket::open(&cluster.hosts[0]), 1);
    for to in [Some(1), Some(0), Some(2), Some(1), None] {
        send_burst(&mut socket, "a", next);
        expect_results(&mut socket, next..next + 1);
        match to {
            Some(to) => _ = cluster.migrate(0, "courier/a", to),
            None => cluster.hosts[1].kill(),
        }
        expect_results(&mut socket, next + 1..next + BURST);
        next += BURST;
    }
    assert_eq!(received(&cluster.hosts[0], "a"), json!(Vec::from_iter(1..next)));
}

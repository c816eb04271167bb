//! Guests' HTTP requests when grains migrate and hosts die, against a server that each test starts.

use std::collections::{BTreeMap, BTreeSet};

use granary_tests::cli::granary;
use granary_tests::fetcher::{fetch, results, until_done};
use granary_tests::secrets::{self, Key, SECRET};
use granary_tests::web_server::{Received, WebServer};
use granary_tests::{Cluster, wait};
use serde_json::{Value, json};

/// A cluster whose grain `fetcher/a` has one request of each kind waiting for its response.
fn with_pending_requests() -> (Cluster, WebServer) {
    let (cluster, server) = (Cluster::start(3), WebServer::start(|_, _| (200, Vec::new())));
    cluster.deploy("fetcher");
    server.allow(&cluster.hosts[1], "fetcher");
    server.hold(true);
    for (path, at_most_once) in [("/again", false), ("/once", true)] {
        let request = json!({"url": server.url(path), "timeout_ms": 300_000, "at_most_once": at_most_once});
        fetch(&cluster.hosts[0], "a", request);
        server.keys(path, 1);
    }
    (cluster, server)
}

fn senders(cluster: &Cluster) -> Vec<usize> {
    let is_sending = |at: &usize| cluster.hosts[*at].metric("granary_outgoing_active") > Some(0.0);
    (0..cluster.hosts.len()).filter(is_sending).collect()
}

#[test]
fn a_migration_neither_repeats_nor_loses_a_request() {
    let (cluster, server) = with_pending_requests();
    cluster.migrate(0, "fetcher/a", (cluster.holder("fetcher/a") + 1) % 3);
    for host in &cluster.hosts {
        wait::until_equal("every replica watches", Some(2.0), || {
            host.metric("granary_outgoing_pending")
        });
    }
    server.hold(false);
    assert!(
        results(&cluster.hosts[2], "a", 2)
            .iter()
            .all(|result| result["status"] == 200)
    );
    until_done(&cluster.hosts);
    assert_eq!(["/again", "/once"].map(|path| server.received(path).len()), [1, 1]);
}

#[test]
fn another_host_takes_over_the_requests_of_a_dead_one() {
    let (mut cluster, server) = with_pending_requests();
    let [sender] = senders(&cluster)[..] else {
        panic!("one host sends both requests");
    };
    cluster.hosts[sender].kill();
    let keys = server.keys("/again", 2);
    let survivor = cluster.running().next().unwrap();
    assert_eq!(results(survivor, "a", 1)[0]["code"], "unknown");
    server.hold(false);
    assert_eq!(results(survivor, "a", 2)[1]["status"], 200);
    until_done(cluster.running());
    assert_eq!(server.keys("/again", 2), [keys[0].as_str(); 2]);
    assert_eq!(server.received("/once").len(), 1);
}

fn charge(request: &Received, _: usize) -> (u16, Vec<u8>) {
    let status = match serde_json::from_slice::<Value>(&request.body).unwrap()["card"].as_str() {
        _ if request.headers["authorization"] != format!("Bearer {SECRET}") => 401,
        Some("declined") => 402,
        _ => 201,
    };
    (status, Vec::new())
}

#[test]
fn checkout_charges_each_order_under_one_key_when_a_host_dies() {
    const ORDERS: usize = 12;
    let key = Key::of("a");
    let (mut cluster, server) = (Cluster::start_with(3, &key.flags()), WebServer::start(charge));
    cluster.deploy("checkout-stock");
    cluster.deploy("checkout-order");
    let first = &cluster.hosts[0];
    server.allow(first, "checkout-order");
    granary(
        first,
        &[
            "config",
            "set",
            "checkout-order",
            "payment-url",
            &server.url("/charges"),
        ],
    )
    .ok();
    secrets::set(first, "checkout-order", "payment-token", server.origin()).ok();
    first
        .client()
        .call("checkout-stock/book/restock", "[100, 1200]")
        .expect(200);
    let until = |cluster: &Cluster, path: &str, expected: Value| {
        let host = cluster.running().next().unwrap();
        wait::until_equal(path, expected, || {
            host.client().fetch(&format!("/v1/grains/{path}")).json()
        });
    };

    server.hold(true);
    for order in 0..ORDERS {
        let mut client = cluster.hosts[order % 3].client();
        client
            .call(&format!("checkout-order/{order}/place"), r#"["book", 2]"#)
            .expect(200);
        until(
            &cluster,
            &format!("checkout-order/{order}/status"),
            json!("AwaitingPayment"),
        );
        let card = json!([["visa", "declined"][order % 2]]).to_string();
        client.call(&format!("checkout-order/{order}/pay"), &card).expect(200);
    }
    server.keys("/charges", ORDERS);
    let sender = senders(&cluster)[0];
    cluster.hosts[sender].kill();
    server.hold(false);

    for order in 0..ORDERS {
        until(
            &cluster,
            &format!("checkout-order/{order}/status"),
            json!(["Paid", "Declined"][order % 2]),
        );
    }
    until(&cluster, "checkout-stock/book/available", json!(100 - ORDERS));
    let charges = server.received("/charges");
    let mut keys: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for charge in &charges {
        let order = serde_json::from_slice::<Value>(&charge.body).unwrap()["order"].to_string();
        keys.entry(order)
            .or_default()
            .insert(&charge.headers["idempotency-key"]);
    }
    assert!(charges.len() > ORDERS, "the dead host's charges were repeated");
    assert_eq!(keys.values().map(BTreeSet::len).collect::<Vec<_>>(), [1; ORDERS]);
    cluster.hosts.iter().for_each(secrets::assert_not_stored);
}

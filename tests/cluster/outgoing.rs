//! Guests' HTTP requests when grains migrate and hosts die, against a server that each test starts.

use std::collections::{BTreeMap, BTreeSet};

use granary_tests::cli::granary;
use granary_tests::fetcher::{fetch, results, until_done};
use granary_tests::secrets::{self, Key, SECRET};
use granary_tests::web_server::{ENDLESS, Received, WebServer};
use granary_tests::{Cluster, Host, tasks, wait};
use serde_json::{Value, json};

fn respond(request: &Received, _: usize) -> (u16, Vec<u8>) {
    match request.path.as_str() {
        "/endless" => (ENDLESS, b"word ".into()),
        _ => (200, Vec::new()),
    }
}

fn start() -> (Cluster, WebServer) {
    let (cluster, server) = (Cluster::start(3), WebServer::start(respond));
    cluster.deploy("fetcher");
    server.allow(&cluster.hosts[1], "fetcher");
    server.hold(true);
    (cluster, server)
}

/// Has the grain `fetcher/a` request `/once`, at most once, or another path. Returns when the server has the request.
fn request(cluster: &Cluster, server: &WebServer, path: &str) {
    let request = json!({"url": server.url(path), "timeout_ms": 300_000, "at_most_once": path == "/once"});
    fetch(&cluster.hosts[0], "a", request);
    server.keys(path, 1);
}

fn kill_a_sender(cluster: &mut Cluster) {
    let is_sending = |host: &&mut Host| host.metric("granary_outgoing_active") > Some(0.0);
    cluster.hosts.iter_mut().find(is_sending).unwrap().kill();
}

#[test]
fn slow_a_migration_neither_repeats_nor_loses_a_request() {
    let (cluster, server) = start();
    request(&cluster, &server, "/again");
    request(&cluster, &server, "/once");
    cluster.migrate(0, "fetcher/a", (cluster.holder("fetcher/a") + 1) % 3);
    // With a database there are no replicas, and only the new owner watches.
    let owner = &cluster.hosts[cluster.holder("fetcher/a")];
    let watches = |host: &&Host| !granary_tests::postgres::is_selected() || std::ptr::eq(*host, owner);
    for host in cluster.hosts.iter().filter(watches) {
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
    a_stream_ends_when_its_task_is_cancelled_on_another_host(&cluster, &server);
}

fn a_stream_ends_when_its_task_is_cancelled_on_another_host(cluster: &Cluster, server: &WebServer) {
    let request = json!({"url": server.url("/endless"), "timeout_ms": 300_000, "stream": true});
    let task = fetch(&cluster.hosts[0], "a", request);
    server.keys("/endless", 1);
    let is_idle = |host: &Host| host.metric("granary_outgoing_active") == Some(0.0);
    let holder = cluster.holder("fetcher/a");
    if !is_idle(&cluster.hosts[holder]) {
        cluster.migrate(0, "fetcher/a", (holder + 1) % 3);
    }
    tasks::control(&cluster.hosts[0], &task, "cancel").expect(200);
    assert_eq!(results(&cluster.hosts[0], "a", 3)[2]["code"], "cancelled");
    server.until_closed(1);
    until_done(&cluster.hosts);
}

#[test]
fn another_host_repeats_the_request_of_a_dead_one_with_the_same_key_unless_it_is_at_most_once() {
    let (mut cluster, server) = start();
    request(&cluster, &server, "/again");
    request(&cluster, &server, "/once");
    kill_a_sender(&mut cluster);
    let key = server.keys("/again", 2).remove(0);
    assert_eq!(results(cluster.running().next().unwrap(), "a", 1)[0]["code"], "unknown");
    server.hold(false);
    assert_eq!(results(cluster.running().next().unwrap(), "a", 2)[1]["status"], 200);
    until_done(cluster.running());
    assert_eq!(server.keys("/again", 2), [key.as_str(); 2]);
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
fn slow_checkout_charges_each_order_under_one_key_when_a_host_dies() {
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
        let card = format!("[{:?}]", ["visa", "declined"][order % 2]);
        client.call(&format!("checkout-order/{order}/pay"), &card).expect(200);
    }
    server.keys("/charges", ORDERS);
    kill_a_sender(&mut cluster);
    server.hold(false);

    for order in 0..ORDERS {
        until(
            &cluster,
            &format!("checkout-order/{order}/status"),
            ["Paid", "Declined"][order % 2].into(),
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

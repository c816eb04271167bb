//! Any host answers calls to all grains.

use std::time::Instant;

use granary_tests::{Cluster, Request, wait};
use serde_json::json;

use crate::circles::{Places, assert_told_at_once};

#[test]
fn smoke_any_host_takes_any_call_deploys_for_all_and_knows_of_all_grains() {
    let cluster = Cluster::start(3);
    cluster.hosts[1].deploy("counter");
    // The type is ready on all hosts that answer when the deploy on one returns.
    for key in 0..30 {
        for (at, host) in cluster.hosts.iter().enumerate() {
            let reply = host.client().call(&format!("counter/k{key}/add"), "[1]");
            assert_eq!(reply.integer(), at as i64 + 1);
        }
    }
    let holders: std::collections::BTreeSet<usize> =
        (0..30).map(|key| cluster.holder(&format!("counter/k{key}"))).collect();
    assert_eq!(holders.len(), 3, "grains are spread over all hosts: {holders:?}");
    for host in &cluster.hosts {
        let mut client = host.client();
        let keys = client.fetch("/v1/grains/counter?limit=10").value();
        assert_eq!(keys["keys"].as_array().unwrap().len(), 10, "{keys}");
        let status = client.fetch("/v1/grains/counter/k7?digest=true").value();
        assert_eq!(
            (&status["exists"], &status["seq"]),
            (&true.into(), &3.into()),
            "{status}"
        );
        assert_eq!(
            status["digest"],
            cluster.hosts[0]
                .client()
                .fetch("/v1/grains/counter/k7?digest=true")
                .value()["digest"]
        );
    }
}

#[test]
fn slow_grains_call_one_another_across_hosts_and_circles_are_refused_at_once() {
    let cluster = Cluster::start(3);
    cluster.deploy("counter");

    cluster.deploy("probe");
    for key in 0..20 {
        let from = &cluster.hosts[key % 3];
        let reply = from
            .client()
            .call(&format!("counter/from{key}/mirror"), &format!("[\"to{key}\"]"));
        reply.expect(200);
    }
    // Calls go from one host to another, and back to the grain that waits.
    let mut places = Places::new(&cluster);
    let mut told = Vec::new();
    for round in 0..15 {
        let [from, to] = [0, 1].map(|host| places.take((round + host) % 3));
        let back = json!(["probe", from, "add", [1]]);
        let mut client = cluster.hosts[(round / 3) % 3].client();
        let began = Instant::now();
        let call = json!(["probe", to, "call", back]).to_string();
        let outcome = client.call(&format!("probe/{from}/call"), &call).value();
        told.push(began.elapsed());
        assert_eq!(outcome["value"]["code"], "deadlock", "{outcome}");
        // The call didn't run, and nobody waits for its grain any more.
        assert_eq!(client.call(&format!("probe/{from}/add"), "[1]").integer(), 1);
    }
    assert_told_at_once(told);
    each_host_keeps_a_reply_that_may_be_old(&cluster);
    calls_without_state_run_where_they_come_in(&cluster);
    grains_that_prefer_it_are_activated_where_they_are_called_first(&cluster);
}

fn calls_without_state_run_where_they_come_in(cluster: &Cluster) {
    cluster.deploy("probe-stateless");
    for host in &cluster.hosts {
        let turns = || host.metric("granary_turns_total").expect("every host counts turns");
        let before = turns();
        for _ in 0..10 {
            assert_eq!(host.client().call("probe-stateless/one/count", "").integer(), 1);
        }
        assert_eq!(turns() - before, 10.0);
    }
    let all: Vec<String> = (0..9).map(|key| format!("far{key}")).collect();
    let added = cluster.hosts[0]
        .client()
        .call("probe-stateless/one/add_to", &json!([all]).to_string());
    assert_eq!(added.expect(200).json(), json!(vec![1; 9]));
}

fn each_host_keeps_a_reply_that_may_be_old(cluster: &Cluster) {
    let turns = || -> f64 {
        let turns = cluster.hosts.iter().map(|host| host.metric("granary_turns_total"));
        turns.map(|turns| turns.expect("every host counts turns")).sum()
    };
    let read_everywhere = || {
        for host in &cluster.hosts {
            assert_eq!(host.client().fetch("/v1/grains/probe/hot/recent").integer(), 0);
        }
    };
    read_everywhere();
    cluster.hosts[0].client().call("probe/hot/add", "[1]").expect(200);
    let before = turns();
    (0..100).for_each(|_| read_everywhere());
    assert_eq!(turns(), before, "no turn of the grain");
    for host in &cluster.hosts {
        let get = Request::new("GET", "/v1/grains/probe/hot/recent").header("granary-read", "fresh");
        assert_eq!(host.client().send(&get).integer(), 1);
    }
}

fn grains_that_prefer_it_are_activated_where_they_are_called_first(cluster: &Cluster) {
    cluster.deploy("presence-session");
    cluster.deploy("presence-player");
    for number in 0..12 {
        let path = format!("presence-session/s{number}/heartbeat");
        let mut client = cluster.hosts[number % 3].client();
        client.call(&path, &format!("[\"p{number}\", 1]")).expect(200);
        let session = cluster.holder(&format!("presence-session/s{number}"));
        let player = cluster.holder(&format!("presence-player/p{number}"));
        assert_eq!(player, session, "a player is with its session");
    }
}

#[test]
fn slow_a_one_way_link_is_relayed_and_shown_until_it_heals() {
    let cluster = Cluster::start_apart(3);
    cluster.deploy("counter");
    let add = || cluster.hosts[0].client().call("counter/far/add", "[1]");
    add().expect(200);
    cluster.migrate(0, "counter/far", 2);
    let [a, b, c] = [0, 1, 2].map(|at| cluster.id(at));
    let shown = |at: usize| cluster.hosts[at].view()["cluster"]["broken_links"].take();
    let mut broken = [(&a, &c), (&c, &a)];
    broken.sort();
    let broken = json!(broken.map(|(from, to)| json!({ "from": from, "to": to, "via": b })));

    let network = cluster.network.as_ref().unwrap();
    network.cut(2, 0);
    for at in 0..3 {
        wait::until_equal("every host shows the link", broken.clone(), || shown(at));
    }
    assert_eq!(add().expect(200).integer(), 2);
    assert_eq!(cluster.hosts[0].metric("granary_cluster_relayed_peers"), Some(1.0));
    assert!(cluster.hosts[1].metric("granary_cluster_relayed_bytes_total") > Some(0.0));

    network.heal();
    for at in 0..3 {
        wait::until_equal("the direct link is used again", json!([]), || shown(at));
    }
    assert_eq!(add().expect(200).integer(), 3);
}

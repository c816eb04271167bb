//! Streams on hosts that do not have their grain, while it is evicted, migrates, is upgraded and loses its host.

use granary_tests::streams::{Events, Socket, redeploy};
use granary_tests::{Cluster, Host, Request, wait};
use serde_json::json;

/// One host's subscription and live read.
struct Follower(Events, Events);

impl Follower {
    fn open(host: &Host) -> Follower {
        let mut events = Events::open(host, "/v1/events/courier/a/news");
        events.expect("ready");
        Follower(events, Events::open(host, "/v1/watch/courier/a/received"))
    }
}

/// Publishes the number `count`, and expects exactly that event and the new value everywhere.
fn announce(host: &Host, count: u64, followers: &mut [Follower]) {
    let request = Request::new("POST", "/v1/grains/courier/a/announce").header("idempotency-key", &count.to_string());
    let request = request.body(format!("[{count}]"));
    wait::until("the call succeeds", || {
        (host.client().send(&request).status == 200).then_some(())
    });
    for Follower(events, values) in followers {
        assert_eq!(events.expect(""), count);
        values.until(&json!(Vec::from_iter(1..=count)));
    }
}

#[test]
fn streams_on_every_host_survive_eviction_migration_a_deploy_and_a_crash() {
    let mut cluster = Cluster::start_with(3, &["--idle-timeout", "2s"]);
    cluster.deploy("courier");
    let mut followers: Vec<Follower> = cluster.hosts.iter().map(Follower::open).collect();
    announce(&cluster.hosts[0], 1, &mut followers);
    cluster.hosts[1].client().call("courier/a/point", "[0]").expect(200);
    followers
        .iter_mut()
        .for_each(|follower| assert_eq!(follower.0.expect(""), 0));
    for host in &cluster.hosts {
        wait::until_equal("streams keep no grain", Some(0.0), || {
            host.metric("granary_activations")
        });
    }
    announce(&cluster.hosts[1], 2, &mut followers);
    cluster.migrate(0, "courier/a", (cluster.holder("courier/a") + 1) % 3);
    announce(&cluster.hosts[2], 3, &mut followers);
    redeploy(&mut cluster.hosts[0].client(), "courier");
    announce(&cluster.hosts[0], 4, &mut followers);

    let holder = cluster.holder("courier/a");
    cluster.hosts[holder].kill();
    followers.remove(holder);
    announce(&cluster.hosts[(holder + 1) % 3], 5, &mut followers);

    // Pipelined calls keep their order through either host.
    for (key, host) in cluster.running().enumerate() {
        let mut socket = Socket::open(host);
        (0..40).for_each(|id| socket.request("call", id, "courier/a/record", json!({"args": [[key, id]]})));
        (0..40).for_each(|id| assert_eq!(socket.expect("result")["id"], id));
        let received = host.client().fetch("/v1/grains/courier/a/received").value();
        let expected: Vec<_> = (0..40).map(|id| json!([key, id])).collect();
        assert!(received.as_array().unwrap().ends_with(&expected), "{received}");
    }
}

#[test]
fn slow_the_polls_of_another_hosts_streams_do_not_hold_up_a_restart() {
    let cluster = Cluster::start(2);
    cluster.deploy("courier");
    let mut followers = [Follower::open(&cluster.hosts[1])];
    announce(&cluster.hosts[0], 1, &mut followers);
    cluster.hosts[0].restart();
    assert!(!cluster.hosts[0].log().contains("has stopped waiting"));
    announce(&cluster.hosts[0], 2, &mut followers);
}

//! Rows on replicas: a quorum of which one replica is behind, no quorum at all, commits that come late, and a drained host.

use std::time::Duration;

use granary_tests::indexes::feed::Table;
use granary_tests::indexes::{Members, items, keys, texts};
use granary_tests::query::ask;
use granary_tests::{Cluster, Host, Request, cli, wait};
use serde_json::json;

use super::{noted, remove};

#[test]
fn a_replica_that_is_behind_is_not_believed_and_one_alone_is_incomplete() {
    let (mut cluster, mut table) = (Cluster::start(3), Table::default());
    let members = Members::deployed(&cluster.hosts, "member");
    for key in ["ann", "bob", "cy"] {
        members.set(key, Some(key), "red", 1);
    }
    assert_eq!(table.catch_up(&members).len(), 3);
    assert!(cluster.hosts[2].stop().success());
    let members = Members::on(&cluster.hosts, "member");
    members.set("ann", Some("anna"), "blue", 2);
    members.delete("bob");
    members.set("dee", Some("dee"), "red", 3);
    assert_eq!(table.advance(&members)["current"], false);

    assert!(cluster.hosts[1].stop().success());
    cluster.hosts[2].start_again();
    let members = Members::on(&cluster.hosts, "member");
    for _ in 0..2 {
        let red = members.rows("by_team", json!({"equals": ["red"]}));
        assert_eq!(texts(&red, "key"), ["cy", "dee"]);
    }
    let taken = members.call("eve", "rename", json!(["dee"])).problem(409, "duplicate");
    assert_eq!(taken["error"]["holder"], "dee");
    members.set("eve", Some("bob"), "blue", 4);

    cluster.hosts[2].kill();
    let members = Members::on(&cluster.hosts, "member");
    let lookup = members.lookup("by_team", &json!({})).header("granary-timeout", "2s");
    let problem = members.send(&lookup).problem(503, "incomplete");
    assert_eq!(problem["retryable"], true);
    assert!(members.metric("granary_lookups_failed_total") >= 1.0);
    assert_eq!(texts(items(&problem["error"]["missing"]), "reason")[0], "hosts");
    let partial = members.lookup("by_team", &json!({"partial": true}));
    let page = members.send(&partial.header("granary-timeout", "2s")).value();
    assert_eq!(page["complete"], false);
    assert_eq!(texts(items(&page["missing"]), "reason"), ["hosts", "unconfirmed"]);
    // One replica cannot tell whether its rows were acknowledged, so it names their grains instead.
    assert_eq!(keys(&page), [""; 0]);
    for key in ["ann", "cy", "dee", "eve"] {
        assert!(items(&page["missing"][1]["keys"]).contains(&json!(key)), "{page}");
    }
    let (_, completeness) = ask(&mut members.host().client(), "member/row?reduce=count&deadline=1s");
    assert!(completeness["per_cent"].is_null(), "{completeness}");
    let unknown = members.lookup("by_nothing", &json!({}));
    members.send(&unknown).problem(503, "no_quorum");
    wait::until_equal("the timeout ends the wait for a quorum", 504, || {
        let unknown = members.lookup("by_nothing", &json!({}));
        members.send(&unknown.header("granary-timeout", "100ms")).status
    });
    let scan = Request::new("GET", "/v1/changes/member");
    members.send(&scan).problem(503, "incomplete");
}

/// Returns the key of a grain that is active on this host, with a score of 0.
fn grain_on(cluster: &Cluster, at: usize) -> String {
    let members = Members::deployed(&cluster.hosts, "member");
    let is_there = |key: &String| {
        members.call(key, "touch", json!([])).expect(200);
        cluster.holder(&format!("member/{key}")) == at
    };
    let key = (0..1000).map(|number| format!("late-{number}")).find(is_there).unwrap();
    // A host's first row waits for a read of the revision table. Without a quorum, it would never become a commit.
    members.set(&key, None, "red", 0);
    key
}

/// Strands the commit of a new grain, and returns its key.
fn strand_a_commit(cluster: &Cluster, at: usize) -> String {
    let key = grain_on(cluster, at);
    // The next deploy would upgrade a grain that exists, and so end this activation.
    Members::on(&cluster.hosts, "member").delete(&key);
    strand_a_commit_of(cluster, at, &key);
    key
}

/// Cuts a host off while it commits a grain's row, which only its own replica can get.
fn strand_a_commit_of(cluster: &Cluster, at: usize, key: &str) {
    cluster.network.as_ref().unwrap().isolate(at);
    let set = Request::new("POST", format!("/v1/grains/member/{key}/set")).header("granary-timeout", "1s");
    let reply = cluster.hosts[at].client().send(&set.body(noted().to_string()));
    assert_eq!(reply.json()["committed"], "unknown", "{}", reply.text());
}

#[test]
fn slow_a_commit_from_before_a_unique_index_does_not_take_effect_after_its_check() {
    let mut cluster = Cluster::start_apart(4);
    let (id, late) = (cluster.id(3), strand_a_commit(&cluster, 3));
    let others = Members::on(&cluster.hosts[..3], "member");
    remove(&cluster, &id);
    others.deploy_second();
    others.try_set("first", &noted()).expect(200);
    others.until_complete();
    cluster.hosts[..3].iter_mut().for_each(Host::kill);
    for host in &mut cluster.hosts[..3] {
        std::fs::remove_dir_all(host.data().join("rows")).unwrap();
        host.start_again();
    }

    cluster.network.as_ref().unwrap().heal();
    cluster.settle();
    let members = Members::on(&cluster.hosts, "member");
    members.call(&late, "touch", json!([])).expect(200);
    assert!(members.state(&late)["profile"].is_null());
    members.until_complete();
    assert_eq!(members.keys("by_note", json!({"equals": ["same"]})), ["first"]);
}

#[test]
fn slow_a_removed_host_stops_its_commit_only_if_something_was_deployed_meanwhile() {
    for is_deployed in [false, true] {
        let cluster = Cluster::start_apart(4);
        let (id, late) = (cluster.id(3), grain_on(&cluster, 3));
        strand_a_commit_of(&cluster, 3, &late);
        remove(&cluster, &id);
        // No replica has a fence, like one that has joined after a check.
        if is_deployed {
            cluster.hosts[0].deploy("counter");
        }
        cluster.network.as_ref().unwrap().heal();
        // No call comes first: it would read the table itself, or activate the grain elsewhere and so end the commit.
        let stopped = "stopped a commit whose row may be older";
        if is_deployed {
            cluster.hosts[3].has_logged(stopped);
        }
        cluster.settle();
        let members = Members::on(&cluster.hosts[3..], "member");
        members.call(&late, "touch", json!([])).expect(200);
        assert!(!is_deployed || members.state(&late)["profile"]["score"] == 0);
        members.set(&late, Some("ann"), "blue", 2);
        assert_eq!(cluster.hosts[3].log().contains(stopped), is_deployed);
    }
}

#[test]
fn slow_a_drained_host_that_still_runs_does_not_undo_the_checks_of_a_new_index() {
    let cluster = Cluster::start(3);
    let (members, drained) = (Members::deployed(&cluster.hosts[..2], "member"), &cluster.hosts[2]);
    cli::granary(drained, &["drain"]).ok();
    members.deploy_second();
    drained.has_logged("revision=2");
    let checks = || {
        String::from_iter(cluster.hosts.iter().map(Host::log))
            .matches("checked a unique index")
            .count()
    };
    wait::until("the results outlast three rounds of sharing", || {
        members.until_complete();
        let before = checks();
        for _ in 0..3 {
            std::thread::sleep(Duration::from_secs(1));
            members.until_complete();
        }
        (checks() == before).then_some(())
    });
}

//! Rows on replicas: a quorum of which one replica is behind, no quorum at all, and a host that has been drained.

use std::time::Duration;

use granary_tests::indexes::feed::Table;
use granary_tests::indexes::{Members, items, keys, texts};
use granary_tests::query::ask;
use granary_tests::{Cluster, Host, Request, cli, wait};
use serde_json::json;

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

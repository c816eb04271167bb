//! Configuration, secrets and origins reach every host of a cluster.

use granary_tests::cli::granary;
use granary_tests::cluster::{Cluster, prepared_member};
use granary_tests::secrets::{self, Key};
use granary_tests::{Host, port};
use serde_json::{Value, json};

fn set(host: &Host, name: &str, value: &str) {
    granary(host, &["config", "set", "shop", name, value]).ok();
}

fn config(host: &Host) -> Value {
    host.owner().fetch("/v1/config/shop").value()
}

#[test]
fn changes_reach_hosts_that_join_or_were_away_and_none_is_lost() {
    let key = Key::of("a");
    let mut cluster = Cluster::start_with(1, &key.flags());
    set(&cluster.hosts[0], "standalone", "1");
    secrets::set(&cluster.hosts[0], "shop", "token", "https://pay.example").ok();
    cluster.join();
    set(&cluster.hosts[1], "joined", "2");
    cluster.join();
    cluster.settle();

    cluster.hosts[2].kill();
    std::thread::scope(|scope| {
        for (host, name) in cluster.running().zip(["a", "b"]) {
            scope.spawn(move || set(host, name, "3"));
        }
    });
    cluster.hosts[2].start_again();
    // Without a quorum, a host can only show what it has stored itself.
    cluster.hosts.iter_mut().for_each(Host::kill);
    cluster.hosts[2].start_again();
    let config = config(&cluster.hosts[2]);
    assert_eq!(
        config["values"],
        json!({"standalone": "1", "joined": "2", "a": "3", "b": "3"})
    );
    let token = json!({"origin": "https://pay.example", "problem": null});
    assert_eq!(config["secrets"]["token"], token);
    cluster.hosts.iter().for_each(secrets::assert_not_stored);
}

#[test]
fn slow_a_configured_host_cannot_join_another_cluster() {
    let cluster = Cluster::start(1);
    let mut host = prepared_member(port::own(), &[]);
    host.start_again();
    set(&host, "rate", "1");
    host.kill();
    host.join_with(&cluster.token());
    assert!(host.try_start().unwrap_err().contains("clusters cannot be merged"));
}

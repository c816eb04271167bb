//! Nothing acknowledged is lost when hosts die, freeze and come back.

use std::time::Duration;

use granary_tests::seed::{self, Random};
use granary_tests::{Cluster, Host, Request, soak, wait};
use serde_json::{Value, json};

use crate::writers::{self, Writers};

/// The longest time until another host serves a killed host's grains, on a machine that isn't busy. Measured in soak.
const TAKEOVER: Duration = Duration::from_secs(5);
/// So many calls of each client are acknowledged after a death: each client has keys on each host.
const EACH: u64 = 20;

#[test]
fn smoke_hosts_are_killed_in_turn_and_nothing_acknowledged_is_lost() {
    let mut random = Random::new(seed::of_this_run());
    // Each layout of the threads runs on one host, however many cores the machine has.
    let mut cluster = Cluster::start_first(&[]);
    cluster.join_with(&["--cluster-threads", "2"]);
    cluster.join_with(&["--cluster-threads", "4"]);
    cluster.settle();
    cluster.deploy("counter");
    let writers = Writers::start(&cluster, 8, 6, &mut random);
    for round in 0..soak::or(3, 6) {
        writers.until_acknowledged(soak::or(100, 500));
        let dies = round % 3;
        cluster.hosts[dies].kill();
        writers.retarget(&cluster);
        writers.take_longest();
        writers.until_all_get_on(EACH);
        let longest = writers.take_longest();
        let figure = format!("round {round}: the longest call after a death took {longest:?}");
        soak::measured(&figure, longest <= TAKEOVER);
        cluster.hosts[dies].start_again();
        writers.retarget(&cluster);
        cluster.settle();
    }
    writers.until_acknowledged(soak::or(100, 500));
    writers::check(&cluster, writers.stop());
}

/// What a host logs about a peer.
pub(crate) const SUSPECTED: &str = "standing=Suspect";
pub(crate) const DECLARED_DEAD: &str = "standing=Down";
const PORT_CLOSED: &str = "cluster port is closed";

/// Waits until the first two hosts have declared the third one dead, and returns their logs.
fn logs_after_the_third_death(cluster: &Cluster) -> String {
    let survivors = &cluster.hosts[..2];
    wait::until("the third host is declared dead", || {
        let is_informed = |host: &Host| host.metric("granary_cluster_other_hosts") == Some(1.0);
        survivors.iter().all(is_informed).then_some(())
    });
    survivors.iter().map(Host::log).collect()
}

#[test]
fn slow_a_killed_host_is_known_by_its_closed_port_and_a_paused_one_is_not() {
    let mut cluster = Cluster::start(3);
    cluster.freeze(2, true);
    let logs = logs_after_the_third_death(&cluster);
    cluster.freeze(2, false);
    let logged = [SUSPECTED, DECLARED_DEAD, PORT_CLOSED].map(|text| logs.contains(text));
    assert_eq!(logged, [true, true, false], "{logs}");

    cluster.settle();
    cluster.hosts[2].kill();
    wait::until("a peer has found the port closed", || {
        logs_after_the_third_death(&cluster).contains(PORT_CLOSED).then_some(())
    });
}

#[test]
fn all_hosts_are_killed_at_once_and_nothing_acknowledged_is_lost() {
    let mut random = Random::new(seed::of_this_run());
    let mut cluster = Cluster::start(3);
    cluster.deploy("counter");
    let writers = Writers::start(&cluster, 8, 6, &mut random);
    writers.until_acknowledged(1000);
    cluster.hosts.iter_mut().for_each(|host| host.kill());
    let ledger = writers.stop();
    // Two of three hosts are a majority of every slot.
    for host in &mut cluster.hosts[..2] {
        host.start_again();
    }
    writers::check(&cluster, ledger.clone());
    cluster.hosts[2].start_again();
    cluster.settle();
    writers::check(&cluster, ledger);
}

#[test]
fn a_host_that_reaches_no_majority_takes_no_turns_and_goes_on_when_it_does_again() {
    let cluster = Cluster::start(3);
    cluster.deploy("counter");
    for key in 0..12 {
        cluster.hosts[0]
            .client()
            .call(&format!("counter/k{key}/add"), "[1]")
            .expect(200);
    }
    cluster.freeze(1, true);
    cluster.freeze(2, true);
    let mut client = cluster.hosts[0].client();
    let reply = wait::until("the host notices", || {
        let reply = client.send(
            &Request::new("POST", "/v1/grains/counter/k0/add")
                .header("granary-timeout", "2s")
                .body("[1]"),
        );
        (reply.status != 200).then_some(reply)
    });
    assert!([503, 504].contains(&reply.status), "{}", reply.text());
    // Earlier values are read by callers who accept an old answer, and by nobody else.
    let get = Request::new("GET", "/v1/grains/counter/k2/get").header("granary-timeout", "2s");
    assert!([503, 504].contains(&client.send(&get).status));
    let old = client.send(&get.header("granary-read", "stale"));
    assert_eq!((old.integer(), old.header("granary-read")), (1, Some("stale")));
    let add = Request::new("POST", "/v1/grains/counter/k2/add").body("[1]");
    client
        .send(&add.header("granary-read", "stale"))
        .problem(400, "bad_arguments");
    let reply = client.send(
        &Request::new("POST", "/v1/grains/counter/k1/add")
            .header("granary-timeout", "2s")
            .body("[1]"),
    );
    assert!([503, 504].contains(&reply.status), "{}", reply.text());
    cluster.freeze(1, false);
    cluster.freeze(2, false);
    cluster.settle();
    for key in 0..12 {
        for host in &cluster.hosts {
            let value = wait::until("the counter is read", || {
                let reply = host.client().call(&format!("counter/k{key}/get"), "[]");
                (reply.status == 200).then(|| reply.integer())
            });
            // Adds that weren't acknowledged may have happened.
            assert!((1..=12).contains(&value), "{value}");
        }
    }
}

#[test]
fn slow_keyed_calls_and_reads_outlast_a_dead_host_and_never_deny_a_commit() {
    let mut cluster = Cluster::start(3);
    cluster.deploy("probe");
    let mut client = cluster.hosts[0].client();
    let keyed = |path: &str, key: &str, timeout: &str, body: Value| {
        let request = Request::new("POST", format!("/v1/grains/probe/{path}")).header("idempotency-key", key);
        request.header("granary-timeout", timeout).body(body.to_string())
    };
    for (key, at) in [("x", 0), ("y", 1), ("z", 1)] {
        client
            .send(&keyed(&format!("{key}/add"), "first", "50s", json!([5])))
            .expect(200);
        cluster.migrate(0, &format!("probe/{key}"), at);
    }
    // A grain on another host that has no stored reply says so, which leaves no doubt.
    let cycle = json!(["probe", "y", "call_separately", ["probe", "x", "add", [1]]]);
    let outcome = client.send(&keyed("x/call_separately", "cycle", "50s", cycle)).value();
    assert_eq!(outcome["value"]["code"], "deadlock", "{outcome}");
    let trapped = client.send(&keyed("y/trap_now", "trap", "50s", json!([])));
    assert_eq!(trapped.problem(500, "trap")["committed"], "no");

    cluster.hosts[1].kill();
    let mut reader = cluster.hosts[2].client();
    let read = Request::new("GET", "/v1/grains/probe/z/get").header("granary-timeout", "50s");
    reader.write(&read).unwrap();
    assert_eq!(client.send(&keyed("y/add", "second", "50s", json!([1]))).integer(), 6);
    assert_eq!(reader.read().unwrap().integer(), 5);

    cluster.hosts[2].kill();
    for path in ["x/add", "y/add"] {
        let reply = client.send(&keyed(path, "first", "300ms", json!([5])));
        // With a database, the last host needs no quorum.
        if granary_tests::postgres::is_selected() && reply.status == 200 {
            assert_eq!(reply.integer(), 5);
            continue;
        }
        let problem = reply.json();
        assert_eq!(problem["committed"], "unknown", "{problem}");
    }
}

#[test]
fn slow_one_low_disk_of_three_is_shown_and_stops_no_writes() {
    let mut cluster = Cluster::start(3);
    cluster.deploy("counter");
    cluster.hosts[2].kill();
    cluster.hosts[2].sabotage(Some("disk-full"));
    cluster.hosts[2].start_again();
    cluster.settle();
    let low = cluster.id(2);
    for host in &cluster.hosts {
        wait::until_equal("the low disk is counted", Some(1.0), || {
            host.metric("granary_cluster_low_disk_hosts")
        });
        for member in host.view()["members"].as_array().unwrap() {
            assert_eq!(member["low_disk"], member["host"] == low.as_str(), "{member}");
        }
    }
    let add = |key: usize| {
        let add = Request::new("POST", format!("/v1/grains/counter/{key}/add")).body("[1]");
        cluster.hosts[key % 3].client().send(&add).integer()
    };
    for key in 0..12 {
        assert_eq!(add(key), 1);
        assert_ne!(cluster.holder(&format!("counter/{key}")), 2);
    }
    // A grain that is on the host already keeps taking writes.
    cluster.migrate(0, "counter/0", 2);
    assert_eq!((add(0), cluster.holder("counter/0")), (2, 2));
}

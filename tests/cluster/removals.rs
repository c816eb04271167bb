//! Hosts leave a cluster, with and without a drain, and the status says whose disks are still needed.

use granary_tests::{Cluster, Host, Request, cli, wait};

const KEYS: usize = 40;

fn start(count: usize, flags: &[&str]) -> Cluster {
    let cluster = Cluster::start_with(count, flags);
    cluster.deploy("counter");
    let mut client = cluster.hosts[0].client();
    (0..KEYS).for_each(|key| {
        _ = client
            .call(&format!("counter/k{key}/add"), &format!("[{key}]"))
            .expect(200)
    });
    until_slots(&cluster.hosts[0], "slots_degraded", |slots| slots == 0);
    cluster
}

fn until_slots(host: &Host, field: &str, holds: impl Fn(u64) -> bool) {
    wait::until(field, || {
        host.view()["cluster"][field].as_u64().filter(|slots| holds(*slots))
    });
}

fn until_down(host: &Host, count: usize) {
    let down = || {
        host.view()["members"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|it| it["state"] == "down")
            .count()
    };
    wait::until_equal("the hosts count as down", count, down);
}

fn check(host: &Host) {
    for key in 0..KEYS {
        let add =
            || Some(host.client().call(&format!("counter/k{key}/add"), "[0]")).filter(|reply| reply.status == 200);
        assert_eq!(wait::until("the grain is served", add).integer(), key as i64);
    }
}

#[test]
fn the_status_names_the_disks_that_are_needed_until_an_operator_gives_them_up() {
    let mut cluster = start(5, &["--cluster-remove-after", "5s"]);
    let ids = [3, 4].map(|at| cluster.id(at));
    assert!(
        cli::granary(&cluster.hosts[0], &["remove", &ids[0]])
            .expect(1)
            .stderr
            .contains("is running")
    );
    cluster.hosts[3..].iter_mut().for_each(Host::kill);
    let host = &cluster.hosts[0];
    wait::until("both hosts are removed", || {
        let view = host.view();
        (view["members"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|it| it["in_configuration"] == true)
            .count()
            == 3)
            .then_some(())
    });
    let status = cli::granary(host, &["status"]).ok().to_owned();
    assert!(status.contains("slots without a quorum"), "{status}");
    assert!(
        ids.iter().all(|id| status.contains(&format!("need the disk of {id}"))),
        "{status}"
    );
    assert!(
        cli::granary(host, &["remove", &ids[0]])
            .expect(1)
            .stderr
            .contains("granary recover")
    );
    assert!(
        cli::granary(host, &["recover"])
            .expect(1)
            .stderr
            .contains("nothing was changed")
    );
    cli::granary(host, &["recover", "--yes"]).ok();
    until_slots(host, "slots_without_quorum", |slots| slots == 0);
    check(host);
}

#[test]
fn a_dead_host_is_removed_by_a_command_and_the_last_host_recovers_its_cluster() {
    let mut cluster = start(4, &["--cluster-remove-after", "1h"]);
    let id = cluster.id(3);
    cluster.hosts[3].kill();
    until_down(&cluster.hosts[0], 1);
    cli::granary(&cluster.hosts[1], &["remove", &id]).ok();
    until_slots(&cluster.hosts[0], "slots_degraded", |slots| slots == 0);
    assert_eq!(
        cluster.hosts[0].view()["members"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|it| it["slots"] != 0)
            .count(),
        3
    );

    cluster.hosts[1..].iter_mut().for_each(Host::kill);
    let is_alone = || (cluster.hosts[0].metric("granary_cluster_other_hosts") == Some(0.0)).then_some(());
    wait::until("the host sees no other", is_alone);
    until_slots(&cluster.hosts[0], "slots_without_quorum", |slots| slots > 0);
    cli::granary(&cluster.hosts[0], &["recover", "--yes"]).ok();
    check(&cluster.hosts[0]);
    cluster.join();
    cluster.settle();
    check(&cluster.hosts[4]);
}

#[test]
fn hosts_that_were_given_up_follow_the_recovered_one_when_they_start_again() {
    let mut cluster = start(3, &["--cluster-remove-after", "1h"]);
    cluster.hosts[1..].iter_mut().for_each(Host::kill);
    until_down(&cluster.hosts[0], 2);
    cli::granary(&cluster.hosts[0], &["recover", "--yes"]).ok();
    let add = |host: &Host| {
        let reply = || Some(host.client().call("counter/k0/add", "[1]")).filter(|reply| reply.status == 200);
        wait::until("the grain is served", reply).integer()
    };
    assert_eq!(add(&cluster.hosts[0]), 1);
    cluster.hosts[1..].iter_mut().for_each(Host::start_again);
    assert_eq!([2, 1, 0].map(|at| add(&cluster.hosts[at])), [2, 3, 4]);
    cluster.settle();
    for host in &cluster.hosts {
        assert_eq!(host.metric("granary_cluster_conflicting_hosts"), Some(0.0));
    }
}

#[test]
fn two_hosts_that_were_each_recovered_alone_report_the_split_when_they_meet() {
    let mut cluster = start(3, &["--cluster-remove-after", "1h"]);
    let ids = [1, 0].map(|at| cluster.id(at));
    for at in 0..2 {
        cluster.hosts.iter_mut().for_each(Host::kill);
        cluster.hosts[at].start_again();
        until_down(&cluster.hosts[at], 2);
        cli::granary(&cluster.hosts[at], &["recover", "--yes"]).ok();
    }
    cluster.hosts[0].start_again();
    for (host, other) in cluster.hosts.iter().zip(ids) {
        host.until_metric("granary_cluster_conflicting_hosts", 1.0);
        let status = cli::granary(host, &["status"]).ok().to_owned();
        assert!(status.contains(&format!("the cluster is split: {other}")), "{status}");
    }
}

#[test]
fn a_drained_host_is_not_ready_and_comes_back_when_the_drain_is_cancelled() {
    let cluster = start(3, &[]);
    let host = &cluster.hosts[2];
    cli::granary(host, &["drain"]).ok();
    assert!(host.client().fetch("/readyz").expect(503).text().contains("drained"));
    cli::granary(host, &["drain", "--cancel"]).ok();
    cluster.settle();
    host.client().fetch("/readyz").expect(200);

    // Cancelled at once, a drain may or may not have left the cluster.
    host.owner()
        .send(&Request::new("POST", "/v1/cluster/drain"))
        .expect(202);
    cli::granary(host, &["drain", "--cancel"]).ok();
    cluster.settle();
    check(host);

    // The older of two hosts is their only voter.
    cli::granary(host, &["drain"]).ok();
    cli::granary(&cluster.hosts[0], &["drain", "--wait", "30s"]).ok();
    cluster.hosts[1].client().fetch("/readyz").expect(200);
    check(&cluster.hosts[1]);
}

#[test]
fn hosts_that_are_scaled_away_together_drain_by_themselves() {
    let mut cluster = start(5, &["--drain-on-stop", "--cluster-remove-after", "1h"]);
    // One host alone is a rolling update.
    assert!(cluster.hosts[4].stop().success());
    assert!(!cluster.hosts[4].log().contains("leaving the cluster"));
    cluster.hosts[4].start_again();
    cluster.settle();
    std::thread::scope(|scope| {
        for host in &mut cluster.hosts[3..] {
            scope.spawn(|| assert!(host.stop().success()));
        }
    });
    assert_eq!(cluster.hosts[0].view()["cluster"]["slots_without_quorum"], 0);
    check(&cluster.hosts[0]);
}

#[test]
fn hosts_join_over_slow_links_with_jitter() {
    let mut cluster = Cluster::start_apart(2);
    cluster.network.as_ref().unwrap().delay(20..60);
    cluster.join();
    cluster.settle();
    until_slots(&cluster.hosts[0], "slots_degraded", |slots| slots == 0);
}

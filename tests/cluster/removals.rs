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
        assert_eq!(host.served(&format!("counter/k{key}/add"), "[0]").integer(), key as i64);
    }
}

#[test]
fn slow_the_status_names_the_disks_that_are_needed_until_an_operator_gives_them_up() {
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
fn slow_hosts_that_were_given_up_keep_their_data_and_rejoin_as_new_ones() {
    let mut cluster = start(3, &["--cluster-remove-after", "1h"]);
    let ids = [1, 2].map(|at| cluster.id(at));
    let set = |host: &Host, value: &str| _ = cli::granary(host, &["config", "set", "counter", "name", value]).ok();
    // The survivor misses changes, so the others' tables have higher versions than its own will.
    assert!(cluster.hosts[0].stop().success());
    ["a", "b", "lost"]
        .into_iter()
        .for_each(|value| set(&cluster.hosts[1], value));
    cluster.hosts[1..].iter_mut().for_each(Host::kill);
    cluster.hosts[0].start_again();
    until_down(&cluster.hosts[0], 2);
    cli::granary(&cluster.hosts[0], &["recover", "--yes"]).ok();
    set(&cluster.hosts[0], "kept");

    cluster.hosts[1..].iter_mut().for_each(Host::start_again);
    cluster.settle();
    for (at, id) in [1, 2].into_iter().zip(ids) {
        assert_ne!(cluster.id(at), id);
        assert!(cluster.hosts[at].data().join("quarantine").exists());
        wait::until("the new host knows who was given up", || {
            cluster.hosts[at].data().join("cluster/given-up").exists().then_some(())
        });
    }
    for host in &cluster.hosts {
        check(host);
        assert!(cli::granary(host, &["config", "ls", "counter"]).ok().contains("kept"));
        assert_eq!(host.metric("granary_cluster_conflicting_hosts"), Some(0.0));
    }
}

#[test]
fn slow_a_majority_that_was_given_up_by_mistake_keeps_its_writes_and_reports_the_split() {
    let cluster = start(3, &["--cluster-remove-after", "1h"]);
    (0..2).for_each(|at| cluster.freeze(at, true));
    until_down(&cluster.hosts[2], 2);
    cli::granary(&cluster.hosts[2], &["recover", "--yes"]).ok();
    (0..2).for_each(|at| cluster.freeze(at, false));
    let add = |host: &Host, n: &str| host.served("counter/k0/add", n).integer();
    assert_eq!(
        (add(&cluster.hosts[0], "[5]"), add(&cluster.hosts[2], "[100]")),
        (5, 100)
    );
    for host in &cluster.hosts {
        host.until_metric("granary_cluster_conflicting_hosts", 1.0);
    }
    assert_eq!((add(&cluster.hosts[1], "[0]"), add(&cluster.hosts[2], "[0]")), (5, 100));
}

#[test]
fn slow_a_host_whose_clock_is_days_ahead_says_so_and_cannot_be_recovered() {
    let mut cluster = start(3, &[]);
    let host = &mut cluster.hosts[2];
    host.kill();
    host.bend_clock();
    host.set_clock(3 * 86_400);
    host.start_again();
    host.until_metric("granary_cluster_skewed_hosts", 2.0);
    let status = cli::granary(host, &["status"]).ok().to_owned();
    assert!(
        status.contains("more than a day apart") && !status.contains("recover"),
        "{status}"
    );
    assert!(
        cli::granary(host, &["recover", "--yes"])
            .expect(1)
            .stderr
            .contains("is running")
    );
}

fn a_drain_beside_a_dead_host_is_refused(cluster: &mut Cluster) {
    cluster.hosts[2].kill();
    until_down(&cluster.hosts[1], 1);
    assert!(
        cli::granary(&cluster.hosts[1], &["drain"])
            .expect(1)
            .stderr
            .contains("single replica")
    );
}

#[test]
fn slow_two_hosts_that_were_each_recovered_alone_report_the_split_when_they_meet() {
    let mut cluster = start(3, &["--cluster-remove-after", "1h"]);
    let ids = [1, 0].map(|at| cluster.id(at));
    a_drain_beside_a_dead_host_is_refused(&mut cluster);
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
fn smoke_a_drained_host_is_not_ready_and_comes_back_when_the_drain_is_cancelled() {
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
fn slow_hosts_that_are_scaled_away_together_drain_by_themselves() {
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

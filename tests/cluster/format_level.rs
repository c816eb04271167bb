//! The cluster's format level. A host with the fault `next-release` stands in for the release after this one.

use granary_tests::cli::granary;
use granary_tests::cluster::Cluster;
use granary_tests::postgres::{self, Postgres};
use granary_tests::{Host, wait};

fn level(host: &Host) -> u64 {
    host.view()["cluster"]["format_level"].as_u64().unwrap()
}

fn upgrade(host: &mut Host) {
    host.kill();
    host.sabotage(Some("next-release"));
    host.start_again();
}

/// Puts a host back on this release, which must refuse to start.
fn assert_cannot_go_back(host: &mut Host) {
    host.sabotage(None);
    let refusal = host.try_start().unwrap_err();
    assert!(refusal.contains("format level 6"), "{refusal}");
}

#[test]
fn the_level_rises_after_the_last_member_is_upgraded_and_never_falls() {
    let mut cluster = Cluster::start(3);
    cluster.hosts[2].kill();
    upgrade(&mut cluster.hosts[0]);
    upgrade(&mut cluster.hosts[1]);
    // A deploy shows that the upgraded hosts have a quorum, which a raise needs too.
    cluster.deploy("counter");
    assert_eq!([level(&cluster.hosts[0]), level(&cluster.hosts[1])], [5, 5]);
    let status = granary(&cluster.hosts[0], &["status"]);
    assert!(status.ok().contains("format level 5"), "{status:?}");

    upgrade(&mut cluster.hosts[2]);
    for host in &cluster.hosts {
        wait::until_equal("the level has risen", 6, || level(host));
    }
    cluster.hosts.iter_mut().for_each(Host::kill);
    assert_cannot_go_back(&mut cluster.hosts[1]);
}

#[test]
fn slow_the_level_of_a_database_rises_to_the_baseline_at_once_and_further_with_its_last_host() {
    if !postgres::is_there("format_level::slow_the_level_of_a_database_rises") {
        return;
    }
    let server = Postgres::start();
    let database = server.create();
    let start = || {
        let mut host = Host::prepared(&["--cluster-listen", "127.0.0.1:0", "--storage", &server.url(&database)]);
        host.start_again();
        host
    };
    let mut cluster = Cluster::of(start);
    cluster.deploy("counter");
    // Releases up to 0.4.0 record no level.
    let baseline = r"FROM granary.metadata WHERE bytes = '\x05'";
    let forget = format!("WITH gone AS (DELETE {baseline} RETURNING 1) SELECT count(*) FROM gone");
    assert_eq!(server.sql(&database, &forget), "1");
    cluster.hosts.push(start());
    assert_eq!(server.sql(&database, &format!("SELECT count(*) {baseline}")), "1");
    cluster.settle();

    upgrade(&mut cluster.hosts[0]);
    cluster.settle();
    for (host, sum) in cluster.hosts.iter().zip(1..) {
        assert_eq!(level(host), 5);
        (0..8).for_each(|key| assert_eq!(host.served(&format!("counter/{key}/add"), "[1]").integer(), sum));
    }

    upgrade(&mut cluster.hosts[1]);
    for host in &cluster.hosts {
        wait::until_equal("the level has risen", 6, || level(host));
    }
    cluster.hosts[1].stop();
    cluster.hosts[1].wipe();
    assert_cannot_go_back(&mut cluster.hosts[1]);
}

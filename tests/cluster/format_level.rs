//! The cluster's format level. A host with the `older-wire` fault stands in for an older release.

use granary_tests::cli::granary;
use granary_tests::cluster::Cluster;
use granary_tests::postgres::{self, Postgres};
use granary_tests::{Host, built, wait};

fn level(host: &Host) -> u64 {
    host.view()["cluster"]["format_level"].as_u64().unwrap()
}

fn upgrade(host: &mut Host) {
    host.kill();
    host.sabotage(None);
    host.start_again();
}

#[test]
fn the_level_rises_after_the_last_member_is_upgraded_and_never_falls() {
    let mut cluster = Cluster::start_sabotaged(3, "older-wire");
    cluster.hosts[2].kill();
    upgrade(&mut cluster.hosts[0]);
    upgrade(&mut cluster.hosts[1]);
    // A deploy shows that the upgraded hosts have a quorum, which a raise needs too.
    cluster.deploy("counter");
    assert_eq!([level(&cluster.hosts[0]), level(&cluster.hosts[1])], [1, 1]);
    let status = granary(&cluster.hosts[0], &["status"]);
    assert!(status.ok().contains("format level 1; it rises to 4"), "{status:?}");
    let refused = granary(&cluster.hosts[0], &["config", "set", "counter", "a", "1"]);
    assert!(refused.expect(1).stderr.contains("format level 2"), "{refused:?}");
    let atomic = cluster.hosts[0]
        .client()
        .deploy("teller", &built::module_bytes("teller"));
    let refusal = atomic.text();
    assert!(
        refusal.contains("edition 3") && refusal.contains("format level 4"),
        "{refusal}"
    );

    upgrade(&mut cluster.hosts[2]);
    for host in &cluster.hosts {
        wait::until_equal("the level has risen", 4, || level(host));
    }
    cluster.hosts.iter_mut().for_each(Host::kill);
    cluster.hosts[1].start_again();
    assert_eq!(level(&cluster.hosts[1]), 4, "without any peer to learn it from");
}

#[test]
fn slow_a_database_stays_at_its_level_while_a_host_of_0_4_0_uses_it() {
    if !postgres::is_there("format_level::slow_a_database_stays_at_its_level") {
        return;
    }
    let server = Postgres::start();
    let database = server.create();
    let start = || {
        let mut host = Host::prepared(&["--cluster-listen", "127.0.0.1:0", "--storage", &server.url(&database)])
            .sabotaged(Some("wire-of-0.4.0"));
        host.start_again();
        host
    };
    let mut cluster = Cluster::of(start);
    cluster.hosts.push(start());
    cluster.settle();
    cluster.deploy("counter");
    // That release records no level.
    let forget =
        r"WITH gone AS (DELETE FROM granary.tables WHERE bytes = '\x03' RETURNING 1) SELECT count(*) FROM gone";
    assert_eq!(server.sql(&database, forget), "1");
    let replace = |host: &mut Host| {
        host.stop();
        host.wipe();
        host.sabotage(None);
        host.start_again();
    };

    replace(&mut cluster.hosts[0]);
    cluster.settle();
    for (host, sum) in cluster.hosts.iter().zip(1..) {
        assert_eq!(level(host), 3);
        (0..8).for_each(|key| assert_eq!(host.served(&format!("counter/{key}/add"), "[1]").integer(), sum));
    }

    replace(&mut cluster.hosts[1]);
    for host in &cluster.hosts {
        wait::until_equal("the level has risen", 4, || level(host));
    }
    cluster.hosts[1].stop();
    cluster.hosts[1].wipe();
    cluster.hosts[1].sabotage(Some("wire-of-0.4.0"));
    let refusal = cluster.hosts[1].try_start().unwrap_err();
    assert!(refusal.contains("format level 4"), "{refusal}");
}

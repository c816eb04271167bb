//! The cluster's format level. A host with the `older-wire` fault stands in for an older release.

use granary_tests::cli::granary;
use granary_tests::cluster::Cluster;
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
fn a_new_cluster_starts_at_the_newest_level() {
    let cluster = Cluster::start(2);
    for host in &cluster.hosts {
        wait::until_equal("every host knows the level", 4, || level(host));
    }
}

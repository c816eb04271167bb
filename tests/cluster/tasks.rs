//! Tasks in a cluster whose hosts die and hand grains over.

use granary_tests::Cluster;
use granary_tests::tasks::{break_upgrade_cycles, survive_migration_and_fail_over};

#[test]
fn a_task_survives_migration_and_fail_over_while_its_caller_waits_elsewhere() {
    let cluster = Cluster::start(3);
    cluster.deploy("worker");
    cluster.deploy("job");
    survive_migration_and_fail_over(cluster);
}

#[test]
fn slow_a_cycle_through_upgrades_on_several_hosts_is_broken() {
    let cluster = Cluster::start(3);
    cluster.deploy("worker");
    break_upgrade_cycles(&Vec::from_iter(&cluster.hosts));
}

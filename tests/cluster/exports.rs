//! Exports, imports and restores through hosts that do not have the grains.

use granary_tests::Cluster;
use granary_tests::cli::granary;
use granary_tests::past::archived;
use serde_json::json;

#[test]
fn slow_large_states_pass_between_hosts_and_survive_the_loss_of_their_own() {
    let archive = tempfile::tempdir().unwrap();
    let flags = [
        "--archive",
        archive.path().to_str().unwrap(),
        "--archive-interval",
        "500ms",
    ];
    let mut cluster = Cluster::start_with(3, &flags);
    cluster.deploy("values");
    let call = |cluster: &Cluster, path: &str, args: &str| cluster.hosts[0].client().call(path, args).value();
    for key in 0..12 {
        call(&cluster, &format!("values/{key}/put_messages"), &format!("[{key}]"));
    }
    // Several chunks.
    call(&cluster, "values/large/put_messages", "[40000]");
    cluster.migrate(0, "values/large", 2).expect(200);
    let file = cluster.hosts[0].scratch().join("values.jsonl");
    let file = file.to_str().unwrap();
    granary(&cluster.hosts[1], &["export", "values", "--output", file]).ok();

    let then = archived(&cluster.hosts[1], "values");
    granary(&cluster.hosts[0], &["rm", "values/3"]).ok();
    call(&cluster, "values/5/put_messages", "[3000]");
    call(&cluster, "values/large/put_messages", "[1]");
    let imported = granary(&cluster.hosts[0], &["import", "values", file]);
    assert!(
        imported.ok().starts_with("imported 1 of 13 grains; skipped 12"),
        "{imported:?}"
    );
    granary(&cluster.hosts[0], &["import", "values", file, "--overwrite"]).ok();

    granary(&cluster.hosts[0], &["rm", "values/4"]).ok();
    call(&cluster, "values/7/put_messages", "[3000]");
    granary(&cluster.hosts[2], &["fork", "values/5", "new"]).ok();
    for host in &cluster.hosts {
        assert_eq!(granary(host, &["call", "values/7", "bytes", "--at", &then]).ok(), "0");
    }
    let restore = [
        "restore",
        "--type",
        "values",
        "--at",
        &then,
        "--delete-new",
        "--yes",
        "--json",
    ];
    let report: serde_json::Value = serde_json::from_str(granary(&cluster.hosts[1], &restore).ok()).unwrap();
    assert_eq!(
        ["replaced", "recreated", "deleted"].map(|name| &report[name]),
        [12, 1, 1]
    );

    cluster.hosts[2].kill();
    let again = granary(&cluster.hosts[0], &["export", "values"]);
    assert!(
        again.expect(0).stdout == std::fs::read_to_string(file).unwrap(),
        "{}",
        again.stderr
    );
    assert_eq!(call(&cluster, "values/large/put_messages", "[1]"), json!(40_001));
}

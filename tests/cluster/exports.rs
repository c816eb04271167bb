//! Exports and imports through hosts that do not have the grains.

use granary_tests::Cluster;
use granary_tests::cli::granary;
use serde_json::json;

#[test]
fn large_states_pass_between_hosts_and_an_import_survives_the_loss_of_its_host() {
    let mut cluster = Cluster::start(3);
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

    granary(&cluster.hosts[0], &["rm", "values/3"]).ok();
    call(&cluster, "values/5/put_messages", "[3000]");
    call(&cluster, "values/large/put_messages", "[1]");
    let imported = granary(&cluster.hosts[0], &["import", "values", file]);
    assert!(
        imported.ok().starts_with("imported 1 of 13 grains; skipped 12"),
        "{imported:?}"
    );
    granary(&cluster.hosts[0], &["import", "values", file, "--overwrite"]).ok();

    cluster.hosts[2].kill();
    let again = granary(&cluster.hosts[0], &["export", "values"]);
    assert!(
        again.expect(0).stdout == std::fs::read_to_string(file).unwrap(),
        "{}",
        again.stderr
    );
    assert_eq!(call(&cluster, "values/large/put_messages", "[1]"), json!(40_001));
}

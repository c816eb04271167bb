//! Copies of a data directory or a database that start while their original is down, with its blob store and its newest token.

use std::fs;
use std::process::Command;

use granary_tests::cli::{Ended, granary, run};
use granary_tests::postgres::{self, Postgres};
use granary_tests::{Cluster, Host, wait};

fn blobs(host: &Host, words: &[&str]) -> Ended {
    let data = host.data();
    granary(host, &[&["blobs"], words, &["--data", data.to_str().unwrap()]].concat())
}

/// Stores a file, and has the host write a token.
fn fill(host: &Host) {
    host.served("files/a/put", r#"["kept-5", "kept-"]"#).expect(200);
    wait::until("the store has the file", || {
        let page = host.client().fetch("/v1/blobs/files/a").value();
        (page["usage"]["unwritten_bytes"] == 0).then_some(())
    });
    blobs(host, &["sweep"]).ok();
}

/// Deletes the file, as a staging system may, and tries to have its piece deleted.
#[track_caller]
fn cannot_sweep(copy: &Host) {
    copy.served("files/a/remove", r#"["kept-5"]"#).expect(200);
    let swept = blobs(copy, &["sweep"]);
    assert!(swept.expect(1).stderr.contains("was copied, moved"), "{swept:?}");
}

/// The original has its file, and sweeps again once an operator has said so.
#[track_caller]
fn takes_over_again(original: &Host) {
    assert_eq!(original.served("files/a/text", r#"["kept-5"]"#).value(), "kept-");
    blobs(original, &["sweep"]).expect(1);
    blobs(original, &["adopt", "--yes"]).ok();
    blobs(original, &["sweep"]).ok();
}

/// Puts a copy at the same path, and keeps the original beside it.
fn replace_by_copy(host: &Host) {
    let original = host.scratch().join("original");
    fs::rename(host.data(), &original).unwrap();
    run(Command::new("cp").arg("-a").arg(original).arg(host.data())).ok();
}

#[test]
fn a_copied_directory_sweeps_only_after_an_adoption_and_a_restart_needs_none() {
    let store = tempfile::tempdir().unwrap();
    let flags = ["--blobs", store.path().to_str().unwrap()];
    let mut original = Host::start_with(&flags);
    original.deploy("files");
    fill(&original);
    original.kill();
    original.start_again();
    blobs(&original, &["sweep"]).ok();
    original.stop();

    let mut copy = Host::prepared(&flags);
    run(Command::new("cp").arg("-a").arg(original.data()).arg(copy.data())).ok();
    copy.start_again();
    copy.until_metric("granary_blob_sweep_stopped", 1.0);
    cannot_sweep(&copy);
    copy.stop();
    original.start_again();
    takes_over_again(&original);

    // A move.
    original.stop();
    replace_by_copy(&original);
    original.start_again();
    takes_over_again(&original);
    original.kill();
    original.start_again();
    blobs(&original, &["sweep"]).ok();
}

#[test]
fn slow_a_copied_directory_is_noticed_on_every_host_of_a_cluster() {
    let mut cluster = Cluster::start(3);
    cluster.deploy("files");
    fill(&cluster.hosts[0]);
    for at in 0..3 {
        let record = cluster.hosts[at]
            .blobs()
            .join(format!("fingerprint-{}.json", cluster.id(at)));
        wait::until("the host has recorded itself", || record.exists().then_some(()));
    }
    // The host with the lowest ID sweeps, so this one only checks.
    let copied = (0..3).max_by_key(|at| cluster.id(*at)).unwrap();
    cluster.hosts[copied].stop();
    replace_by_copy(&cluster.hosts[copied]);
    cluster.hosts[copied].start_again();
    cluster.settle();
    let sweeping = (0..3).min_by_key(|at| cluster.id(*at)).unwrap();
    cluster.hosts[sweeping].until_metric("granary_blob_sweep_stopped", 1.0);
    takes_over_again(&cluster.hosts[sweeping]);
    blobs(&cluster.hosts[copied], &["sweep"]).ok();
}

#[test]
fn slow_a_directory_that_has_become_a_new_host_sweeps_only_after_an_adoption() {
    let mut cluster = Cluster::start(2);
    cluster.deploy("files");
    fill(&cluster.hosts[0]);
    cluster.hosts.iter_mut().for_each(Host::kill);
    let host = &mut cluster.hosts[0];
    let data = host.data();
    granary(host, &["repair", "--as-new", "--yes", "--data", data.to_str().unwrap()]).ok();
    host.start_again();
    takes_over_again(host);
}

#[test]
fn slow_a_copied_database_sweeps_only_after_an_adoption_and_a_restart_needs_none() {
    if !postgres::is_there("slow_a_copied_database_sweeps_only_after_an_adoption_and_a_restart_needs_none") {
        return;
    }
    let (postgres, store) = (Postgres::start(), tempfile::tempdir().unwrap());
    let database = postgres.create();
    let start = |url: &str| Host::start_with(&["--storage", url, "--blobs", store.path().to_str().unwrap()]);
    let mut original = start(&postgres.url(&database));
    original.deploy("files");
    fill(&original);
    // The last to check before the restart has another route to the database.
    let mut other = start(&postgres.url(&database).replace("127.0.0.1", "localhost"));
    original.stop();
    wait::until("the other host sweeps", || {
        (blobs(&other, &["sweep"]).code == 0).then_some(())
    });
    other.stop();
    postgres.kill();
    postgres.start_again();
    original.start_again();
    blobs(&original, &["sweep"]).ok();

    original.stop();
    let snapshot = postgres.standby(false);
    snapshot.promote();
    cannot_sweep(&start(&snapshot.url(&database)));
    original.start_again();
    takes_over_again(&original);

    original.stop();
    let (dump, loaded) = (postgres.write("dump.sql", &postgres.dump(&database)), postgres.create());
    postgres.load(&loaded, &dump);
    cannot_sweep(&start(&postgres.url(&loaded)));
    original.start_again();
    takes_over_again(&original);
}

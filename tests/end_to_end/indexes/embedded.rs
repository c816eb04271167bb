//! Rows in a data directory: what a restore leaves of them.

use std::process::Command;

use granary_tests::cli::{granary, run};
use granary_tests::indexes::Members;
use granary_tests::indexes::model::Model;
use granary_tests::past::archived;
use granary_tests::recovery::{resume, start_restored};
use granary_tests::{Host, Request, built};
use serde_json::{Value, json};

#[test]
fn a_restore_keeps_the_rows_and_resets_the_feed() {
    let old = [Host::start()];
    let mut model = Model::deploy(&old);
    model.round(&old, "before the backup");
    let backup = old[0].scratch().join("backup");
    granary(&old[0], &["backup", backup.to_str().unwrap()]).ok();
    // The consumer goes on to changes that the backup does not have.
    let mut later = model.clone();
    later.round(&old, "after the backup");
    model.table = later.table;
    assert_eq!(model.table.resets, 1);

    let mut new = [Host::prepared(&[])];
    let mut restore = Command::new(built::granary());
    run(restore.arg("restore").arg(backup).arg("--data").arg(new[0].data())).ok();
    start_restored(&mut new[0]);
    model.check(&new);
    assert_eq!(model.table.resets, 2);
    resume(&new[0]);
    model.round(&new, "restored");
}

#[test]
fn slow_a_restore_and_an_import_bring_back_unique_values_that_have_changed_hands() {
    let archive = tempfile::tempdir().unwrap();
    let flags = [
        "--archive",
        archive.path().to_str().unwrap(),
        "--archive-interval",
        "100ms",
    ];
    let hosts = [Host::start_with(&flags)];
    let (host, members) = (&hosts[0], Members::deployed(&hosts, "member"));
    let name = |key: &str, name: usize| members.set(key, Some(&format!("n{name:03}")), "red", 1);
    let rows = || members.rows("by_name", json!({}));
    // More grains than a page of a restore has.
    let keys = Vec::from_iter((0..270).map(|number| format!("k{number:03}")));
    keys.iter().enumerate().for_each(|(at, key)| name(key, at));
    let (then, before, export) = (archived(host, "member"), rows(), host.scratch().join("export"));
    std::fs::write(&export, granary(host, &["export", "member"]).ok()).unwrap();
    let restore = |code| {
        let words = [
            "restore",
            "--type",
            "member",
            "--at",
            &then,
            "--delete-new",
            "--yes",
            "--json",
        ];
        let predicted = granary(host, &[&words[..], &["--dry-run"]].concat());
        let ended = granary(host, &words);
        assert_eq!(predicted.expect(code).stdout, ended.stdout);
        let report: Value = serde_json::from_str(&ended.expect(code).stdout).unwrap();
        (
            ["replaced", "recreated", "deleted", "failed"].map(|it| report[it].clone()),
            ended.stderr,
        )
    };

    members.delete("k000");
    name("new", 0);
    // Each of these takes the value of the one before it.
    name("k200", 999);
    (201..270).for_each(|at| name(&keys[at], at - 1));
    assert_eq!(restore(0).0, [269, 1, 1, 0]);
    assert_eq!(rows(), before);

    name("k001", 999);
    (2..12).for_each(|at| name(&keys[at], at - 1));
    // These two are in different batches.
    name("k000", 998);
    name("k269", 0);
    let import = ["import", "member", export.to_str().unwrap(), "--overwrite", "--jobs=1"];
    granary(host, &[&import[..], &["--dry-run"]].concat()).ok();
    granary(host, &import).ok();
    assert_eq!(rows(), before);

    // A swap cannot be undone one grain at a time.
    for (key, value) in [("k001", 999), ("k002", 1), ("k001", 2)] {
        name(key, value);
    }
    let (counts, errors) = restore(1);
    assert_eq!(counts, [268, 0, 0, 2]);
    assert!(errors.contains("`member/k002` already has") && errors.contains("delete that grain first"));
    assert!(errors.contains("swapped their values"), "{errors}");
    members.delete("k002");
    assert_eq!(restore(0).0, [269, 1, 0, 0]);
    assert_eq!(rows(), before);
}

#[test]
fn slow_a_restore_that_fails_names_the_grain_that_is_still_in_the_way() {
    let archive = tempfile::tempdir().unwrap();
    let hosts = [Host::start_with(&[
        "--archive",
        archive.path().to_str().unwrap(),
        "--archive-interval",
        "100ms",
    ])];
    let (host, members) = (&hosts[0], Members::deployed(&hosts, "member"));
    members.deploy_second();
    members.until_complete();
    let set = |key, name: &str, note: &str| _ = members.call(key, "set", json!([name, "red", 1, [], note])).expect(200);
    set("a", "ann", "first");
    set("b", "bob", "");
    let then = archived(host, "member");
    set("a", "cyd", "");
    set("b", "ann", "");
    set("new", "dan", "first");
    for mode in ["--dry-run", "--yes"] {
        let ended = granary(host, &["restore", "--type", "member", "--at", &then, mode]);
        let errors = &ended.expect(1).stderr;
        assert!(
            errors.contains("`member/new` already has") && !errors.contains("member/b"),
            "{errors}"
        );
    }
}

#[test]
fn slow_a_dry_run_finds_grains_in_different_pages_that_shared_a_value() {
    let archive = tempfile::tempdir().unwrap();
    let path = archive.path().to_str().unwrap();
    let hosts = [Host::start_with(&["--archive", path, "--archive-interval", "100ms"])];
    let (host, members) = (&hosts[0], Members::deployed(&hosts, "member"));
    let note = |key: &str, note: &str| _ = members.try_set(key, &json!([null, "red", 1, [], note])).expect(200);
    (0..256).for_each(|number| note(&format!("k{number:03}"), ""));
    for (key, text) in [("a", "same"), ("y", "same"), ("z", "own")] {
        note(key, text);
    }
    let then = archived(host, "member");
    // Since `y` cannot be restored, it keeps the value that `z` needs.
    for (key, text) in [("a", ""), ("y", "own"), ("z", "")] {
        note(key, text);
    }
    members.deploy_second();
    members.until_complete();
    let [predicted, ended] = ["--dry-run", "--yes"]
        .map(|mode| granary(host, &["restore", "--type", "member", "--at", &then, "--json", mode]));
    let report: Value = serde_json::from_str(&ended.expect(1).stdout).unwrap();
    assert_eq!([&report["replaced"], &report["failed"]], [257, 2]);
    assert_eq!(predicted.expect(1).stdout, ended.stdout);
    for refusal in [r#""y": `member/a` already has"#, r#""z": `member/y` already has"#] {
        assert!(predicted.stderr.contains(refusal), "{}", predicted.stderr);
    }
    for (mode, body) in [
        ("confirm=member", "{}"),
        ("dry_run=true", ""),
        ("dry_run=true", r#"{"d": ""}"#),
    ] {
        let request = Request::new("POST", format!("/v1/restore/member?at_ms=1&taken=true&{mode}"));
        let problem = members.send(&request.body(body)).problem(400, "bad_arguments");
        assert!(problem.to_string().contains("`taken"), "{problem}");
    }
}

//! The archive of a standalone host with a copy beside it, lost objects, a damaged grain and a clock that is stepped.

use std::path::Path;
use std::process::Command;

use granary_tests::bucket::text;
use granary_tests::cluster::prepared_member;
use granary_tests::flip::flip_in;
use granary_tests::recovery::{archive, next_point, start_restored};
use granary_tests::{Host, Request, cli, port, tasks, wait};

fn prepared(directory: &Path, more: &[&str]) -> Host {
    Host::prepared(&[&["--archive", text(directory), "--archive-interval", "100ms"], more].concat())
}

fn add(host: &Host, n: i64) {
    host.client().call("counter/a/add", &format!("[{n}]")).expect(200);
}

fn restored(host: &Host, directory: &Path, flags: &[&str]) -> i64 {
    let mut new = Host::prepared(&[]);
    cli::granary(
        host,
        &[&["restore", text(directory), "--data", text(&new.data())], flags].concat(),
    )
    .ok();
    start_restored(&mut new);
    new.client().fetch("/v1/grains/counter/a/get").integer()
}

fn until_error(host: &Host, part: &str) {
    wait::until(part, || {
        archive(host)["error"]
            .as_str()
            .filter(|error| error.contains(part))
            .map(drop)
    });
}

#[test]
fn a_copy_never_writes_the_archive_and_a_wiped_host_is_not_ready() {
    let directory = tempfile::tempdir().unwrap();
    let [mut host, mut copy, mut wiped] = [(); 3].map(|()| prepared(directory.path(), &[]));
    host.start_again();
    host.deploy("counter");
    add(&host, 1);
    next_point(&host);
    assert!(host.stop().success());
    cli::run(Command::new("cp").arg("-a").arg(host.data()).arg(copy.data())).ok();
    host.start_again();
    next_point(&host);
    assert_eq!(archive(&host)["gaps"], 0, "a clean restart leaves no gap");
    host.kill();

    copy.start_again();
    add(&copy, 1000);
    until_error(&copy, "is a copy");
    host.start_again();
    add(&host, 1);
    next_point(&host);
    assert_eq!(restored(&host, directory.path(), &[]), 2);

    wiped.start_again();
    until_error(&wiped, "another host");
    assert!(
        wiped
            .client()
            .fetch("/readyz")
            .expect(503)
            .text()
            .contains("restore it")
    );
}

#[test]
fn slow_the_images_of_a_backup_stay_out_of_the_archive() {
    let (directory, backups) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut host = prepared(directory.path(), &[]);
    host.start_again();
    host.deploy("counter");
    add(&host, 1);
    let runs = || {
        next_point(&host);
        std::fs::read_dir(directory.path().join("runs")).unwrap().count()
    };
    let before = runs();
    // An image that took long to read would arrive after later commits, and end the grain's chain of commits.
    cli::granary(&host, &["backup", text(backups.path())]).ok();
    assert_eq!(runs(), before);
    add(&host, 2);
    next_point(&host);
    assert_eq!(restored(&host, directory.path(), &[]), 3);
    assert_eq!(restored(&host, backups.path(), &[]), 1);
}

#[test]
fn slow_lost_objects_are_reported_and_written_again() {
    let directory = tempfile::tempdir().unwrap();
    let mut host = prepared(directory.path(), &["--archive-retention", "1s"]);
    host.start_again();
    host.deploy("counter");
    add(&host, 1);
    for (round, lost) in ["modules", "runs"].into_iter().enumerate() {
        next_point(&host);
        std::fs::remove_file(directory.path().join("granary-archive.json")).unwrap();
        std::fs::remove_dir_all(directory.path().join(lost)).unwrap();
        host.until_metric("granary_archive_damage_total", round as f64 + 1.0);
        next_point(&host);
        assert_eq!(restored(&host, directory.path(), &[]), 1);
    }
}

#[test]
fn slow_an_emptied_archive_and_a_flipped_bit_are_reported_and_written_again() {
    let directory = tempfile::tempdir().unwrap();
    let place = directory.path().join("archive");
    let mut host = prepared(&place, &[]);
    host.start_again();
    host.deploy("counter");
    add(&host, 1);
    next_point(&host);
    std::fs::rename(&place, directory.path().join("lost")).unwrap();
    host.until_metric("granary_archive_damage_total", 1.0);
    next_point(&host);

    add(&host, 1);
    next_point(&host);
    let runs = std::fs::read_dir(place.join("runs")).unwrap();
    let newest = runs.map(|entry| entry.unwrap().path()).max().unwrap();
    let mut bytes = std::fs::read(&newest).unwrap();
    bytes[40] ^= 1;
    std::fs::write(newest, bytes).unwrap();
    // Enough runs for a compaction, which reads the damaged one.
    for _ in 0..20 {
        add(&host, 1);
        next_point(&host);
    }
    host.until_metric("granary_archive_damage_total", 2.0);
    next_point(&host);
    assert_eq!(restored(&host, &place, &[]), 22);
}

#[test]
fn a_damaged_grain_fails_alone_and_is_restored_from_the_archive() {
    damage_the_only_copy(Host::prepared);
}

#[test]
fn slow_a_cluster_of_one_host_restores_a_damaged_grain_too() {
    let secret = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&secret, "a1b2c3d4".repeat(8)).unwrap();
    let listen = port::own();
    let seed = listen.to_string();
    let own = [
        "--cluster-secret-file",
        text(secret.path()),
        "--cluster-size",
        "1",
        "--seed",
        &seed,
    ];
    damage_the_only_copy(|flags| prepared_member(listen, &[flags, &own].concat()));
}

fn damage_the_only_copy(prepare: impl Fn(&[&str]) -> Host) {
    let directory = tempfile::tempdir().unwrap();
    let mut host = prepare(&[
        "--archive",
        text(directory.path()),
        "--archive-interval",
        "100ms",
        "--scrub-interval",
        "200ms",
    ]);
    host.start_again();
    let before = next_point(&host);
    host.deploy("probe");
    host.client().call("probe/large/churn", "[7, 20000]").expect(200);
    host.client().call("probe/large/fill", "[4000000, 1]").expect(200);
    host.client().call("probe/large/add", "[5]").expect(200);
    next_point(&host);
    assert!(host.stop().success());
    flip_in(&host.data().join("images"));
    host.start_again();
    host.until_metric("granary_damaged_grains", 1.0);
    assert!(
        cli::granary(&host, &["status"])
            .ok()
            .contains("damaged grain probe/large")
    );
    let failure = host.client().call("probe/large/add", "[1]").expect(500).text();
    assert!(failure.contains("granary restore"), "{failure}");
    let backup = cli::granary(&host, &["backup", text(&host.scratch().join("backup"))]);
    assert!(backup.expect(1).stderr.contains("probe/large is damaged"), "{backup:?}");
    assert_eq!(host.client().call("probe/other/add", "[1]").integer(), 1);
    next_point(&host);

    let restore = |host: &Host, at: &str| cli::granary(host, &["restore", "--grain", "probe/large", "--at", at]);
    assert!(restore(&host, &before).expect(1).stderr.contains("did not exist"));
    restore(&host, "0s").ok();
    assert_eq!(host.client().call("probe/large/add", "[1]").integer(), 6);
    assert_eq!(host.metric("granary_damaged_grains"), Some(0.0));
    next_point(&host);
    cli::granary(&host, &["archive", "verify", text(directory.path())]).ok();
    host.kill();
    host.start_again();
    assert_eq!(host.client().call("probe/large/add", "[1]").integer(), 7);

    flip_in(&host.data().join("modules"));
    host.until_metric("granary_damaged_modules", 1.0);
    cli::granary(&host, &["deploy", text(&granary_tests::built::module("probe"))]).ok();
    assert_eq!(host.metric("granary_damaged_modules"), Some(0.0));
    host.client()
        .send(&Request::new("DELETE", "/v1/grains/probe/large"))
        .expect(204);
}

#[test]
fn slow_a_restore_that_is_refused_leaves_a_damaged_grain_damaged() {
    let directory = tempfile::tempdir().unwrap();
    let mut host = Host::start_with(&["--archive", text(directory.path())]);
    host.deploy("probe");
    host.client().call("probe/large/churn", "[7, 20000]").expect(200);
    host.client().call("probe/large/fill", "[4000000, 1]").expect(200);
    let time = next_point(&host);
    assert!(host.stop().success());
    flip_in(&host.data().join("images"));
    host.sabotage(Some("disk-full"));
    host.start_again();
    let refused = cli::granary(&host, &["restore", "--grain", "probe/large", "--at", &time]);
    assert!(refused.expect(1).stderr.contains("disk_reserve"), "{refused:?}");
    assert!(
        host.client()
            .call("probe/large/checksum", "[]")
            .expect(500)
            .text()
            .contains("is damaged")
    );
}

#[test]
fn slow_a_damaged_grain_that_is_in_memory_is_rewritten_with_its_replies_and_tasks() {
    damage_a_grain_in_memory(|_| ());
    damage_a_grain_in_memory(|host| _ = cli::granary(host, &["restart"]).ok());
}

fn damage_a_grain_in_memory(before: impl Fn(&Host)) {
    let directory = tempfile::tempdir().unwrap();
    let mut host = prepared(directory.path(), &["--scrub-interval", "200ms"]);
    host.start_again();
    host.deploy("worker");
    let keyed = Request::new("POST", "/v1/grains/worker/a/add")
        .header("idempotency-key", "k")
        .body("[5]");
    assert_eq!(host.client().send(&keyed).integer(), 5);
    let waiting = tasks::start(&host, "worker/a/approval", "[3600000]");
    // Signals that nothing reads make the image large enough for a file.
    let gate = tasks::start(&host, "worker/a/gate", "[]");
    for round in 0..4_u64 {
        let noise = (0..5_000).map(|n| (5_000 * round + n).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_string());
        let args = serde_json::json!([String::from_iter(noise), gate.rsplit('/').next()]).to_string();
        host.client().call("worker/a/approve", &args).expect(200);
    }
    assert!(host.stop().success());
    host.start_again();
    assert_eq!(tasks::read(&host, "a", "get"), 5);
    before(&host);

    flip_in(&host.data().join("images"));
    host.until_metric("granary_damage_repaired_total", 1.0);
    assert_eq!(host.client().call("worker/a/add", "[1]").integer(), 6);
    next_point(&host);
    host.kill();
    host.start_again();
    assert_eq!(host.client().send(&keyed).integer(), 5);
    host.client().call("worker/a/approve", r#"["yes"]"#).expect(200);
    assert_eq!(tasks::result(&host, &waiting).value(), "yes");
    assert_eq!(tasks::read(&host, "a", "get"), 6);
    cli::granary(&host, &["archive", "verify", text(directory.path())]).ok();
}

#[test]
fn slow_steps_of_the_clock_neither_misdate_later_points_nor_delete_earlier_ones() {
    let directory = tempfile::tempdir().unwrap();
    let mut host = Host::prepared(&["--archive", text(directory.path())]);
    host.bend_clock();
    host.start_again();
    host.deploy("counter");
    let point = || archive(&host)["recovery_point"].as_str().unwrap().to_owned();
    let mut times = Vec::new();
    for seconds in [30 * 24 * 3600, -3600] {
        add(&host, 1);
        times.push(next_point(&host));
        host.set_clock(seconds);
        add(&host, 10);
        // The hour is enough to tell which clock has dated a point.
        let is_wrong =
            || point()[..13] != times.last().unwrap()[..13] && (point() > *times.last().unwrap()) == (seconds > 0);
        wait::until("a point has the wrong time", || is_wrong().then_some(()));
        let wrong = point();
        host.set_clock(0);
        wait::until("a point has the right time", || {
            (point()[..13] != wrong[..13]).then_some(())
        });
    }
    let values = times
        .iter()
        .map(|time| restored(&host, directory.path(), &["--at", time]));
    assert_eq!(values.collect::<Vec<_>>(), [1, 12]);
}

#[test]
fn slow_an_archive_that_is_emptied_while_the_host_is_down_is_reported_but_a_new_place_is_not() {
    let directory = tempfile::tempdir().unwrap();
    let (place, other) = (directory.path().join("archive"), directory.path().join("other"));
    let mut host = prepared(&place, &[]);
    host.start_again();
    (0..3).for_each(|_| _ = next_point(&host));
    host.kill();
    std::fs::remove_dir_all(&place).unwrap();
    host.start_again();
    (0..3).for_each(|_| _ = next_point(&host));
    assert_eq!(host.metric("granary_archive_damage_total"), Some(1.0));

    host.kill();
    host.set_flags(&["--archive", text(&other), "--archive-interval", "100ms"]);
    host.start_again();
    next_point(&host);
    assert_eq!(host.metric("granary_archive_damage_total"), Some(0.0));
}

#[test]
fn slow_an_object_that_is_damaged_after_it_was_read_back_is_found() {
    let directory = tempfile::tempdir().unwrap();
    let mut host = prepared(directory.path(), &["--archive-retention", "1s"]);
    host.start_again();
    host.deploy("counter");
    add(&host, 1);
    // Long enough for several checks.
    (0..30).for_each(|_| _ = next_point(&host));
    let module = std::fs::read_dir(directory.path().join("modules")).unwrap().next();
    let module = module.unwrap().unwrap().path();
    let mut bytes = std::fs::read(&module).unwrap();
    bytes[100] ^= 1;
    std::fs::write(module, bytes).unwrap();
    host.until_metric("granary_archive_damage_total", 1.0);
    wait::until("the archive is sound again", || {
        archive(&host)["error"].is_null().then_some(())
    });
    next_point(&host);
    assert_eq!(restored(&host, directory.path(), &[]), 1);
}

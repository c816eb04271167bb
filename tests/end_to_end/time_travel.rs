//! A grain's history, its earlier states, and restoring them into a running host.

use std::collections::{BTreeMap, BTreeSet};

use granary_tests::cli::granary;
use granary_tests::past::archived;
use granary_tests::seed::Random;
use granary_tests::streams::Events;
use granary_tests::{Host, Request, built, seed, soak};
use serde_json::{Value, json};

/// A host whose archive has its first recovery point.
fn archiving(archive: &tempfile::TempDir, guests: &[(&str, &str)]) -> Host {
    let host = Host::start_with(&[
        "--archive",
        archive.path().to_str().unwrap(),
        "--archive-interval",
        "200ms",
    ]);
    for (kind, guest) in guests {
        deploy(&host, kind, guest);
    }
    archived(&host, guests[0].0);
    host
}

fn deploy(host: &Host, kind: &str, guest: &str) {
    host.client().deploy(kind, &built::module_bytes(guest)).expect(201);
}

fn call(host: &Host, path: &str, args: &str) -> Value {
    host.client().call(path, args).value()
}

fn digest(host: &Host, grain: &str) -> Value {
    host.client().fetch(&format!("/v1/grains/{grain}?digest=true")).value()["digest"].take()
}

#[test]
fn slow_subscribers_of_a_restored_grain_get_a_reset() {
    let archive = tempfile::tempdir().unwrap();
    let host = archiving(&archive, &[("courier", "courier")]);
    call(&host, "courier/a/announce", "[1]");
    call(&host, "courier/a/announce", "[2]");
    archived(&host, "courier");
    let mut events = Events::open(&host, "/v1/events/courier/a/news");
    events.expect("ready");
    let restore = |commit| _ = granary(&host, &["restore", "--grain", "courier/a", "--commit", commit]).ok();
    // No event tells the restores apart. Neither a client that stays nor one that resumes may miss the second.
    restore("1");
    let cursor = events.expect("reset")["cursor"].take();
    assert_eq!(call(&host, "courier/a/snapshot", "[]")["cursor"], cursor);
    restore("2");
    events.expect("reset");
    let mut resumed = Events::open(
        &host,
        &format!("/v1/events/courier/a/news?cursor={}", cursor.as_str().unwrap()),
    );
    resumed.expect("ready");
    resumed.expect("reset");
    // A deleted grain has no topics, so its subscribers are at the start when it comes back.
    granary(&host, &["rm", "courier/a"]).ok();
    assert_eq!(events.expect("reset")["cursor"], "start");
    restore("2");
    events.expect("reset");
    call(&host, "courier/a/announce", "[3]");
    assert_eq!(events.expect(""), 3);
    let mistake = granary(&host, &["fork", "courier/a", "courier/b"]);
    assert!(mistake.expect(2).stderr.contains("give only its key, `b`"));
}

#[test]
fn a_grains_past_is_listed_read_and_forked_across_a_deletion_and_an_upgrade() {
    let archive = tempfile::tempdir().unwrap();
    let host = archiving(&archive, &[("shape", "shape-1")]);
    let before = archived(&host, "shape");
    call(&host, "shape/a/add", "[5]");
    call(&host, "shape/a/add", "[2]");
    let then = archived(&host, "shape");
    deploy(&host, "shape", "shape-2");
    call(&host, "shape/a/add", "[1]");
    granary(&host, &["rm", "shape/a"]).ok();
    archived(&host, "shape");

    let listed = granary(&host, &["history", "shape/a", "--json"]);
    let commits: Vec<Value> = listed
        .ok()
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let brief = |commit: &Value| json!([commit["seq"], commit["revision"], commit["kind"]]);
    let expected = json!([
        [5, 2, "deletion"],
        [4, 2, "write"],
        [3, 2, "write"],
        [2, 1, "write"],
        [1, 1, "write"]
    ]);
    assert_eq!(commits.iter().map(brief).collect::<Value>(), expected);
    assert_eq!(
        commits[3]["changes"],
        json!([{ "path": "/value", "before": "5", "after": "7" }])
    );
    let position = commits[1]["position"].as_str().unwrap();
    let older = granary(&host, &["history", "shape/a", "-n", "1", "--before", position]);
    assert!(
        older.ok().contains("+ /total: 7") && older.ok().contains("- /value: 7"),
        "{older:?}"
    );

    let run = |line: &str| granary(&host, &line.split(' ').collect::<Vec<_>>());
    assert_eq!(run("inspect shape/a --state --commit 1").ok(), r#"{"value":5}"#);
    assert_eq!(run(&format!("inspect shape/a --at {before}")).ok(), "null");
    assert_eq!(run(&format!("call shape/a get --at {then}")).ok(), "7");
    assert_eq!(
        run(&format!("call shape/a shape --at {then}")).ok(),
        "1",
        "the code of that time runs"
    );
    assert_eq!(run(&format!("call shape/a get --commit {position}")).ok(), "8");
    for (line, cause) in [
        ("call shape/a add n=1 --commit 1", "is a write method"),
        ("call shape/a get --commit 5", "did not exist then"),
        ("call shape/a get --commit 99", "no such commit"),
        ("call shape/a get --at 2001-01-01T00:00:00Z", "does not cover"),
        ("call shape/a get --at 2999-01-01T00:00:00Z", "in the future"),
    ] {
        assert!(run(line).expect(1).stderr.contains(cause), "{line}: {:?}", run(line));
    }

    run("fork shape/a b --commit 2").ok();
    assert_eq!(
        (call(&host, "shape/b/add", "[10]"), call(&host, "shape/b/shape", "")),
        (json!(17), json!(2))
    );
    // A host without the type gets the module of that time. Once it runs other code, it upgrades what it receives.
    let local = Host::start();
    run(&format!("fork shape/a --commit 1 --to-host {}", local.url())).ok();
    assert_eq!(
        (call(&local, "shape/a/get", ""), call(&local, "shape/a/shape", "")),
        (json!(5), json!(1))
    );
    run(&format!("fork shape/b --to-host {}", local.url())).ok();
    assert_eq!(call(&local, "shape/b/get", ""), json!(17));
    let refused = granary(&local, &["history", "shape/a"]);
    assert!(refused.expect(1).stderr.contains("--archive"), "{refused:?}");
}

#[test]
fn a_type_is_restored_with_its_changed_deleted_and_new_grains() {
    let archive = tempfile::tempdir().unwrap();
    let host = archiving(&archive, &[("shape", "shape-1"), ("counter", "counter")]);
    let run = |line: &str| granary(&host, &line.split(' ').collect::<Vec<_>>());
    let report = |line: &str, code| {
        let report: Value = serde_json::from_str(&run(&format!("{line} --json")).expect(code).stdout).unwrap();
        ["replaced", "recreated", "kept", "deleted", "failed"].map(|name| report[name].as_u64().unwrap())
    };
    for grain in ["shape/changed", "shape/deleted", "shape/stuck-error", "counter/other"] {
        call(&host, &format!("{grain}/add"), "[5]");
    }
    let then = archived(&host, "shape");
    deploy(&host, "shape", "shape-2");
    let keyed = Request::new("POST", "/v1/grains/shape/changed/add").header("idempotency-key", "k");
    let keyed = keyed.body("[1]");
    host.client().send(&keyed).expect(200);
    for grain in ["shape/new", "shape/zz-new", "shape/stuck-error", "counter/other"] {
        call(&host, &format!("{grain}/add"), "[1]");
    }
    run("rm shape/deleted").ok();

    let restore = format!("restore --type shape --at {then}");
    assert!(run(&restore).expect(2).stderr.contains("--yes"));
    assert_eq!(report(&format!("{restore} --dry-run --delete-new"), 1), [1, 1, 0, 2, 1]);
    assert_eq!(call(&host, "shape/changed/get", ""), json!(6));
    assert_eq!(report(&format!("{restore} --yes"), 1), [1, 1, 2, 0, 1]);
    assert_eq!(host.client().send(&keyed).integer(), 6, "the stored reply is kept");
    let values = [
        "shape/changed",
        "shape/deleted",
        "shape/new",
        "shape/stuck-error",
        "counter/other",
    ];
    assert_eq!(
        values.map(|grain| call(&host, &format!("{grain}/get"), "")),
        [5, 5, 1, 6, 6]
    );

    assert_eq!(
        report(&format!("restore --grain shape/new --at {then}"), 0),
        [0, 0, 1, 0, 0]
    );
    assert_eq!(
        report(&format!("restore --grain shape/new --at {then} --delete-new"), 0),
        [0, 0, 0, 1, 0]
    );
    run("rollback shape --allow=shape.version").ok();
    assert_eq!(report(&format!("{restore} --yes --delete-new"), 0), [3, 0, 0, 1, 0]);
    assert_eq!(run("ls shape").ok(), "changed\ndeleted\nstuck-error");
    assert_eq!(call(&host, "shape/stuck-error/get", ""), json!(5));
}

#[test]
fn slow_a_restore_pages_through_more_keys_than_one_request_takes() {
    let archive = tempfile::tempdir().unwrap();
    let host = archiving(&archive, &[("number", "shape-1")]);
    let import = |keys: &mut dyn Iterator<Item = u32>| {
        let lines: String = keys
            .map(|key| format!("{{\"key\":\"{key:04}\",\"state\":{{\"value\":{key}}}}}\n"))
            .collect();
        let file = host.scratch().join("numbers.jsonl");
        std::fs::write(&file, lines).unwrap();
        granary(&host, &["import", "number", file.to_str().unwrap()]).ok();
    };
    import(&mut (0..600).step_by(2));
    let (then, export) = (archived(&host, "number"), granary(&host, &["export", "number"]));
    import(&mut (1..600).step_by(2));
    granary(&host, &["rm", "number/0598"]).ok();
    let restored = granary(
        &host,
        &[
            "restore",
            "--type",
            "number",
            "--at",
            &then,
            "--delete-new",
            "--yes",
            "--json",
        ],
    );
    let report: Value = serde_json::from_str(restored.ok()).unwrap();
    assert_eq!(
        ["replaced", "recreated", "deleted"].map(|name| &report[name]),
        [299, 1, 300]
    );
    assert_eq!(granary(&host, &["export", "number"]).ok(), export.ok());
}

/// The digests come from the host's own storage at the time, and know nothing of the archive.
#[test]
fn slow_random_commits_restore_to_the_digests_recorded_at_the_time() {
    let (grains, commits_each, pairs) = soak::or((4, 60, 12), (50, 2000, 200));
    let archive = tempfile::tempdir().unwrap();
    let mut host = archiving(&archive, &[("probe", "probe")]);
    let mut rng = Random::new(seed::of_this_run());
    let mut chosen = BTreeSet::new();
    while chosen.len() < pairs {
        chosen.insert((rng.below(grains), 1 + rng.below(commits_each)));
    }
    let write = |(grain, mut rng): (u64, Random)| {
        let (mut client, mut recorded) = (host.client(), Vec::new());
        for seq in 1..=commits_each {
            // The memory grows now and then, so that a restore has to shrink it.
            let (method, args) = match rng.below(commits_each / 10) {
                0 => ("fill", json!([rng.below(400_000), rng.below(256)])),
                _ => ("add", json!([rng.below(1000)])),
            };
            let reply = client.call(&format!("probe/{grain}/{method}"), &args.to_string());
            assert_eq!(reply.expect(200).header("granary-seq"), Some(&*seq.to_string()));
            if chosen.contains(&(grain, seq)) {
                recorded.push((rng.bits(), grain, seq, digest(&host, &format!("probe/{grain}"))));
            }
        }
        recorded
    };
    let mut recorded: Vec<_> = std::thread::scope(|scope| {
        let start = |grain| {
            let rng = rng.fork();
            scope.spawn(move || write((grain, rng)))
        };
        let writers: Vec<_> = (0..grains).map(start).collect();
        writers.into_iter().flat_map(|writer| writer.join().unwrap()).collect()
    });
    recorded.sort_by_key(|(order, ..)| *order);
    assert_eq!(recorded.len(), pairs);
    archived(&host, "probe");
    let mut last = BTreeMap::new();
    for (_, grain, seq, expected) in &recorded {
        let (grain, seq) = (format!("probe/{grain}"), seq.to_string());
        granary(&host, &["restore", "--grain", &grain, "--commit", &seq]).ok();
        assert_eq!(digest(&host, &grain), *expected, "commit {seq} of {grain}");
        last.insert(grain, expected);
    }
    // The restores are commits too, which the archive and a restart have to replay.
    archived(&host, "probe");
    host.kill();
    host.start_again();
    for (grain, expected) in last {
        let seq = host.client().fetch(&format!("/v1/grains/{grain}")).value()["seq"].take();
        let past = host
            .client()
            .fetch(&format!("/v1/states/{grain}?commit={seq}&digest=true"))
            .value();
        assert_eq!(
            (&digest(&host, &grain), &past["digest"]),
            (expected, expected),
            "{grain}"
        );
    }
}

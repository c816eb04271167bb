//! Backups, the archive and restores on one host.

use std::fs;
use std::process::Command;

use granary_tests::bucket::{self, BUCKET, Bucket, READER, WRITER, text};
use granary_tests::cli::{Ended, granary, run};
use granary_tests::fetcher::{fetch, results};
use granary_tests::keys::{Keys, user_flags};
use granary_tests::recovery::{archive, next_point, start_restored};
use granary_tests::secrets::{self, Key, SECRET};
use granary_tests::streams::Socket;
use granary_tests::web_server::WebServer;
use granary_tests::{Host, Request, built, courier, tool, wait};
use serde_json::{Value, json};

fn offline(words: &[&str]) -> Ended {
    run(Command::new(built::granary()).args(words))
}

/// A host that is not started yet, on a restore of `source`.
fn restore(source: &str, more: &[&str], flags: &[&str]) -> Host {
    let host = Host::prepared(flags);
    let said = offline(&[&["restore", source, "--data", text(&host.data())], more].concat());
    assert!(said.ok().contains("granary resume"), "{said:?}");
    host
}

fn call(host: &Host, path: &str, arguments: Value) -> Value {
    host.client().call(path, &arguments.to_string()).value()
}

fn balance(host: &Host, key: &str) -> i64 {
    host.client().fetch(&format!("/v1/grains/bank/{key}/balance")).integer()
}

#[track_caller]
fn refused(ended: &Ended, expected: &str) {
    assert!(ended.expect(1).stderr.contains(expected), "{ended:?}");
}

#[test]
fn smoke_a_backup_restores_everything_and_waits_with_schedules_and_requests() {
    let (key, archive_key, scratch) = (Key::of("a"), Key::of("b"), tempfile::tempdir().unwrap());
    let (mut old, server) = (
        Host::start_with(&key.flags()),
        WebServer::start(|_, _| (200, Vec::new())),
    );
    old.deploy("bank");
    old.deploy("fetcher");
    server.allow(&old, "fetcher");
    secrets::set(&old, "fetcher", "token", server.origin()).ok();
    granary(&old, &["config", "set", "fetcher", "rate", "7"]).ok();
    let keyed = Request::new("POST", "/v1/grains/bank/a/deposit")
        .header("idempotency-key", "k")
        .body("[100000]");
    old.client().send(&keyed).expect(200);
    call(&old, "bank/gone/deposit", json!([1]));
    granary(&old, &["rm", "bank/gone"]).ok();
    call(&old, "bank/a/standing_order", json!(["b", 1, 200]));
    server.hold(true);
    let request = json!({"url": server.url("/pay"), "secret_headers": [["authorization", "", "token"]]});
    fetch(&old, "f", request.clone());
    server.keys("/pay", 1);

    let (dest, encrypted) = (
        scratch.path().join("backup"),
        ["--archive-key-file", archive_key.flags()[1]],
    );
    let dest = text(&dest);
    granary(&old, &[&["backup", dest][..], &encrypted].concat()).ok();
    // This request is lost with the old host. Its key must not be used for another one.
    fetch(&old, "f", request.clone());
    let old_keys = server.keys("/pay", 2);
    let old_id = old.view()["host"].clone();
    old.kill();
    server.hold(false);

    let mut new = restore(dest, &encrypted, &key.flags());
    start_restored(&mut new);
    assert_ne!(new.view()["host"], old_id);
    new.kill();
    new.start_again();
    assert!(granary(&new, &["status"]).ok().contains("granary resume"));
    wait::until_equal("messages have drained", 100_000, || {
        balance(&new, "a") + balance(&new, "b")
    });
    assert_eq!(new.client().send(&keyed).integer(), 100_000, "the stored reply");
    assert_eq!(call(&new, "fetcher/f/config", json!(["rate"])), "7");
    assert!(!granary(&new, &["ls", "bank"]).ok().contains("gone"));
    // A schedule that is set now comes due after the restored one and the request, and runs no more than they do.
    let (paid, woken) = (balance(&new, "b"), new.metric("granary_wakeups_total").unwrap());
    call(&new, "bank/b/standing_order", json!(["c", 1, 300]));
    wait::until("a grain has come due", || {
        new.metric("granary_wakeups_total").filter(|count| *count > woken)
    });
    assert_eq!((balance(&new, "b"), server.received("/pay").len()), (paid, 2));

    assert!(granary(&new, &["resume"]).ok().starts_with("resumed"));
    assert_eq!(results(&new, "f", 1)[0]["status"], 200);
    assert_eq!(server.received("/pay")[2].headers["authorization"], SECRET);
    wait::until("both standing orders run", || {
        let passed_on = balance(&new, "c");
        (passed_on > 0 && passed_on + balance(&new, "b") > paid).then_some(())
    });
    fetch(&new, "f", request);
    let keys = server.keys("/pay", 4);
    assert!(keys[2] == old_keys[0] && !old_keys.contains(&keys[3]), "{keys:?}");
    assert_eq!(new.view()["paused"], Value::Null);
}

#[test]
fn slow_the_users_in_a_backup_leave_while_the_restored_host_is_paused() {
    let (keys, scratch) = (Keys::generate(), tempfile::tempdir().unwrap());
    let old = Host::start_with(&user_flags("--users-public-key", &keys.path("public.pem")));
    old.deploy("courier");
    let mut socket = Socket::open(&old);
    socket.send(&json!({"op": "auth", "id": 0, "token": keys.token(json!({"sub": "ann"}))}));
    socket.request("subscribe", 1, "courier/a/news", json!({}));
    courier::until_received(&old, "a", json!([{"joined": "ann"}]));
    let dest = scratch.path().join("backup");
    granary(&old, &["backup", text(&dest)]).ok();

    let mut new = restore(text(&dest), &[], &[]);
    start_restored(&mut new);
    courier::until_received(&new, "a", json!([{"joined": "ann"}, {"left": "ann"}]));
    assert_ne!(new.view()["paused"], Value::Null);
}

#[test]
fn a_wrong_key_or_target_is_refused_and_changes_nothing() {
    let (host, key, other) = (Host::start(), Key::of("a"), Key::of("b"));
    let (dest, data) = (host.scratch().join("backup"), host.scratch().join("restored"));
    let (dest, right) = (text(&dest), ["--archive-key-file", key.flags()[1]]);
    let backup = [&["backup", dest][..], &right].concat();
    granary(&host, &backup).ok();
    refused(&granary(&host, &backup), "is not empty");
    let attempt = |data: &str, flags: &[&str]| offline(&[&["restore", dest, "--data", data], flags].concat());
    refused(&attempt(text(&data), &[]), "is encrypted");
    refused(
        &attempt(text(&data), &["--archive-key-file", other.flags()[1]]),
        "another key",
    );
    assert!(!data.exists());
    refused(&attempt(text(&host.data()), &right), "is not empty");

    let mut new = restore(dest, &right, &[]);
    fs::write(new.data().join("restoring"), "").unwrap();
    assert!(new.try_start().unwrap_err().contains("was interrupted"));
}

#[test]
fn an_archive_restores_any_time_and_belongs_to_one_history() {
    let scratch = tempfile::tempdir().unwrap();
    let url = text(scratch.path());
    let flags = ["--archive", url, "--archive-interval", "100ms"];
    let mut old = Host::start_with(&flags);
    old.deploy("bank");
    let mut times = Vec::new();
    for amount in [1, 10] {
        call(&old, "bank/a/deposit", json!([amount]));
        times.push(next_point(&old));
    }
    assert!(granary(&old, &["status"]).ok().contains("recovery point 20"));
    old.kill();
    old.set_flag("--archive-interval", "1h");
    old.start_again();
    wait::until_equal("images follow the gap", json!(1), || archive(&old)["gaps"].take());
    // No interval ends any more: only the shutdown archives this.
    call(&old, "bank/a/deposit", json!([100]));
    assert!(old.stop().success());

    let verified: Value = serde_json::from_str(offline(&["archive", "verify", url, "--json"]).ok()).unwrap();
    assert_eq!(
        (&verified["grains"], verified["windows"].as_array().unwrap().len()),
        (&json!(1), 2)
    );
    let unused = old.scratch().join("unused");
    refused(
        &offline(&["restore", url, "--data", text(&unused), "--at", "1d"]),
        "its oldest is",
    );
    for (at, expected) in [(&["--at", &times[0]][..], 1), (&[], 111)] {
        let mut new = restore(url, at, &flags);
        start_restored(&mut new);
        assert_eq!(balance(&new, "a"), expected);
        let error = wait::until("the archive refuses", || {
            archive(&new)["error"].as_str().map(str::to_owned)
        });
        assert!(error.contains("another host or cluster"), "{error}");
    }
    assert_eq!(
        offline(&["archive", "verify", url, "--json"]).ok(),
        verified.to_string()
    );
}

#[test]
fn a_bucket_s_refusals_name_their_cause() {
    if !tool::is_there("a_bucket_s_refusals_name_their_cause", "garage") {
        return;
    }
    let (bucket, host) = (Bucket::garage(), Host::start());
    host.deploy("bank");
    call(&host, "bank/a/deposit", json!([5]));
    let (dest, url) = (format!("{BUCKET}/backup"), host.url());
    let backup = |key, dest: &str| bucket.granary(key, &["backup", dest, "--host", &url]);
    refused(&backup(("", ""), &dest), "no credentials");
    refused(&backup((WRITER.0, READER.1), &dest), "check the credentials");
    refused(&backup(READER, &dest), "read-only");
    refused(&backup(WRITER, "s3://missing/backup"), "the bucket does not exist");
    refused(
        &bucket.granary(READER, &["archive", "show", &dest]),
        "there is no backup",
    );
    backup(WRITER, &dest).ok();
    assert!(
        bucket
            .granary(READER, &["archive", "verify", &dest])
            .ok()
            .contains(", 1 grain at")
    );

    let mut keyless = Host::prepared(&["--archive", &dest, "--archive-endpoint", bucket.endpoint()]);
    bucket::variables(("", ""))
        .into_iter()
        .for_each(|(name, value)| keyless.set_variable(name, value));
    assert!(keyless.try_start().unwrap_err().contains("no credentials"));
}

/// `tests/releases/archive-1.tar.xz` never changes. Its key is 64 times the letter `b`.
#[test]
fn an_archive_of_format_1_is_restored() {
    let (scratch, key) = (tempfile::tempdir().unwrap(), tempfile::NamedTempFile::new().unwrap());
    fs::write(&key, "b".repeat(64)).unwrap();
    let fixture = built::repository().join("tests/releases/archive-1.tar.xz");
    granary_unpack::unpack(&fixture, scratch.path()).unwrap();
    for (name, flags) in [
        ("plain", &[][..]),
        ("encrypted", &["--archive-key-file", text(key.path())]),
    ] {
        let source = scratch.path().join(name);
        offline(&[&["archive", "verify", text(&source)], flags].concat()).ok();
    }
    let mut host = restore(text(&scratch.path().join("plain")), &[], &[]);
    // Without the guests' machine code, as after a real restore.
    host.start_again();
    host.has_logged("compiling a module");
    wait::until_equal("the state is as recorded", [70, 30], || {
        ["a", "b"].map(|key| balance(&host, key))
    });
    assert_eq!(granary(&host, &["ls", "bank"]).ok().lines().count(), 2);
    assert!(granary(&host, &["config", "ls", "bank"]).ok().contains("EUR"));
    assert!(
        granary(&host, &["inspect", "bank/a", "--effects"])
            .ok()
            .contains("transfer")
    );
}

//! `granary sync` between a real host and a real database.

mod scripted;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use granary_tests::cli::granary;
use granary_tests::postgres::{self, PASSWORD, Postgres};
use granary_tests::{Client, Host, Request, built, port, wait};
use serde_json::{Value, from_str, json};

use crate::row_commands::Running;

fn set(host: &Host, key: &str, arguments: Value) {
    (host.client().call(&format!("member/{key}/set"), &arguments.to_string())).expect(200);
}

/// The profile of each grain that has one, which is its row.
fn exported(host: &Host) -> BTreeMap<String, Value> {
    let export = granary(host, &["export", "member"]);
    let lines = export.ok().lines().map(|line| from_str::<Value>(line).unwrap());
    let profiles = lines.map(|line| {
        (
            line["key"].as_str().unwrap().to_owned(),
            line["state"]["profile"].clone(),
        )
    });
    profiles.filter(|(_, profile)| !profile.is_null()).collect()
}

fn synced(server: &Postgres, database: &str) -> BTreeMap<String, Value> {
    let query = "SELECT coalesce(jsonb_object_agg(key, jsonb_build_object('name', name, 'team', team, 'score', score, \
                 'tags', tags, 'note', coalesce(note, ''))), '{}') FROM member";
    from_str(&server.sql(database, query)).unwrap()
}

/// Changes, deletes and recreates the members `w0` to `w9`. Calls fail while the host is down.
fn churn(address: std::net::SocketAddr, is_done: &AtomicBool) {
    let mut client = Client::new(address);
    let is_running = |_: &u64| !is_done.load(Ordering::Relaxed);
    // The limit ends this thread if the test has failed.
    for step in (0..20_000).take_while(is_running) {
        let (method, arguments) = if step % 7 == 0 { ("leave", "") } else { ("add", "[1]") };
        let path = format!("/v1/grains/member/w{}/{method}", step % 10);
        if client.try_send(&Request::new("POST", path).body(arguments)).is_err() {
            wait::until("the host listens", || std::net::TcpStream::connect(address).ok());
        }
    }
}

#[test]
fn the_table_equals_an_export_after_crashes_of_all_three_and_a_deploy() {
    if !postgres::is_there("the_table_equals_an_export_after_crashes_of_all_three_and_a_deploy") {
        return;
    }
    let server = Postgres::start().pooled();
    let (database, address) = (server.create(), port::own());
    let mut host = Host::start_with(&["--listen", &address.to_string()]);
    host.deploy("member");
    set(
        &host,
        "a",
        json!(["Ann", "red", i64::MIN, ["x", "\"y\\", "NULL"], "it's"]),
    );
    set(&host, "b", json!(["Bob", "red", 1, [], ""]));
    set(&host, "c", json!([null, "blue", 1, [], ""]));
    let (url, origin) = (server.url(&database), host.url());
    let start = || Running::start(&origin, &["sync", "member", &url]);
    let until =
        |query: &str, expected: &str| wait::until_equal(query, expected.to_owned(), || server.sql(&database, query));
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| churn(address, &is_done));
        start().until_line("current, lag");
        host.client().call("member/c/leave", "").expect(200);
        let (sync, _second) = (start(), start());
        until("SELECT count(*) FROM member WHERE key = 'c'", "0");

        server.kill();
        host.client().call("member/b/add", "[1]").expect(200);
        assert!(!sync.until_line("will retry: postgres://").contains(PASSWORD));
        server.start_again();
        until("SELECT score FROM member WHERE key = 'b'", "2");

        host.kill();
        sync.until_line("will retry: no response");
        host.start_again();
        let module = built::module("member-2");
        granary(
            &host,
            &["deploy", module.to_str().unwrap(), "--allow-breaking", "--now"],
        )
        .ok();
        until(
            "SELECT string_agg(to_jsonb(member) ->> 'initial', '' ORDER BY key) FROM member",
            "ab",
        );
        is_done.store(true, Ordering::Relaxed);
    });
    granary(&host, &["sync", "member", &url, "--once"]).ok();
    assert_eq!(synced(&server, &database), exported(&host));
    let state = "SELECT type, revision, scanning, now() - current_at < '1 minute', lag_ms >= 0 FROM granary_sync";
    assert_eq!(server.sql(&database, state), "member|2|f|t|t");
}

#[test]
fn slow_once_waits_for_the_upgrades_after_a_deploy_and_fails_if_a_grain_is_stuck() {
    if !postgres::is_there("slow_once_waits_for_the_upgrades_after_a_deploy_and_fails_if_a_grain_is_stuck") {
        return;
    }
    let (server, host) = (Postgres::start(), Host::start());
    let database = server.create();
    host.deploy("member");
    for number in 0..50 {
        set(
            &host,
            &format!("k{number}"),
            json!([format!("n{number}"), "red", 1, [], ""]),
        );
    }
    set(&host, "stuck", json!(["n0 ", "red", 1, [], ""]));
    let deploy = Request::new("PUT", "/v1/modules/member?allow_breaking=true");
    (host.client().send(&deploy.body(built::module_bytes("member-2")))).expect(201);
    let sync = || granary(&host, &["sync", "member", &server.url(&database), "--once"]);
    let stuck = sync();
    assert!(
        stuck.expect(1).stderr.contains("1 grain failed to upgrade"),
        "{stuck:?}"
    );
    let counts = "SELECT count(*), count(initial) FROM member";
    assert_eq!(server.sql(&database, counts), "51|50");
    // Each batch that another sync wins must not restart the wait for the upgrades.
    let (_other, is_done) = (
        Running::start(&host.url(), &["sync", "member", &server.url(&database)]),
        AtomicBool::new(false),
    );
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for _ in (0..600).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                host.client().call("member/k1/add", "[1]").expect(200);
                std::thread::sleep(std::time::Duration::from_millis(300));
            }
            assert!(
                is_done.load(Ordering::Relaxed),
                "`--once` has not ended beside the writes"
            );
        });
        let beside = sync();
        is_done.store(true, Ordering::Relaxed);
        assert!(
            beside.expect(1).stderr.contains("1 grain failed to upgrade"),
            "{beside:?}"
        );
    });
    granary(&host, &["rm", "member/stuck"]).ok();
    sync().ok();
    assert_eq!(server.sql(&database, counts), "50|50");
}

fn another_cluster_fills_only_an_empty_table(server: &Postgres, database: &str, own: &Host) {
    let (other, url) = (Host::start(), server.url(database));
    other.deploy("member");
    set(&other, "z", json!(["Zoe", "blue", 1, [], ""]));
    let refused = granary(&other, &["sync", "member", &url, "--once"]);
    assert!(refused.expect(1).stderr.contains("another cluster"), "{refused:?}");
    assert_eq!(synced(server, database), exported(own));
    for host in [&other, own] {
        server.sql(database, "TRUNCATE member");
        granary(host, &["sync", "member", &url, "--once"]).ok();
        assert_eq!(synced(server, database), exported(host));
    }
}

#[test]
fn slow_a_damaged_table_is_refilled_and_what_no_retry_fixes_ends_the_sync() {
    if !postgres::is_there("slow_a_damaged_table_is_refilled_and_what_no_retry_fixes_ends_the_sync") {
        return;
    }
    let (server, host) = (Postgres::start(), Host::start());
    let database = server.create();
    let url = server.url(&database);
    host.deploy("member");
    host.deploy("counter");
    (host.client().deploy("twin", &built::module_bytes("member"))).expect(201);
    set(&host, "a", json!(["Ann", "red", 5, ["x"], "hello"]));
    for damage in [
        "SELECT",
        "TRUNCATE member",
        "DROP TABLE member",
        "ALTER TABLE member DROP COLUMN score",
        "ALTER TABLE member DROP COLUMN score; ALTER TABLE member ADD COLUMN score bigint",
        "UPDATE member SET key = 'stray'; UPDATE granary_sync SET cursor = NULL",
    ] {
        server.sql(&database, damage);
        granary(&host, &["sync", "member", &url, "--once"]).ok();
        assert_eq!(synced(&server, &database), exported(&host), "{damage}");
    }

    another_cluster_fills_only_an_empty_table(&server, &database, &host);

    server.sql(
        &database,
        "CREATE TABLE mine (key text); INSERT INTO mine VALUES ('kept')",
    );
    let refused = |words: &[&str], code: i32, cause: &str| {
        let mut sync = Running::start(&host.url(), &[&["sync"], words].concat());
        assert!(!sync.until_line(cause).contains(PASSWORD));
        assert_eq!(sync.exit_code(), Some(code), "{words:?}");
    };
    refused(&["member", &url, "--table", "mine"], 1, "did not create it");
    refused(
        &["twin", &url, "--table", "public.member"],
        1,
        "belongs to the type `member`",
    );
    refused(&["nothing", &url], 1, "unknown_type");
    refused(&["counter", &url], 1, "has no row");
    refused(&[&url, "member"], 2, "the type first");
    let wrong = |url: String| url.replace(PASSWORD, &format!("{PASSWORD}x"));
    refused(&["member", &wrong(url.clone())], 1, "authentication failed");
    assert_eq!(server.sql(&database, "SELECT * FROM mine"), "kept");
    let server = server.pooled();
    refused(&["member", &wrong(server.url(&database))], 1, "authentication failed");
}

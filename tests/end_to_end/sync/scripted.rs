//! `granary sync` with a scripted feed, for values and orders of events that a real host does not produce on demand.

use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use granary_tests::cli::{Ended, run};
use granary_tests::postgres::{self, Postgres};
use granary_tests::web_server::{Received, WebServer};
use granary_tests::{built, wait};
use serde_json::{Value, json};

use crate::row_commands::Running;

/// A database with the type `t` synced into it.
struct Target {
    server: Postgres,
    database: String,
}

impl Target {
    fn sync(&self, feed: &WebServer, table: &str) -> Ended {
        let url = self.server.url(&self.database);
        let words = ["sync", "t", &url, "--once", "--table", table, "--host", feed.origin()];
        run(Command::new(built::granary()).args(words))
    }

    fn sql(&self, statements: &str) -> String {
        self.server.sql(&self.database, statements)
    }

    /// Spares the next sync its wait for one that may still be running.
    fn expire_leases(&self) {
        self.sql("UPDATE granary_sync SET updated_at = updated_at - interval '1 minute'");
    }
}

/// One test, because a server takes longer to start than all of its parts to run.
#[test]
fn slow_no_value_and_no_order_of_events_corrupts_the_table() {
    if !postgres::is_there("slow_no_value_and_no_order_of_events_corrupts_the_table") {
        return;
    }
    let server = Postgres::start();
    let database = server.create();
    let target = Target { server, database };
    odd_names_and_values_are_kept(&target);
    an_interrupted_scan_deletes_nothing_until_it_ends(&target);
    a_late_response_does_not_overwrite_a_newer_row(&target);
    columns_follow_revisions(&target);
    // Each of these waits for some seconds.
    std::thread::scope(|scope| {
        scope.spawn(|| once_scans_if_the_feed_cannot_confirm_that_it_is_current(&target));
        a_restored_copy_gets_only_a_table_that_no_sync_keeps(&target);
    });
}

fn odd_names_and_values_are_kept(target: &Target) {
    let feed = WebServer::start(|request, _| match cursor(request) {
        None => description(
            1,
            json!({
                "key": { "type": "string" },
                "a\"; --": { "type": "integer", "format": "uint64" },
                "l".repeat(64): { "type": "string", "format": "decimal" },
                "at": { "type": "array", "items": { "type": "string", "format": "date-time" } },
                "any": true,
                "f": { "type": "number", "format": "double" },
            }),
        ),
        Some(_) => {
            let good = format!(
                r#"{{"key": "k", "a\"; --": 18446744073709551615, "{}": "0.10", "at": ["2026-01-02T00:30:00+23:00"],
                    "any": {{"n": 1.000000000000000000001}}, "f": 5e-324}}"#,
                "l".repeat(64)
            );
            let bad = r#"{"key": "a\u0000", "any": ["\ud800"], "f": "text"}"#;
            changes(
                1,
                "1",
                &["reset"],
                &[("good", &good), ("bad\0", bad), ("worse", r#"{"\udc00": 1}"#)],
            )
        }
    });
    let synced = target.sync(&feed, "o\"dd");
    assert!(synced.expect(0).stderr.contains("kept in `_extra`"), "{synced:?}");
    let columns = format!(
        r#"key_2, "a""; --", {}, at[1] AT TIME ZONE 'UTC', "any", f, _extra"#,
        "l".repeat(63)
    );
    assert_eq!(
        target.sql(&format!(r#"SELECT {columns} FROM "o""dd" WHERE key = 'good'"#)),
        r#"k|18446744073709551615|0.10|2026-01-01 01:30:00|{"n": 1.000000000000000000001}|5e-324|"#
    );
    assert_eq!(
        target.sql(
            r#"SELECT "o""dd".key, name, json FROM "o""dd", jsonb_each_text(_extra) AS e (name, json) ORDER BY 1, 2"#
        ),
        [
            r#"worse|_row|{"\udc00": 1}"#,
            r#"␀bad\0|any|["\ud800"]"#,
            r#"␀bad\0|f|"text""#,
            r#"␀bad\0|key|"a\u0000""#
        ]
        .join("\n")
    );
    assert_eq!(
        target.sql(r#"SELECT key_2, "any", f FROM "o""dd" WHERE key = '␀bad\0'"#),
        "a\u{fffd}|[\"\u{fffd}\"]|"
    );
}

fn an_interrupted_scan_deletes_nothing_until_it_ends(target: &Target) {
    let feed = WebServer::start(|request, earlier| match (cursor(request), earlier) {
        (None, _) => description(1, json!({})),
        (Some(""), _) => changes(1, "1", &["reset"], &[("a", "{}"), ("b", "{}"), ("c", "{}")]),
        (Some("1"), _) => changes(1, "2", &["reset", "scanning"], &[("a", "{}")]),
        (_, 0) => (403, Vec::new()),
        _ => changes(1, "3", &[], &[("b", "{}")]),
    });
    let state = || {
        target.sql("SELECT string_agg(key, '' ORDER BY key), bool_or(scanning) FROM scan, granary_sync WHERE table_name = 'scan'")
    };
    target.sync(&feed, "scan").ok();
    target.expire_leases();
    let reset = target.sync(&feed, "scan");
    assert!(reset.expect(1).stderr.contains("as after a restore"), "{reset:?}");
    assert_eq!(state(), "abc|t");
    target.expire_leases();
    target.sync(&feed, "scan").ok();
    assert_eq!(state(), "ab|f");
}

fn a_late_response_does_not_overwrite_a_newer_row(target: &Target) {
    static IS_ASKED: AtomicBool = AtomicBool::new(false);
    static IS_RELEASED: AtomicBool = AtomicBool::new(false);
    let slow = WebServer::start(|request, _| match cursor(request) {
        None => description(1, json!({ "n": { "type": "integer" } })),
        Some("") => {
            IS_ASKED.store(true, Ordering::Relaxed);
            wait::until("the other sync is done", || {
                IS_RELEASED.load(Ordering::Relaxed).then_some(())
            });
            changes(1, "1", &["reset"], &[("a", r#"{"n": 1}"#)])
        }
        Some(_) => changes(1, "2", &[], &[]),
    });
    let fast = WebServer::start(|request, _| match cursor(request) {
        None => description(1, json!({ "n": { "type": "integer" } })),
        Some(_) => changes(1, "2", &["reset"], &[("a", r#"{"n": 2}"#)]),
    });
    let url = target.server.url(&target.database);
    let mut late = Running::start(slow.origin(), &["sync", "t", &url, "--once", "--table", "race"]);
    wait::until("the slow sync waits", || IS_ASKED.load(Ordering::Relaxed).then_some(()));
    target.sync(&fast, "race").ok();
    IS_RELEASED.store(true, Ordering::Relaxed);
    assert_eq!(late.exit_code(), Some(0));
    assert_eq!(target.sql("SELECT n FROM race"), "2");
}

/// Revision 2 adds `early`, whose first value arrives before it. Revision 3 changes the type of `n` and removes `early`.
fn columns_follow_revisions(target: &Target) {
    static REVISION: AtomicU32 = AtomicU32::new(1);
    let feed = WebServer::start(|request, _| {
        let (number, text) = (
            json!({ "type": "integer", "format": "int32" }),
            json!({ "type": "string" }),
        );
        let old = ("old", r#"{"n": 1, "early": "e"}"#);
        match (cursor(request), REVISION.load(Ordering::Relaxed)) {
            (None, 1) => description(1, json!({ "n": number })),
            (None, 2) => description(2, json!({ "n": number, "early": text })),
            (None, _) => description(3, json!({ "n": text })),
            (Some(""), 3) => changes(3, "1", &["reset"], &[old, ("new", r#"{"n": "two"}"#)]),
            (Some(""), revision) => changes(revision, "1", &["reset"], &[old]),
            (Some(_), revision) => changes(revision, "1", &[], &[]),
        }
    });
    let after = |revision: u32, columns: &str| {
        REVISION.store(revision, Ordering::Relaxed);
        target.sync(&feed, "shape").ok();
        target.sql(&format!("SELECT {columns} FROM shape ORDER BY key DESC"))
    };
    assert_eq!(after(1, "n, _extra ->> 'early'"), r#"1|"e""#);
    assert_eq!(after(2, "n, early, _extra"), "1|e|");
    target.sql("CREATE VIEW total AS SELECT sum(n) FROM shape; CREATE INDEX by_n ON shape (n, early)");
    let warnings = || target.sync(&feed, "shape").expect(0).stderr.clone();
    assert_eq!(warnings(), "");
    assert_eq!(after(3, "n, n_bigint, early, _extra"), "|1|e|\ntwo|||");
    assert_eq!(target.sql("SELECT * FROM total"), "1");
    let warned = warnings();
    for part in [
        "`n_bigint` is NULL for values that do not fit its type, but is still used by: index by_n, view total. Recreate those with `n`",
        "the column `early`, which is still used by: index by_n",
    ] {
        assert!(warned.contains(part), "{warned}");
    }
    assert_eq!(after(2, "n, n_text"), "1|\n|two");
    assert_eq!(warnings(), "");
}

/// The list of a host that is down has the only change of `a`.
fn once_scans_if_the_feed_cannot_confirm_that_it_is_current(target: &Target) {
    let feed = WebServer::start(|request, earlier| match (cursor(request), earlier) {
        (None, _) => description(1, json!({ "n": { "type": "integer" } })),
        (Some(""), 0) => changes(1, "1", &["reset", "unconfirmed"], &[("a", r#"{"n": 1}"#)]),
        (Some(""), _) => changes(1, "1", &["reset", "unconfirmed"], &[("a", r#"{"n": 2}"#)]),
        (Some(_), _) => changes(1, "1", &["unconfirmed"], &[]),
    });
    for expected in ["1|t", "2|t"] {
        let before = target.sql("SELECT now()");
        target.sync(&feed, "absent").ok();
        let state = format!("SELECT n, current_at > '{before}' FROM absent, granary_sync WHERE table_name = 'absent'");
        assert_eq!(target.sql(&state), expected);
    }
}

/// The copy is from before a deploy that changed the type of `n`.
fn a_restored_copy_gets_only_a_table_that_no_sync_keeps(target: &Target) {
    let original = WebServer::start(|request, _| match cursor(request) {
        None => description(2, json!({ "n": { "type": "string" } })),
        Some("original") => {
            // As a host would, instead of keeping the sync and the database busy.
            std::thread::sleep(std::time::Duration::from_millis(500));
            changes(2, "original", &[], &[])
        }
        Some(_) => changes(2, "original", &["reset"], &[("a", "{}"), ("late", "{}")]),
    });
    let copy = WebServer::start(|request, _| match cursor(request) {
        None => description(1, json!({ "n": { "type": "boolean" } })),
        Some("copy") => changes(1, "copy", &[], &[]),
        Some(_) => changes(1, "copy", &["reset"], &[("a", "{}")]),
    });
    let url = target.server.url(&target.database);
    let running = Running::start(original.origin(), &["sync", "t", &url, "--table", "contested"]);
    running.until_line("current");
    let state = || {
        target.sql(
            "SELECT count(*), min(jsonb_array_length(columns)), min(scan) FROM contested, granary_sync \
             WHERE table_name = 'contested'",
        )
    };
    let refused = target.sync(&copy, "contested");
    assert!(refused.expect(1).stderr.contains("another sync keeps"), "{refused:?}");
    assert_eq!(state(), "2|1|1");
    drop(running);
    target.expire_leases();
    target.sync(&copy, "contested").ok();
    assert_eq!(state(), "1|2|2");
}

/// The cursor of a request to the feed, which may be empty; `None` for a request of the description.
fn cursor(request: &Received) -> Option<&str> {
    let query = request.path.strip_prefix("/v1/changes/t?")?;
    Some(query.split_once("cursor=").map_or("", |(_, cursor)| cursor))
}

fn description(revision: u32, properties: Value) -> (u16, Vec<u8>) {
    let method = json!({ "name": "row", "kind": "read", "result": { "type": "object", "properties": properties } });
    let row = json!({ "method": "row", "indexes": [] });
    // It also serves as the status of the indexes.
    let body = json!({
        "type": "t", "revision": revision, "revisions": [], "methods": [method], "row": row,
        "doc": "", "version": 1, "topics": [],
        "rows": 0, "outdated": 0, "counting": false, "indexes": [],
    });
    (200, body.to_string().into_bytes())
}

/// Rows are text, because a `Value` can hold neither a lone surrogate nor every number.
fn changes(revision: u32, cursor: &str, flags: &[&str], rows: &[(&str, &str)]) -> (u16, Vec<u8>) {
    let (reset, scanning) = (flags.contains(&"reset"), flags.contains(&"scanning"));
    let current = !scanning && !flags.contains(&"unconfirmed");
    let rest = json!({
        "cursor": cursor, "reset": reset, "scanning": scanning, "current": current, "lag_ms": null, "revision": revision,
    });
    let rows = rows
        .iter()
        .map(|(key, row)| format!(r#"{{"key": {}, "row": {row}}}"#, json!(key)));
    let body = format!(
        r#"{{"changes": [{}], {}"#,
        Vec::from_iter(rows).join(","),
        &rest.to_string()[1..]
    );
    (200, body.into_bytes())
}

//! What is special about rows in PostgreSQL: tables on first use, transaction IDs in the feed, and cleaning up.

use std::collections::BTreeSet;
use std::process::Command;

use granary_tests::indexes::Members;
use granary_tests::postgres::{self, PASSWORD, Postgres};
use granary_tests::{Host, Request, built, cli, recovery, wait};
use serde_json::{Value, json};

/// Makes it look as if the commit with the name of the grain `late` were still under way.
const HIDE_LATE: &str = "SELECT granary.move_entries(tab, key, entries, entries[1:1]) FROM granary.rows \
    WHERE key = 'late' FOR UPDATE; UPDATE granary.rows SET entries = entries[1:1] WHERE key = 'late'";

const USE_TRANSACTION_IDS: &str =
    "DO $$ BEGIN FOR i IN 1 .. 1000 LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP; END $$";

fn start(url: &str) -> Host {
    Host::start_with(&["--storage", url, "--no-balance"])
}

fn join(host: &Host, key: &str, team: &str) {
    let profile = json!([null, team, 0, ["tag"], ""]);
    host.served(&format!("member/{key}/set"), &profile.to_string());
}

fn keys(rows: &Value) -> BTreeSet<String> {
    let key = |row: &Value| row["key"].as_str().unwrap().to_owned();
    rows.as_array().unwrap().iter().map(key).collect()
}

fn set(keys: &[&str]) -> BTreeSet<String> {
    keys.iter().map(|key| (*key).to_owned()).collect()
}

/// The first answer that is no error.
fn answer(host: &Host, path: &str) -> Value {
    let ask = || Some(host.client().fetch(path)).filter(|reply| reply.status == 200);
    wait::until(path, ask).json()
}

fn team(host: &Host, team: &str) -> BTreeSet<String> {
    keys(&answer(host, &format!("/v1/find/member/by_team?equals={team}&limit=1000"))["rows"])
}

/// Runs `work` while a transaction with an ID and a snapshot is open, which has begun with `statement`.
fn beside_transaction(postgres: &Postgres, database: &str, statement: &str, work: impl FnOnce()) {
    let sql = |statements: &str| postgres.sql(database, statements);
    sql("DROP SEQUENCE IF EXISTS gate; CREATE SEQUENCE gate");
    std::thread::scope(|scope| {
        scope.spawn(|| {
            sql(&format!(
                "DO $$ BEGIN {statement}; PERFORM pg_current_xact_id(), setval('gate', 2); FOR i IN 1 .. 6000 LOOP \
                 EXIT WHEN (SELECT last_value FROM gate) = 3; PERFORM pg_sleep(0.02); END LOOP; END $$"
            ))
        });
        wait::until_equal("the transaction is open", "2".to_owned(), || {
            sql("SELECT last_value FROM gate")
        });
        work();
        sql("SELECT setval('gate', 3)");
    });
}

fn until_built_is_noted(postgres: &Postgres, database: &str) {
    wait::until_equal("all indexes are noted as built", "t".to_owned(), || {
        let noted = "SELECT bool_and(coalesce(b.is_confirmed AND i.id = ANY (b.indexes), false)) \
            FROM granary.row_indexes i LEFT JOIN granary.row_built b USING (tab)";
        postgres.sql(database, noted)
    });
}

/// Stores a member's row again, as a host does that knows none of its indexes.
fn write_without_layout(key: &str) -> String {
    format!(
        "SELECT granary.put_row(t, g, r.version, r.module, r.content, r.shape, r.json || ' '::bytea, '{{}}', \
            r.entries[1:1], r.wanted, '{{}}') \
         FROM granary.row_tables t, granary.grains g, granary.rows r \
         WHERE t.kind = 'member' AND g.kind = t.kind AND r.tab = t.id AND r.key = g.key AND g.key = '{key}'"
    )
}

/// A consumer of the change feed.
#[derive(Clone, Default)]
struct Consumer(Option<String>);

impl Consumer {
    fn next(&mut self, host: &Host, limit: usize) -> Value {
        let cursor = self.0.as_ref().map(|it| format!("&cursor={it}")).unwrap_or_default();
        let page = answer(host, &format!("/v1/changes/member?limit={limit}{cursor}"));
        self.0 = page["cursor"].as_str().map(str::to_owned);
        page
    }

    /// Returns whether the feed was reset, and the keys in it.
    fn catch_up(&mut self, host: &Host) -> (bool, BTreeSet<String>) {
        let (mut is_reset, mut seen) = (false, BTreeSet::new());
        wait::until("the feed is current", || {
            let page = self.next(host, 7);
            is_reset |= page["reset"] == true;
            seen.extend(keys(&page["changes"]));
            (page["current"] == true).then_some(())
        });
        (is_reset, seen)
    }
}

#[test]
fn rows_from_before_their_tables_are_found_once_the_owner_has_created_those() {
    if !postgres::is_there("rows_from_before_their_tables_are_found_once_the_owner_has_created_those") {
        return;
    }
    let postgres = Postgres::start();
    let database = postgres.create();
    let url = postgres.url(&database);
    let mut owner = start(&url);
    owner.deploy("counter");
    owner.served("counter/a/add", "[1]");
    owner.stop();
    assert_eq!(postgres.sql(&database, "SELECT to_regclass('granary.rows')"), "");
    let grants = format!(
        "CREATE ROLE worker LOGIN PASSWORD '{PASSWORD}'; GRANT USAGE ON SCHEMA granary TO worker; \
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA granary TO worker; \
         GRANT USAGE ON ALL SEQUENCES IN SCHEMA granary TO worker"
    );
    postgres.sql(&database, &grants);

    let mut worker = start(&url.replace("//app:", "//worker:"));
    worker.deploy("member");
    join(&worker, "a", "red");
    join(&worker, "nul%00", "red");
    worker.has_logged("start one host as the owner of the schema granary");
    assert_eq!(worker.client().fetch("/v1/find/member/by_team").status, 503);

    owner.start_again();
    assert_eq!(team(&owner, "red"), set(&["a", "nul\0"]));
    owner.stop();
    join(&worker, "b", "red");
    assert_eq!(team(&worker, "red"), set(&["a", "b", "nul\0"]));
    worker.stop();
    worker.start_again();
    assert_eq!(team(&worker, "red").len(), 3);
}

#[test]
fn the_feed_waits_only_for_commits_and_resets_a_consumer_behind_purged_deletions() {
    if !postgres::is_there("the_feed_waits_only_for_commits_and_resets_a_consumer_behind_purged_deletions") {
        return;
    }
    let postgres = Postgres::start().pooled();
    let database = postgres.create();
    let sql = |statements: &str| postgres.sql(&database, statements);
    let (host, mut consumer) = (start(&postgres.url(&database)), Consumer::default());
    host.deploy("member");
    join(&host, "a", "red");
    assert_eq!(consumer.catch_up(&host), (true, set(&["a"])));

    beside_transaction(&postgres, "postgres", "CREATE TABLE unrelated ()", || {
        beside_transaction(
            &postgres,
            &database,
            "PERFORM FROM granary.grains, granary.rows",
            || {
                join(&host, "b", "red");
                assert_eq!(consumer.catch_up(&host), (false, set(&["b"])));
            },
        );
        // A commit that is under way has this lock.
        beside_transaction(
            &postgres,
            &database,
            "LOCK granary.grains IN ROW EXCLUSIVE MODE",
            || {
                join(&host, "b", "blue");
                assert_eq!(team(&host, "blue"), set(&["b"]));
                let page = consumer.next(&host, 7);
                assert_eq!((&page["changes"], &page["current"]), (&json!([]), &json!(false)));
            },
        );
        assert_eq!(consumer.catch_up(&host), (false, set(&["b"])));
    });

    let mut behind = consumer.clone();
    host.served("member/a/leave", "[]");
    assert_eq!(consumer.catch_up(&host), (false, set(&["a"])));
    sql("UPDATE granary.rows SET changed_at = changed_at - interval '8 days'; \
         UPDATE granary.row_tables SET purged_at = purged_at - interval '1 hour'");
    wait::until_equal("the deletion is purged", "1".to_owned(), || {
        sql("SELECT count(*) FROM granary.rows")
    });
    assert_eq!(consumer.catch_up(&host), (false, set(&[])));
    assert_eq!(behind.catch_up(&host), (true, set(&["b"])));
}

#[test]
fn slow_rows_are_kept_up_beside_open_transactions_and_locks() {
    if !postgres::is_there("slow_rows_are_kept_up_beside_open_transactions_and_locks") {
        return;
    }
    let postgres = Postgres::start();
    a_lookup_does_not_read_the_old_versions_that_an_open_transaction_keeps(&postgres);
    rows_that_a_host_wrote_without_a_layout_are_indexed_and_what_is_dropped_is_removed(&postgres);
    an_append_before_the_row_tables_exist_gives_up_its_wait_for_a_lock(&postgres);
}

fn a_lookup_does_not_read_the_old_versions_that_an_open_transaction_keeps(postgres: &Postgres) {
    let database = postgres.create();
    let sql = |statements: &str| postgres.sql(&database, statements);
    let host = start(&postgres.url(&database));
    host.deploy("member");
    join(&host, "a", "red");
    assert_eq!(team(&host, "red"), set(&["a"]));
    until_built_is_noted(postgres, &database);
    // The pages that the second of two lookups touches, so that planning does not count.
    let pages = || {
        let id = sql("SELECT min(id) FROM granary.row_indexes");
        let since = sql("SELECT since FROM granary.row_tables");
        let scan =
            format!("SELECT FROM granary.scan_rows('member', {since}, {id}, '', '\\xff', false, 9, true, 9999, 9)");
        let output = sql(&format!("{scan}; EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) {scan}"));
        let plan: Value = serde_json::from_str(&output).unwrap();
        plan[0]["Plan"]["Shared Hit Blocks"].as_u64().unwrap()
    };
    let before = pages();
    beside_transaction(postgres, &database, "NULL", || {
        // What writes, a former set of indexes and hours of upkeep leave behind.
        sql("DO $$ BEGIN FOR i IN 1 .. 1000 LOOP \
             UPDATE granary.rows SET change = change + 1, indexes = indexes || 0::bigint; \
             UPDATE granary.rows SET change = change - 1, indexes = array_remove(indexes, 0); \
             UPDATE granary.row_tables SET used_at = now(); END LOOP; END $$");
        let during = pages();
        assert!(during < 2 * before, "{during} pages instead of {before}");
    });
}

#[test]
fn slow_a_failover_a_dump_and_a_restore_keep_the_rows_and_reset_the_feed() {
    if !postgres::is_there("slow_a_failover_a_dump_and_a_restore_keep_the_rows_and_reset_the_feed") {
        return;
    }
    let primary = Postgres::start();
    let (database, standby) = (primary.create(), primary.standby(false));
    let both = format!("{},{}", primary.address(), standby.address());
    let host = start(&primary.url(&database).replace(&primary.address(), &both));
    host.deploy("member");
    // More than one batch of a load, whose changes share a transaction.
    let mut all = BTreeSet::from_iter((0..300).map(|n| format!("m{n}")));
    all.iter().for_each(|key| join(&host, key, "red"));
    let written = primary.sql(&database, "SELECT pg_current_wal_flush_lsn()");
    wait::until_equal("the standby has the rows", "t".to_owned(), || {
        standby.sql("postgres", &format!("SELECT pg_last_wal_replay_lsn() >= '{written}'"))
    });
    standby.kill();
    join(&host, "lost", "red");
    let mut consumer = Consumer::default();
    assert!(consumer.catch_up(&host).1.contains("lost"));
    primary.kill();
    standby.start_again();
    standby.promote();
    // Enough to take the new primary past the consumer's transaction ID.
    standby.sql(&database, USE_TRANSACTION_IDS);
    join(&host, "m0", "blue");
    assert_eq!(consumer.catch_up(&host), (true, all.clone()));

    // A new server has lower transaction IDs than those in the dump.
    let other = Postgres::start();
    let copy = other.create();
    other.load(&copy, &other.write("dump.sql", &standby.dump(&database)));
    let copied = start(&other.url(&copy));
    assert_eq!(consumer.catch_up(&copied), (true, all.clone()));
    join(&copied, "m1", "blue");
    assert_eq!(consumer.catch_up(&copied), (false, set(&["m1"])));

    let (backup, data) = (copied.scratch().join("backup").display().to_string(), copied.data());
    cli::granary(&copied, &["backup", &backup, "--data", data.to_str().unwrap()]).ok();
    let url = other.url(&other.create());
    cli::run(Command::new(built::granary()).args(["restore", &backup, "--storage", &url])).ok();
    let restored = start(&url);
    assert_eq!(consumer.catch_up(&restored), (true, all.clone()));
    all.retain(|key| key != "m0" && key != "m1");
    assert_eq!(team(&restored, "red"), all);
    recovery::resume(&restored);
}

#[test]
fn slow_going_back_to_a_snapshot_of_the_servers_disk_resets_the_feed() {
    if !postgres::is_there("slow_going_back_to_a_snapshot_of_the_servers_disk_resets_the_feed") {
        return;
    }
    let postgres = Postgres::start();
    let database = postgres.create();
    let mut host = start(&postgres.url(&database));
    let copy = |host: &mut Host, from, to| {
        host.stop();
        postgres.kill();
        postgres.copy_directory(from, to);
        postgres.start_again();
        host.start_again();
    };
    host.deploy("member");
    join(&host, "kept", "red");
    assert_eq!(team(&host, "red"), set(&["kept"]));
    copy(&mut host, "data", "snapshot");
    join(&host, "lost", "red");
    let mut consumer = Consumer::default();
    assert_eq!(consumer.catch_up(&host), (true, set(&["kept", "lost"])));

    copy(&mut host, "snapshot", "data");
    postgres.sql(&database, USE_TRANSACTION_IDS);
    join(&host, "new", "red");
    assert_eq!(consumer.catch_up(&host), (true, set(&["kept", "new"])));
    // A restart of the host is no reason for a scan.
    host.stop();
    host.start_again();
    join(&host, "last", "red");
    assert_eq!(consumer.catch_up(&host), (false, set(&["last"])));
}

fn rows_that_a_host_wrote_without_a_layout_are_indexed_and_what_is_dropped_is_removed(postgres: &Postgres) {
    let database = postgres.create();
    let sql = |statements: &str| postgres.sql(&database, statements);
    let host = start(&postgres.url(&database));
    let module = built::module_bytes("member");
    host.client().deploy("gone", &module).expect(201);
    host.served("gone/a/add", "[1]");
    host.deploy("member");
    ["a", "b"].iter().for_each(|key| join(&host, key, "red"));
    assert_eq!(team(&host, "red"), set(&["a", "b"]));

    until_built_is_noted(postgres, &database);
    sql(&write_without_layout("b"));
    assert_eq!(team(&host, "red"), set(&["a", "b"]));

    let deletion = Request::new("DELETE", "/v1/modules/gone?confirm=gone");
    assert!(host.client().send(&deletion).status < 300);
    let second = built::module_bytes("member-2");
    host.client().deploy("member?allow_breaking=true", &second).expect(201);
    // One table with five indexes, and two rows with an entry in each of those and in the primary one.
    let counts = "SELECT (SELECT count(*) FROM granary.row_tables), (SELECT count(*) FROM granary.row_indexes), \
        (SELECT count(*) FROM granary.rows), (SELECT count(*) FROM granary.row_entries)";
    wait::within(2 * wait::PATIENCE, "only what is used is left", || {
        // The wait is long, and each look starts a process.
        (sql(&format!("DO 'BEGIN PERFORM pg_sleep(0.2); END'; {counts}")) == "1|5|2|12").then_some(())
    });
    assert_eq!(team(&host, "red"), set(&["a", "b"]));
}

#[test]
fn slow_a_check_finds_values_that_have_no_claim() {
    if !postgres::is_there("slow_a_check_finds_values_that_have_no_claim") {
        return;
    }
    let postgres = Postgres::start();
    only_a_value_without_a_claim_has_its_index_checked_again(&postgres);
    a_check_waits_for_a_turn_whose_claim_has_missed_an_unclaimed_value(&postgres);
    an_intent_that_changes_a_row_is_fenced_and_listed_for_checks(&postgres);
}

fn only_a_value_without_a_claim_has_its_index_checked_again(postgres: &Postgres) {
    let database = postgres.create();
    let sql = |statements: &str| postgres.sql(&database, statements);
    let hosts = [start(&postgres.url(&database))];
    let members = Members::deployed(&hosts, "member");
    members.set("late", Some("ann"), "red", 1);
    for knows_the_index in [true, false] {
        sql(HIDE_LATE);
        for (name, score) in [(None, 1), (Some("bob"), 1), (Some("ann"), 1), (Some("ann"), 2)] {
            members.set("other", name, "red", score);
        }
        assert_eq!(sql("SELECT count(*) FROM granary.row_unclaimed"), "0");
        match knows_the_index {
            true => members.set("late", Some("ann"), "red", 2),
            false => drop(sql(&write_without_layout("late"))),
        }
        members.until_duplicate("by_name", &["late", "other"]);
        members.delete("other");
        members.until_complete();
    }
}

#[test]
fn the_database_refuses_a_new_row_from_a_host_that_has_missed_a_unique_index() {
    if !postgres::is_there("the_database_refuses_a_new_row_from_a_host_that_has_missed_a_unique_index") {
        return;
    }
    let postgres = Postgres::start();
    let database = postgres.create();
    let mut hosts = [start(&postgres.url(&database))];
    let members = Members::deployed(&hosts, "member");
    members.deploy_second();
    members.until_complete();
    members.set("ann", Some("ann"), "red", 1);
    // As if the check had followed the next deploy, which this host has not heard of.
    postgres.sql(&database, "UPDATE granary.row_tables SET fence = fence + 1");
    assert_eq!(hosts[0].client().call("member/ann/add", "[1]").status, 503);
    members.call("ann", "touch", json!([])).expect(200);
    assert_eq!(members.state("ann")["profile"]["score"], 1);
    hosts[0].deploy("counter");
    assert_eq!(members.call("ann", "add", json!([2])).value(), 3);

    // The same for a commit that the creation of the tables and a check overtake.
    hosts[0].stop();
    postgres.sql(&database, "ALTER TABLE granary.row_schema RENAME TO hidden");
    hosts[0].start_again();
    hosts[0].served("member/ann/touch", "[]");
    let overtake = "DO $$ BEGIN LOCK granary.grains IN SHARE MODE; \
        FOR i IN 1 .. 3000 LOOP \
            EXIT WHEN EXISTS (SELECT FROM pg_locks WHERE relation = 'granary.grains'::regclass AND NOT granted); \
            PERFORM pg_sleep(0.01); \
        END LOOP; \
        ALTER TABLE granary.hidden RENAME TO row_schema; UPDATE granary.row_tables SET fence = fence + 1; END $$";
    let has_begun = "SELECT to_regclass('granary.hidden') IS NULL \
        OR EXISTS (SELECT FROM pg_locks WHERE relation = 'granary.grains'::regclass AND mode = 'ShareLock' AND granted)";
    std::thread::scope(|scope| {
        scope.spawn(|| postgres.sql(&database, overtake));
        wait::until_equal("the grains are locked", true, || {
            postgres.sql(&database, has_begun) == "t"
        });
        assert_eq!(hosts[0].client().call("member/ann/add", "[1]").status, 503);
    });
    hosts[0].served("member/ann/touch", "[]");
    assert_eq!(Members::on(&hosts, "member").state("ann")["profile"]["score"], 3);
}

fn a_check_waits_for_a_turn_whose_claim_has_missed_an_unclaimed_value(postgres: &Postgres) {
    let database = postgres.create();
    let hosts = [start(&postgres.url(&database))];
    let members = Members::deployed(&hosts, "member");
    members.set("late", Some("ann"), "red", 1);
    postgres.sql(&database, HIDE_LATE);
    let mut client = hosts[0].client();
    let reserve = Request::new("POST", "/v1/grains/member/slow/reserve_until").body(r#"["ann", "gate"]"#);
    client.write(&reserve).unwrap();
    wait::until_equal("the claim has passed", 1, || {
        members.call("gate", "add", json!([0])).integer()
    });
    members.set("late", Some("ann"), "red", 2);
    assert_eq!(members.find("by_name", json!({})).value()["complete"], false);
    members.call("gate", "add", json!([-1])).expect(200);
    client.read().unwrap().expect(200);
    members.until_duplicate("by_name", &["late", "slow"]);

    // Whatever the checks say, a page that shows a duplicate is not complete.
    postgres.sql(&database, "UPDATE granary.row_indexes SET passed = begun");
    assert_eq!(members.find("by_name", json!({})).value()["complete"], false);
}

fn an_intent_that_changes_a_row_is_fenced_and_listed_for_checks(postgres: &Postgres) {
    let database = postgres.create();
    let sql = |statements: &str| postgres.sql(&database, statements);
    let hosts = [start(&postgres.url(&database))];
    hosts[0].deploy("teller");
    let members = Members::deployed(&hosts, "member");
    members.deploy_second();
    members.until_complete();
    members.set("ann", Some("ann"), "red", 1);
    let script = json!([[{"raw": ["member", "ann", "add", "[1]"]}]]).to_string();
    let add = Request::new("POST", "/v1/grains/teller/root/run").body(script);

    // Keeps the intent's entry, as if the grain were still waiting for its root.
    sql(
        "CREATE RULE keep AS ON DELETE TO granary.row_entries WHERE substr(old.entry, 9, 8) = int8send(-1) DO INSTEAD NOTHING",
    );
    hosts[0].client().send(&add).expect(200);
    sql("DROP RULE keep ON granary.row_entries");
    let last_commit = || sql("SELECT seq FROM granary.grains WHERE key = 'ann'");
    let before = last_commit();
    sql("SELECT granary.mark_unclaimed(tab, ARRAY[id]) FROM granary.row_indexes WHERE begun > 0");
    members.until_complete();
    assert_ne!(last_commit(), before, "the check has sealed the grain");

    sql("UPDATE granary.row_tables SET fence = fence + 1");
    let refused = hosts[0].client().send(&add.header("granary-timeout", "1s"));
    assert!(refused.status >= 500, "{}", refused.text());
    assert_eq!(members.state("ann")["profile"]["score"], 2);
}

fn an_append_before_the_row_tables_exist_gives_up_its_wait_for_a_lock(postgres: &Postgres) {
    let database = postgres.create();
    let mut hosts = [start(&postgres.url(&database))];
    Members::deployed(&hosts, "member").set("ann", None, "red", 1);
    hosts[0].stop();
    postgres.sql(&database, "ALTER TABLE granary.row_schema RENAME TO hidden");
    hosts[0].start_again();
    hosts[0].served("member/ann/touch", "[]");
    let outwait = "DO $$ DECLARE waiter text; BEGIN LOCK granary.grains IN SHARE MODE; \
        FOR i IN 1 .. 3000 LOOP \
            PERFORM pg_sleep(0.01), pg_stat_clear_snapshot(); \
            IF waiter IS NULL THEN \
                SELECT virtualtransaction INTO waiter FROM pg_locks JOIN pg_stat_activity USING (pid) \
                WHERE NOT granted AND query LIKE '%granary.append%to_regclass%'; \
            ELSIF NOT EXISTS (SELECT FROM pg_locks WHERE virtualtransaction = waiter) THEN \
                RETURN; \
            END IF; \
        END LOOP; \
        RAISE 'no append gave up: %', waiter; END $$";
    std::thread::scope(|scope| {
        let lock = scope.spawn(|| postgres.sql(&database, outwait));
        while !lock.is_finished() {
            hosts[0].client().call("member/ann/add", "[1]");
        }
    });
    hosts[0].served("member/ann/add", "[1]");
}

//! The upgrade of a PostgreSQL schema of version 1: when it happens, and that hosts of that version can write nothing after it.

use granary_tests::postgres::{self, PASSWORD, Postgres};
use granary_tests::releases::{self, Release};
use granary_tests::{Host, wait};

/// Each statement with which 0.5.0 writes, on a line of its own, and the lock with which its restore begins. Earlier
/// releases have no others. Preparing a statement resolves its names, and needs no arguments.
const WRITES: &str = include_str!("schema/writes-of-0.5.0.sql");
/// A statement of the script with which 0.4.0 and 0.5.0 create the tables for rows, in one transaction.
const CREATE_ROWS: &str = "CREATE FUNCTION granary.leading_number(bytea) RETURNS bigint LANGUAGE sql IMMUTABLE \
    AS $$ SELECT ('x' || encode(substr($1, 1, 8), 'hex'))::bit(64)::bigint $$";
const VERSION: &str = "SELECT max(version) FROM granary.migrations";
const DEFINITIONS: &str = "SELECT pg_get_functiondef(oid) FROM pg_proc WHERE pronamespace = 'granary'::regnamespace \
    UNION ALL SELECT concat_ws(' ', relname, relreplident, reloptions) FROM pg_class \
    WHERE relnamespace = 'granary'::regnamespace ORDER BY 1";

#[test]
fn a_schema_is_upgraded_once_older_hosts_are_gone_and_then_refuses_their_writes() {
    if !postgres::is_there("compatibility::schema") {
        return;
    }
    let server = Postgres::start();
    let start = |database: &str| Host::start_with(&["--storage", &server.url(database)]).kill();
    let with_rows = load(&server, &releases::with_applications()[0], "tasks");
    for write in WRITES.lines() {
        server.sql(&with_rows, write);
    }
    assert_owner_is_needed(&server, &with_rows);
    upgrade_after_last_heartbeat(&server, &with_rows);
    for write in WRITES.lines() {
        let said = server.try_sql(&with_rows, write).stderr;
        assert!(said.contains("does not exist"), "{write}: {said}");
    }

    let older = load(&server, &releases::with_tasks()[0], "tasks");
    start(&older);
    assert!(server.sql(&older, DEFINITIONS) == server.sql(&with_rows, DEFINITIONS));

    let (oldest, new) = (load(&server, &releases::with_effects()[0], "effects"), server.create());
    server.sql(&oldest, &format!("BEGIN; {CREATE_ROWS}; ROLLBACK"));
    start(&oldest);
    start(&new);
    assert!(server.sql(&oldest, DEFINITIONS) == server.sql(&new, DEFINITIONS));
    let said = server.try_sql(&oldest, CREATE_ROWS).stderr;
    assert!(said.contains("already exists"), "{said}");
}

/// Loads a release's dump without its application, whose modules a host would have to compile.
fn load(server: &Postgres, release: &Release, fixture: &str) -> String {
    let database = server.create();
    server.load(&database, &release.extract(fixture).path().join("database.sql"));
    server.sql(
        &database,
        "TRUNCATE granary.tables, granary.modules, granary.grains, granary.chunks",
    );
    database
}

fn assert_owner_is_needed(server: &Postgres, database: &str) {
    let grants = format!(
        "CREATE ROLE worker LOGIN PASSWORD '{PASSWORD}'; GRANT USAGE ON SCHEMA granary TO worker; \
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA granary TO worker"
    );
    server.sql(database, &grants);
    let url = server.url(database).replace("//app:", "//worker:");
    let said = Host::prepared(&["--storage", &url]).try_start().unwrap_err();
    assert!(said.contains("start one host as the owner"), "{said}");
    assert_eq!(server.sql(database, VERSION), "1");
}

/// Starts two hosts while an older one sends heartbeats, and stops those once both hosts wait for it.
fn upgrade_after_last_heartbeat(server: &Postgres, database: &str) {
    let heartbeat = |is_member: bool| {
        let call =
            format!(r"SELECT FROM granary.heartbeat('\xab', 1, '127.0.0.1:9', 1, '', {is_member}, false, NULL, 0)");
        server.sql(database, &call);
    };
    heartbeat(true);
    let mut hosts = [(); 2].map(|()| Host::prepared(&["--storage", &server.url(database)]));
    let logs = hosts.each_ref().map(Host::log_path);
    std::thread::scope(|scope| {
        for host in &mut hosts {
            scope.spawn(|| host.start_again());
        }
        wait::until("both hosts name the older one", || {
            heartbeat(true);
            let names_it = |log| std::fs::read_to_string(log).is_ok_and(|log| log.contains("ab at 127.0.0.1:9"));
            logs.iter().all(names_it).then_some(())
        });
        assert_eq!(server.sql(database, VERSION), "1");
        heartbeat(false);
    });
    assert_eq!(server.sql(database, VERSION), "2");
}

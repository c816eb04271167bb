//! Hosts that keep their state in PostgreSQL. `cargo xtask soak --postgres` also runs the other tests that way.

use std::process::Command;
use std::time::Duration;

use granary_tests::courier::{self, call, check_numbered, read, until_received};
use granary_tests::keys::Keys;
use granary_tests::postgres::{self, PASSWORD, Postgres};
use granary_tests::streams::{Events, redeploy};
use granary_tests::{Cluster, Host, Reply, Request, built, cli, query, recovery, wait};
use serde_json::{Value, json};

fn start(url: &str) -> Host {
    Host::start_with(&["--storage", url, "--no-balance"])
}

fn cluster(url: &str, count: usize) -> Cluster {
    let mut cluster = Cluster::of(|| start(url));
    cluster.hosts.extend((1..count).map(|_| start(url)));
    cluster.settle();
    cluster
}

fn add(key: &str) -> Request<'static> {
    Request::new("POST", format!("/v1/grains/counter/{key}/add")).body("[1]")
}

/// Repeats a request that may be repeated, until it succeeds.
fn until_done(host: &Host, request: &Request<'_>) -> Reply {
    wait::until("the call succeeds", || {
        Some(host.client().send(request)).filter(|reply| reply.status == 200)
    })
}

fn count(host: &Host, key: &str) -> i64 {
    until_done(host, &Request::new("GET", format!("/v1/grains/counter/{key}/get"))).integer()
}

#[test]
fn one_host_behind_pgbouncer_keeps_nothing_that_matters_on_its_disk() {
    if !postgres::is_there("one_host_behind_pgbouncer_keeps_nothing_that_matters_on_its_disk") {
        return;
    }
    let postgres = Postgres::start().pooled();
    let database = postgres.create();
    let mut host = start(&postgres.url(&database));
    host.deploy("counter");
    host.deploy("probe");
    let mut client = host.client();
    (1..=150).for_each(|n| assert_eq!(client.send(&add("a")).integer(), n));
    let keyed = add("a%00b").header("idempotency-key", "once");
    assert_eq!(client.send(&keyed).integer(), 1);
    client.send(&add("gone")).expect(200);
    client
        .send(&Request::new("DELETE", "/v1/grains/counter/gone"))
        .expect(204);
    client.call("probe/large/fill", "[3000000, 7]").expect(200);
    client.call("probe/large/trap_after_write", "[5]").expect(500);
    // This reloads the grain from the database.
    client.call("probe/large/exit", "[1]").expect(500);
    let checksum = client.fetch("/v1/grains/probe/large/checksum").value();
    cli::granary(&host, &["config", "set", "counter", "colour", "red"]).ok();
    let chunks = "SELECT count(*) < 150 FROM granary.chunks JOIN granary.grains USING (id) WHERE key = 'a'";
    wait::until_equal("the commits are compacted", "t".to_owned(), || {
        postgres.sql(&database, chunks)
    });
    host.restart();
    assert_eq!(host.client().send(&add("a")).integer(), 151);
    assert!(host.metric("granary_resumed_total") >= Some(1.0));
    let status = cli::granary(&host, &["status"]);
    assert!(status.ok().contains(&format!("{database}, available")), "{status:?}");
    assert!(!format!("{status:?}{}{}", host.view(), host.log()).contains(PASSWORD));

    host.kill();
    host.wipe();
    host.start_again();
    let mut client = host.client();
    assert_eq!((client.send(&keyed).integer(), count(&host, "a")), (1, 151));
    assert_eq!(client.fetch("/v1/grains/probe/large/checksum").value(), checksum);
    assert_eq!(client.fetch("/v1/grains/counter").value()["keys"], json!(["a", "a\0b"]));
    assert_eq!(
        host.owner().fetch("/v1/config/counter").value()["values"]["colour"],
        "red"
    );

    host.stop();
    let rows =
        "SELECT count(*), count(holder), (SELECT count(*) FROM granary.hosts) FROM granary.grains WHERE state > 0";
    assert_eq!(postgres.sql(&database, rows), "3|0|0");
    host.set_flags(&[]);
    assert!(host.try_start().unwrap_err().contains("start it with --storage"));
    host.set_flags(&["--storage", &postgres.url(&postgres.create())]);
    assert!(host.try_start().unwrap_err().contains("used with another database"));
}

#[test]
fn the_last_of_three_hosts_carries_on_their_grains_messages_schedules_and_streams() {
    if !postgres::is_there("the_last_of_three_hosts_carries_on_their_grains_messages_schedules_and_streams") {
        return;
    }
    let postgres = Postgres::start();
    let mut cluster = cluster(&postgres.url(&postgres.create()), 3);
    cluster.deploy("counter");
    cluster.deploy("courier");
    for key in 0..30 {
        cluster.hosts[key % 3].client().send(&add(&key.to_string())).expect(200);
    }
    let host = &cluster.hosts[2];
    let mut events = Events::open(host, "/v1/events/courier/a/news");
    events.expect("ready");
    for (key, to) in [("a", 0), ("s", 1)] {
        call(host, key, "record", json!([0])).expect(200);
        cluster.migrate(2, &format!("courier/{key}"), to);
    }
    call(host, "a", "schedule", json!(["once", { "after": 1000 }, 1])).expect(200);
    call(host, "s", "send_numbered", json!(["r", 300])).expect(200);
    cluster.hosts[..2].iter_mut().for_each(Host::kill);

    // Nothing calls the sender, so only the database can tell that it is due.
    let host = &cluster.hosts[2];
    wait::until_equal("all have arrived", json!(300), || read(host, "r", "count"));
    check_numbered(host, &["s"], "r");
    until_received(host, "a", json!([0, 1]));
    call(host, "a", "announce", json!([2])).expect(200);
    assert_eq!(events.expect(""), 2);
    wait::until_equal("the dead hosts have expired", 1, || {
        let members = host.view()["members"].take();
        members
            .as_array()
            .unwrap()
            .iter()
            .filter(|it| it["in_configuration"] == true)
            .count()
    });
    let (rows, completeness) = query::ask(&mut host.client(), "counter/get?reduce=sum");
    assert_eq!(
        (&rows[0], &completeness["per_cent"]),
        (&json!({ "value": 30, "count": 30 }), &json!(100.0))
    );
}

#[test]
fn slow_drains_deadlines_a_full_disk_and_old_modules_are_handled() {
    if !postgres::is_there("slow_drains_deadlines_a_full_disk_and_old_modules_are_handled") {
        return;
    }
    let postgres = Postgres::start();
    a_host_can_be_drained_as_soon_as_another_has_come_and_until_it_has_left(&postgres);
    a_turn_that_runs_into_its_deadline_does_not_blame_the_database(&postgres);
    a_full_database_refuses_calls_and_takes_the_pending_commit_once_it_has_room(&postgres);
    a_deploy_deletes_old_modules_that_no_revision_names(&postgres);
}

fn a_host_can_be_drained_as_soon_as_another_has_come_and_until_it_has_left(postgres: &Postgres) {
    let url = postgres.url(&postgres.create());
    let drain = |host: &Host| host.owner().send(&Request::new("POST", "/v1/cluster/drain"));
    let sees = |host: &Host, state: &str, count: usize| {
        wait::until_equal(state, count, || {
            let members = host.view()["members"].take();
            let members = members.as_array().unwrap().iter();
            members.filter(|it| it["state"] == state).count()
        });
    };
    let old = start(&url);
    old.deploy("counter");
    old.client().send(&add("a")).expect(200);
    drain(&old).problem(503, "no_quorum");
    let new = start(&url);
    sees(&old, "alive", 2);
    drain(&old).expect(202);
    sees(&new, "left", 1);
    drain(&new).problem(503, "no_quorum");
    drain(&old).expect(202);
    assert_eq!(count(&new, "a"), 1);
}

/// Freezing the host makes the turns' timers and the callers' expire together, so that either may be first.
fn a_turn_that_runs_into_its_deadline_does_not_blame_the_database(postgres: &Postgres) {
    let cluster = cluster(&postgres.url(&postgres.create()), 1);
    cluster.deploy("probe");
    for round in 0..5 {
        let mut clients = Vec::from_iter((0..40).map(|_| cluster.hosts[0].client()));
        for (key, client) in clients.iter_mut().enumerate() {
            let request = Request::new("POST", format!("/v1/grains/probe/{round}-{key}/sleep_ms")).body("[60000]");
            client.write(&request.header("granary-timeout", "300ms")).unwrap();
        }
        for (is_frozen, millis) in [(true, 150), (false, 300)] {
            std::thread::sleep(Duration::from_millis(millis));
            cluster.freeze(0, is_frozen);
        }
        for client in &mut clients {
            let code = client.read().unwrap().json()["code"].take();
            // A busy machine may shed a call before it starts.
            assert!(code == "deadline" || code == "overloaded", "{code}");
        }
    }
}

/// The takeover is done in SQL, so that nothing but the fence can tell the old owner.
#[test]
fn an_owner_that_was_replaced_unawares_can_neither_write_nor_read() {
    if !postgres::is_there("an_owner_that_was_replaced_unawares_can_neither_write_nor_read") {
        return;
    }
    let postgres = Postgres::start();
    let database = postgres.create();
    let host = start(&postgres.url(&database));
    host.deploy("counter");
    let take_over = || {
        postgres.sql(
            &database,
            "UPDATE granary.grains SET ballot = nextval('granary.ballots')",
        )
    };
    let ballot = || host.client().fetch("/v1/grains/counter/a").value()["ballot"].take();
    host.client().send(&add("a")).expect(200);

    // The upgrade's commit is fenced like any other, so it is made first.
    redeploy(&mut host.client(), "counter");
    assert_eq!(count(&host, "a"), 1);

    let before = ballot();
    take_over();
    assert_eq!(count(&host, "a"), 1);
    assert_ne!(ballot(), before, "the read needed a new activation");

    // The append has to wait for a takeover that is still in progress, and then to lose.
    let slow = "UPDATE granary.grains SET ballot = nextval('granary.ballots'); DO $$ BEGIN \
        WHILE NOT EXISTS (SELECT FROM pg_locks WHERE NOT granted) LOOP PERFORM pg_sleep(0.01); END LOOP; END $$";
    let sleeping = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
    std::thread::scope(|scope| {
        scope.spawn(|| postgres.sql(&database, slow));
        wait::until_equal("the takeover has its lock", "1".to_owned(), || {
            postgres.sql(&database, sleeping)
        });
        assert_eq!(host.client().send(&add("a")).json()["committed"], "unknown");
    });
    assert_eq!(
        (count(&host, "a"), host.metric("granary_database_fenced_total")),
        (1, Some(1.0))
    );

    postgres.remove_fence(&database);
    take_over();
    assert_eq!(host.client().send(&add("a")).integer(), 2, "only the fence stopped it");
}

#[test]
fn calls_fail_truthfully_while_the_database_is_stuck_or_down_and_continue_on_its_standby() {
    if !postgres::is_there("calls_fail_truthfully_while_the_database_is_stuck_or_down_and_continue_on_its_standby") {
        return;
    }
    let primary = Postgres::start();
    let (database, standby) = (primary.create(), primary.standby(true));
    let both = format!("{},{}", standby.address(), primary.address());
    let host = start(&primary.url(&database).replace(&primary.address(), &both));
    host.deploy("counter");
    host.client().send(&add("a")).expect(200);
    let until_refused = || {
        wait::until_equal("the host is not ready", 503, || host.client().fetch("/readyz").status);
        assert_eq!(host.view()["database"]["available"], false);
        let refused = host.client().send(&add("a")).problem(503, "no_quorum");
        assert!(
            refused["committed"] == "no" && refused["detail"].as_str().unwrap().contains("database"),
            "{refused}"
        );
    };

    // The commit is on the primary's disk, but waits for the standby. It is repeated after the crash.
    standby.kill();
    let stuck = host.client().send(&add("a").header("granary-timeout", "2s")).json();
    assert_eq!(stuck["committed"], "unknown", "{stuck}");
    until_refused();
    primary.kill();
    primary.start_again();
    standby.start_again();
    assert_eq!(count(&host, "a"), 2);

    primary.kill();
    until_refused();
    let query = host.client().send(&Request::new("POST", "/v1/query/counter/get"));
    let query = query.problem(503, "no_quorum");
    assert!(query["detail"].as_str().unwrap().contains("database"), "{query}");
    let restart = host.order_restart(None).problem(400, "bad_arguments");
    assert!(restart["detail"].as_str().unwrap().contains("database"), "{restart}");
    standby.promote();
    assert_eq!(count(&host, "a"), 2);
    assert_eq!(
        until_done(&host, &add("a").header("idempotency-key", "last")).integer(),
        3
    );
}

/// A trigger raises the error of a full disk. Unlike in an outage, heartbeats still succeed.
fn a_full_database_refuses_calls_and_takes_the_pending_commit_once_it_has_room(postgres: &Postgres) {
    let database = postgres.create();
    let host = start(&postgres.url(&database));
    host.deploy("counter");
    host.client().send(&add("a")).expect(200);
    postgres.sql(
        &database,
        "CREATE FUNCTION full_disk() RETURNS trigger LANGUAGE plpgsql AS \
         $$ BEGIN RAISE disk_full USING MESSAGE = 'No space left on device'; END $$; \
         CREATE TRIGGER full_disk BEFORE INSERT ON granary.chunks EXECUTE FUNCTION full_disk()",
    );
    let pending = host.client().send(&add("a").header("granary-timeout", "1s")).json();
    assert_eq!(pending["committed"], "unknown", "{pending}");
    wait::until_equal("the host is not ready", 503, || host.client().fetch("/readyz").status);
    assert_eq!(
        host.client().send(&add("a")).problem(503, "no_quorum")["committed"],
        "no"
    );
    let error = host.view()["database"]["error"].take();
    assert!(error.as_str().unwrap().contains("No space left"), "{error}");

    postgres.sql(&database, "DROP TRIGGER full_disk ON granary.chunks");
    assert_eq!(count(&host, "a"), 2);
}

fn a_deploy_deletes_old_modules_that_no_revision_names(postgres: &Postgres) {
    let database = postgres.create();
    let host = start(&postgres.url(&database));
    host.deploy("counter");
    postgres.sql(
        &database,
        "INSERT INTO granary.wasm_modules VALUES ('unused', ''); \
         UPDATE granary.wasm_modules SET stored_at = now() - interval '2 hours'; \
         INSERT INTO granary.wasm_modules VALUES ('being deployed', '')",
    );
    redeploy(&mut host.client(), "counter");
    let left = "SELECT count(*) FILTER (WHERE bytes <> ''), string_agg(hash, ',') FILTER (WHERE bytes = '') = 'being deployed' \
                FROM granary.wasm_modules";
    wait::until_equal("only the unused module is gone", "2|t".to_owned(), || {
        postgres.sql(&database, left)
    });
}

#[test]
fn a_database_that_cannot_be_used_is_a_clear_error_at_the_start() {
    if !postgres::is_there("a_database_that_cannot_be_used_is_a_clear_error_at_the_start") {
        return;
    }
    let (postgres, keys) = (Postgres::start(), Keys::generate());
    let database = postgres.create();
    let (url, standby) = (postgres.url(&database), postgres.standby(false));
    let refuses = |url: &str, flags: &[&str], expected: &str| {
        let said = Host::prepared(&[&["--storage", url], flags].concat())
            .try_start()
            .unwrap_err();
        assert!(
            said.contains(expected) && !said.contains(PASSWORD),
            "{expected}: {said}"
        );
    };
    refuses(
        &url.replace(PASSWORD, &format!("{PASSWORD}x")),
        &[],
        "password authentication failed",
    );
    refuses(&postgres.url("missing"), &[], "\"missing\" does not exist");
    refuses(&postgres.url("postgres"), &[], "GRANT CREATE");
    refuses(&standby.url(&database), &[], "read-only");
    refuses(&format!("{url}?sslmode=require"), &[], "TLS");
    refuses(&url, &["--alone"], "--alone");

    for (name, file) in [("data/server.crt", "cert.pem"), ("data/server.key", "key.pem")] {
        postgres.write(name, &std::fs::read_to_string(keys.path(file)).unwrap());
    }
    postgres.set("ssl", "on");
    postgres.set("fsync", "off");
    refuses(&format!("{url}?sslmode=verify-full"), &[], "certificate");
    let verified = format!("?sslmode=verify-full&sslrootcert={}", keys.path("cert.pem"));
    let mut host = Host::prepared(&["--storage", &(url.replace(&format!(":{PASSWORD}"), "") + &verified)]);
    host.set_variable("PGPASSWORD", PASSWORD);
    host.start_again();
    host.has_logged("fsync = off");
    host.has_logged("replicates asynchronously");
    host.kill();

    let rules = "host all,replication admin 127.0.0.1/32 trust\n";
    let demanding = format!("{rules}hostssl all all 127.0.0.1/32 scram-sha-256 clientcert=verify-ca\n");
    postgres.write("data/pg_hba.conf", &demanding);
    postgres.set("ssl_ca_file", "server.crt");
    refuses(&format!("{url}{verified}"), &[], "client certificate");
    let (certificate, key) = (keys.path("cert.pem"), keys.path("key.pem"));
    let url = format!("{url}{verified}&sslcert={certificate}&sslkey={key}");
    start(&url).kill();

    postgres.sql(&database, "REVOKE DELETE ON granary.chunks FROM app");
    refuses(&url, &[], "DELETE on granary.chunks");
    postgres.sql(&database, "INSERT INTO granary.migrations VALUES (1000)");
    refuses(&url, &[], "schema has version 1000");
}

#[test]
fn backups_move_an_application_to_postgres_and_back() {
    if !postgres::is_there("backups_move_an_application_to_postgres_and_back") {
        return;
    }
    let (postgres, embedded) = (Postgres::start(), courier::start(&[]));
    let url = postgres.url(&postgres.create());
    let back_up = |host: &Host| {
        let backup = host.scratch().join("backup").display().to_string();
        cli::granary(host, &["backup", &backup, "--data", host.data().to_str().unwrap()]).ok();
        backup
    };
    let restore = |words: &[&str]| cli::run(Command::new(built::granary()).arg("restore").args(words));
    let keyed = Request::new("POST", "/v1/grains/courier/a/record").body("[1]");
    let keyed = keyed.header("idempotency-key", "once");
    embedded.client().send(&keyed).expect(200);
    let scheduled = call(&embedded, "a", "schedule", json!(["x", { "after": 3_600_000 }, 1])).value();
    cli::granary(&embedded, &["config", "set", "courier", "colour", "red"]).ok();
    let check = |host: &Host, received: Value| {
        host.client().send(&keyed).expect(200);
        assert_eq!(
            (read(host, "a", "received"), read(host, "a", "schedules")),
            (received, scheduled.clone())
        );
        assert_eq!(
            host.owner().fetch("/v1/config/courier").value()["values"]["colour"],
            "red"
        );
        assert!(!host.view()["paused"].is_null());
        recovery::resume(host);
    };

    let backup = back_up(&embedded);
    let both = restore(&[&backup, "--storage", &url, "--data", "unused"]).stderr;
    let misplaced = restore(&[&backup, &url]).stderr;
    assert!(both.contains("cannot be used with") && misplaced.contains("unexpected argument 'postgres://...'"));
    assert!(!both.contains(PASSWORD) && !misplaced.contains(PASSWORD));
    let restored = restore(&[&backup, "--storage", &url]);
    assert!(restored.ok().contains("restored 1 grain ") && !restored.stdout.contains(PASSWORD));
    assert!(
        restore(&[&backup, "--storage", &url])
            .stderr
            .contains("already holds a cluster")
    );
    let shared = start(&url);
    check(&shared, json!([1]));
    call(&shared, "a", "record", json!([2])).expect(200);

    let mut back = Host::prepared(&[]);
    restore(&[&back_up(&shared), "--data", back.data().to_str().unwrap()]).ok();
    recovery::start_restored(&mut back);
    check(&back, json!([1, 2]));
}

//! PostgreSQL as it is really run: with publications, timeouts, asynchronous standbys, old certificates and copies.

use std::process::Command;

use granary_tests::postgres::{self, Postgres};
use granary_tests::{Host, built, cli, wait};

fn start(url: &str) -> Host {
    Host::start_with(&["--storage", url, "--no-balance", "--http-deadline", "20s"])
}

#[test]
fn slow_a_publication_a_statement_timeout_and_a_large_grain_stop_nothing() {
    if !postgres::is_there("slow_a_publication_a_statement_timeout_and_a_large_grain_stop_nothing") {
        return;
    }
    let postgres = Postgres::start().pooled();
    let database = postgres.create();
    let mut host = start(&postgres.url(&database));
    host.deploy("probe");
    // Every append now takes longer than the timeout.
    postgres.sql(
        &database,
        "SET client_min_messages = error; CREATE PUBLICATION everything FOR ALL TABLES; \
         CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.6); RETURN NULL; END'; \
         CREATE TRIGGER slow AFTER INSERT ON granary.chunks EXECUTE FUNCTION slow()",
    );
    postgres.set("statement_timeout", "500ms");
    assert_eq!(host.client().call("probe/a/add", "[1]").integer(), 1);
    host.has_logged("raising statement_timeout");
    host.served("probe/a/fill", "[1000000, 7]");
    let checksum = host.served("probe/a/checksum", "[]").json();
    host.kill();

    // The size that the row claims decides whether a grain is streamed.
    postgres.sql(
        &database,
        "UPDATE granary.grains SET log_bytes = log_bytes + 2000000000",
    );
    host.wipe();
    host.start_again();
    assert_eq!(host.served("probe/a/checksum", "[]").json(), checksum);
    assert_eq!(host.served("probe/a/add", "[1]").integer(), 2);
    wait::until_equal("the grain is compacted", "1".to_owned(), || {
        postgres.sql(&database, "SELECT count(*) FROM granary.chunks")
    });
    assert_eq!(host.served("probe/a/add", "[1]").integer(), 3);
}

#[test]
fn a_deploy_that_a_failover_has_lost_is_stored_again_and_a_copy_stays_apart() {
    if !postgres::is_there("a_deploy_that_a_failover_has_lost_is_stored_again_and_a_copy_stays_apart") {
        return;
    }
    let primary = Postgres::start();
    let (database, standby) = (primary.create(), primary.standby(false));
    let both = format!("{},{}", primary.address(), standby.address());
    let mut host = start(&primary.url(&database).replace(&primary.address(), &both));
    host.deploy("counter");
    host.served("counter/a/add", "[1]");

    let copy = primary.create();
    primary.load(&copy, &primary.write("dump.sql", &primary.dump(&database)));
    let staging = start(&primary.url(&copy));
    assert_eq!(staging.served("counter/a/add", "[100]").integer(), 101);
    assert_eq!(host.served("counter/a/get", "[]").integer(), 1);
    assert_eq!(host.view()["members"].as_array().unwrap().len(), 1);
    drop(staging);
    host.kill();
    host.set_flag("--storage", &primary.url(&copy));
    assert!(host.try_start().unwrap_err().contains("another database"));
    host.set_flag("--storage", &primary.url(&database).replace(&primary.address(), &both));
    host.start_again();

    wait::until_equal("the standby has the grain", "1".to_owned(), || {
        standby.sql(&database, "SELECT max(seq) FROM granary.grains")
    });
    standby.kill();
    host.client()
        .deploy(
            "counter",
            &[&built::module_bytes("counter")[..], b"\0\x02\x01x"].concat(),
        )
        .expect(201);
    // A new process has never read the table that the standby has.
    host.kill();
    host.start_again();
    primary.kill();
    standby.start_again();
    standby.promote();
    wait::until_equal("the module is back", "2".to_owned(), || {
        standby.sql(&database, "SELECT count(*) FROM granary.wasm_modules")
    });
    host.served("counter/a/add", "[0]");
    host.kill();
    host.wipe();
    host.start_again();
    assert_eq!(host.served("counter/a/get", "[]").integer(), 1);
    assert_eq!(host.client().fetch("/v1/modules/counter").json()["revision"], 2);
}

#[test]
fn slow_a_certificate_of_version_1_is_verified_as_libpq_does() {
    if !postgres::is_there("slow_a_certificate_of_version_1_is_verified_as_libpq_does") {
        return;
    }
    let (postgres, keys) = (Postgres::start(), tempfile::tempdir().unwrap());
    let openssl = |words: &str| cli::run(Command::new("openssl").args(words.split(' ')).current_dir(keys.path()));
    for name in ["root", "other"] {
        openssl(&format!(
            "req -x509 -newkey rsa:2048 -nodes -subj /CN=root -keyout {name}.key -out {name}.crt"
        ))
        .ok();
    }
    openssl("req -new -newkey rsa:2048 -nodes -subj /CN=localhost -keyout server.key -out server.csr").ok();
    // OpenSSL makes version 3 by default since 3.2.
    if openssl("req -x509 -x509v1 -config /dev/null -in server.csr -CA root.crt -CAkey root.key -out server.crt").code
        != 0
    {
        openssl("x509 -req -in server.csr -CA root.crt -CAkey root.key -CAcreateserial -out server.crt").ok();
    }
    assert!(openssl("x509 -noout -text -in server.crt").ok().contains("Version: 1"));
    for name in ["server.crt", "server.key"] {
        postgres.write(
            &format!("data/{name}"),
            &std::fs::read_to_string(keys.path().join(name)).unwrap(),
        );
    }
    postgres.set("ssl", "on");
    let url = postgres.url(&postgres.create());
    let starts = |name: &str, mode: &str, root: &str| {
        let url = format!(
            "{}?sslmode={mode}&sslrootcert={}/{root}.crt",
            url.replace("127.0.0.1", name),
            keys.path().display()
        );
        Host::prepared(&["--storage", &url]).try_start().is_ok()
    };
    assert!(starts("localhost", "verify-full", "root"));
    assert!(!starts("127.0.0.1", "verify-full", "root"), "another name");
    assert!(
        !starts("127.0.0.1", "verify-ca", "other"),
        "another key with the same name"
    );
    postgres.set("ssl_max_protocol_version", "TLSv1.2");
    assert!(starts("127.0.0.1", "verify-ca", "root"));
}

#[test]
fn slow_a_schedule_resumes_after_its_host_has_died_with_a_clock_that_was_ahead() {
    if !postgres::is_there("slow_a_schedule_resumes_after_its_host_has_died_with_a_clock_that_was_ahead") {
        return;
    }
    let postgres = Postgres::start().pooled();
    let database = postgres.create();
    let mut host = Host::prepared(&["--storage", &postgres.url(&database), "--cluster-listen", "127.0.0.1:0"]);
    host.bend_clock();
    host.set_clock(30 * 24 * 3600);
    host.start_again();
    host.deploy("courier");
    host.served("courier/a/schedule", r#"["often", { "every": 100 }, "often"]"#);
    host.kill();

    // Only the database is watched, because a call would wake the grain.
    let commits = || -> u64 {
        postgres
            .sql(&database, "SELECT max(seq) FROM granary.grains")
            .parse()
            .unwrap()
    };
    let before = commits();
    host.wipe();
    host.set_clock(0);
    host.start_again();
    wait::until("the schedule runs again", || (commits() > before + 5).then_some(()));
}

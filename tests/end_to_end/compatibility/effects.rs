//! Effects, configuration and a TypeScript heap of every release survive in each place where a release stores them.

use std::path::Path;
use std::process::Command;

use granary_tests::postgres::{self, Postgres};
use granary_tests::releases::{self, effects};
use granary_tests::{Host, built, cli, recovery};

#[test]
fn released_effects_survive_in_a_directory_a_backup_an_archive_and_a_database() {
    // One test, so that the release's modules are compiled once.
    let server = postgres::is_there("compatibility::effects").then(Postgres::start);
    for release in releases::with_effects() {
        let fixture = release.extract("effects");
        let path = |name: &str| fixture.path().join(name);

        let mut host = Host::prepared(&[]);
        std::fs::rename(path("data"), host.data()).unwrap();
        host.take_machine_code();
        host.start_again();
        effects::check(&host);
        check_typescript(&mut host);

        let backup = restore(&path("backup"), &host);
        effects::check(&backup);
        check_import(&backup, &path("export.jsonl"));
        effects::check(&restore(&path("archive"), &host));

        if let Some(server) = &server {
            let database = server.create();
            server.load(&database, &path("database.sql"));
            let mut on_postgres = Host::prepared(&["--storage", &server.url(&database)]);
            on_postgres.take_machine_code_of(&host);
            on_postgres.start_again();
            effects::check(&on_postgres);
        }
    }
}

fn check_typescript(host: &mut Host) {
    assert_eq!(releases::get(host, "/v1/grains/script/a/get"), 41);
    assert_eq!(effects::add_in_typescript(host), 41, "the cached reply");
    assert_eq!(
        releases::keyed_call(host, "script/a/add", "[1]", "second").integer(),
        42
    );
    host.kill();
    host.start_again();
    assert_eq!(releases::get(host, "/v1/grains/script/a/get"), 42);
}

/// The export has the stock from before [`effects::check`] placed its order.
fn check_import(host: &Host, export: &Path) {
    let file = export.to_str().unwrap();
    cli::granary(host, &["import", "checkout-stock", file, "--overwrite"]).ok();
    assert_eq!(effects::available(host, "tea"), 7);
}

fn restore(source: &Path, compiled: &Host) -> Host {
    println!("restoring {}", source.display());
    let mut host = Host::prepared(&[]);
    let mut restore = Command::new(built::granary());
    cli::run(restore.arg("restore").arg(source).arg("--data").arg(host.data())).ok();
    host.take_machine_code_of(compiled);
    host.start_again();
    assert_eq!(recovery::resume(&host)["was_paused"], true);
    host
}

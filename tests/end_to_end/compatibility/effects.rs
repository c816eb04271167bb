//! Effects, configuration and a TypeScript heap of every release survive in each place where a release stores them.

use std::path::Path;

use granary_tests::postgres::{self, Postgres};
use granary_tests::releases::{self, effects, stores};
use granary_tests::secrets::{self, Key};
use granary_tests::web_server::WebServer;
use granary_tests::{Host, built, cli, recovery, wait};

#[test]
fn released_effects_survive_in_a_directory_a_backup_an_archive_and_a_database() {
    // One test, so that the release's modules are compiled once.
    let server = postgres::is_there("compatibility::effects").then(Postgres::start);
    for release in releases::with_effects() {
        let fixture = release.extract("effects");
        let path = |name: &str| fixture.path().join(name);

        let key = Key::of("a");
        let mut host = Host::prepared(&key.flags());
        std::fs::rename(path("data"), host.data()).unwrap();
        host.take_machine_code();
        host.start_again();
        effects::check(&host, &release);
        check_typescript(&mut host);

        let backup = restore(&path("backup"), &host);
        effects::check(&backup, &release);
        check_import(&backup, &path("export.jsonl"));
        effects::check(&restore(&path("archive"), &host), &release);

        if let Some(server) = &server {
            let database = server.create();
            server.load(&database, &path("database.sql"));
            let mut on_postgres = Host::prepared(&["--storage", &server.url(&database)]);
            on_postgres.take_machine_code_of(&host);
            on_postgres.start_again();
            effects::check(&on_postgres, &release);
        }
        check_open_orders(&host);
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

/// The release's open orders must finish when today's example is deployed over them.
fn check_open_orders(host: &Host) {
    let server = WebServer::start(|_, _| (402, Vec::new()));
    server.allow(host, "checkout-order");
    secrets::set(host, "checkout-order", "payment-token", server.origin()).ok();
    cli::granary(
        host,
        &["config", "set", "checkout-order", "payment-url", &server.url("/")],
    )
    .ok();
    let modules = effects::TYPES.map(built::module);
    let [stock, order] = modules.each_ref().map(|path| path.to_str().unwrap());
    let mut deploy = vec!["deploy", stock, order, "--allow-breaking", "--allow-stuck"];
    deploy.extend(["--allow", "checkout-stock.edition", "--allow", "checkout-order.edition"]);
    cli::granary(host, &deploy).ok();
    for key in ["1", "2"] {
        host.client()
            .call(&format!("checkout-order/{key}/pay"), r#"["card"]"#)
            .expect(200);
    }
    wait::until_equal("the declined orders release their stock", 10, || {
        effects::available(host, "tea")
    });
    cli::granary(host, &["deploy", stock, order, "--now"]).ok();
    assert_eq!(releases::get(host, "/v1/grains/checkout-order/1")["revision"], 2);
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
    stores::restore(source, &host);
    host.take_machine_code_of(compiled);
    host.start_again();
    assert_eq!(recovery::resume(&host)["was_paused"], true);
    host
}

//! The fixtures that hold one application in several stores. The modules of `granary_tests::releases` fill the hosts.

use granary_tests::keys::Keys;
use granary_tests::releases::stores::Store;
use granary_tests::releases::{Release, application, effects, tasks};
use granary_tests::{Host, cli, past};
use serde_json::Value;

use crate::modules::{self, DEPOT, module};
use crate::staging::{Database, Staging};

/// A killed host's directory, a backup, an archive, an export and a PostgreSQL dump.
pub(crate) fn record_effects(release: &Release) {
    let staging = Staging::new();
    let fill = |host: &Host| {
        for kind in effects::TYPES {
            host.client().deploy(kind, &module(kind)).expect(201);
        }
        effects::fill(host);
    };

    let [archive, export] = ["archive", "export.jsonl"].map(|name| staging.argument(name));
    let mut archived = Host::start_with(&["--archive", &archive, "--archive-interval", "200ms"]);
    fill(&archived);
    staging.add_backup(&archived);
    cli::granary(&archived, &["export", "checkout-stock", "--output", &export]).ok();
    past::archived(&archived, "checkout-stock");
    effects::assert_still_pending(&archived);
    archived.kill();

    // Only the directory has the TypeScript module: its engine would be most of every other copy's size too.
    let mut host = Host::start();
    let scratch = tempfile::tempdir().unwrap();
    let script = modules::build(&modules::new_script(scratch.path(), "script"));
    host.client().deploy("script", &script).expect(201);
    assert_eq!(effects::add_in_typescript(&host), 41);
    fill(&host);
    effects::assert_still_pending(&host);
    staging.add_directory(&mut host);

    let database = Database::new();
    let mut on_postgres = database.start_host(&[], &host);
    fill(&on_postgres);
    effects::assert_still_pending(&on_postgres);
    staging.add_database(&database, &mut on_postgres);
    staging.compress(&release.archive("effects"));
}

/// The three stores, and the sources of the TypeScript project.
pub(crate) fn record_tasks(release: &Release) {
    let staging = Staging::new();
    let project = modules::new_script(&staging.path(""), "project");
    std::fs::write(project.join("src/index.ts"), tasks::SCRIPT).unwrap();
    let script = modules::build(&project);
    // The template's tests are those of a counter.
    for directory in [".granary", "node_modules", "test"] {
        std::fs::remove_dir_all(project.join(directory)).unwrap();
    }
    // It names the registry of the machine that has recorded.
    std::fs::remove_file(project.join("package-lock.json")).unwrap();

    add_stores(&staging, &tasks::flags(&tasks::key()), |host| {
        host.client().deploy("account", &script).expect(201);
        for kind in tasks::RUST_TYPES {
            host.client().deploy(kind, &module(kind)).expect(201);
        }
        tasks::fill(host);
        Value::Null
    });
    staging.compress(&release.archive("tasks"));
}

pub(crate) fn record_application(release: &Release) {
    let (staging, keys) = (Staging::new(), Keys::generate());
    let (depot, public_key) = (modules::build_rust(release, DEPOT), keys.path("public.pem"));
    add_stores(&staging, &application::flags(&public_key), |host| {
        application::fill(host, &depot, &keys)
    });
    std::fs::write(staging.path("depot.wasm"), depot).unwrap();
    std::fs::copy(public_key, staging.path("public.pem")).unwrap();
    staging.compress(&release.archive("application"));
}

/// Adds a killed host's directory, its backup and a PostgreSQL dump. `fill` returns the facts for the check.
fn add_stores(staging: &Staging, flags: &[&str], mut fill: impl FnMut(&Host) -> Value) {
    let mut host = Host::start_with(flags);
    let facts = fill(&host);
    staging.add_backup(&host);
    staging.add_directory(&mut host);

    let database = Database::new();
    let mut on_postgres = database.start_host(flags, &host);
    let of_database = fill(&on_postgres);
    staging.add_database(&database, &mut on_postgres);
    for (store, facts) in Store::ALL.into_iter().zip([&facts, &facts, &of_database]) {
        staging.add_facts(store, facts);
    }
}

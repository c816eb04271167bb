//! Waiting tasks, rows, mounts and secrets of every release survive, and its TypeScript project still builds.

use granary_tests::postgres::{self, Postgres};
use granary_tests::releases::stores::{Store, Stores};
use granary_tests::releases::{self, tasks};
use granary_tests::{Host, cli, wait};

use crate::typescript::{has_tools, link_packages};

#[test]
fn released_tasks_and_rows_survive_in_a_directory_and_a_backup() {
    for release in releases::with_tasks() {
        let (stores, key) = (Stores::of(&release, "tasks"), tasks::key());
        stores.check(&[Store::Directory, Store::Backup], &tasks::flags(&key), |host, _| {
            tasks::check(host)
        });
    }
}

#[test]
fn released_tasks_and_rows_survive_in_a_database() {
    if !postgres::is_there("compatibility::tasks") {
        return;
    }
    let server = Postgres::start();
    for release in releases::with_tasks() {
        let (fixture, key, database) = (release.extract("tasks"), tasks::key(), server.create());
        server.load(&database, &fixture.path().join("database.sql"));
        let url = server.url(&database);
        let host = Host::start_with(&[tasks::flags(&key), vec!["--storage", &url]].concat());
        wait::until_equal("the functions for rows are updated", "row_built".to_owned(), || {
            server.sql(
                &database,
                "SELECT tablename FROM pg_tables WHERE tablename = 'row_built'",
            )
        });
        assert_eq!(host.view()["cluster"]["format_level"], 4, "before the first call");
        tasks::check(&host);
        // Hosts of 0.4.0 refuse any other.
        assert_eq!(server.sql(&database, "SELECT version FROM granary.row_schema"), "1");
    }
}

#[test]
fn slow_a_released_typescript_project_is_deployed_over_its_waiting_tasks() {
    if !has_tools("compatibility::tasks") {
        return;
    }
    for release in releases::with_tasks() {
        let (stores, key) = (Stores::of(&release, "tasks"), tasks::key());
        let project = stores.path("project");
        link_packages(&project, &release.0, &["package.json"]);
        // With one more method it is a new revision, even while the SDK has not changed.
        let script = project.join("src/index.ts");
        let edited = std::fs::read_to_string(&script)
            .unwrap()
            .replace("  refuse(", "  added() {}\n  refuse(");
        std::fs::write(script, edited).unwrap();
        stores.check(&[Store::Directory], &tasks::flags(&key), |host, _| {
            tasks::check(host);
            cli::granary_in(&project, host, &["deploy"], &[]).ok();
            tasks::check_rebuilt(host, &release);
        });
    }
}

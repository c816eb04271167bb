//! Waiting tasks, rows, mounts and secrets of every release survive, and TypeScript projects since 0.5.0 still build.

use granary_tests::postgres::{self, Postgres};
use granary_tests::releases::stores::{Store, Stores};
use granary_tests::releases::{self, tasks};
use granary_tests::{Host, cli};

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
        tasks::check(&host);
    }
}

#[test]
fn slow_a_released_typescript_project_is_deployed_over_its_waiting_tasks() {
    if !has_tools("compatibility::tasks") {
        return;
    }
    for release in releases::with_applications() {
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
            tasks::check_rebuilt(host);
        });
    }
}

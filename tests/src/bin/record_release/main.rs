//! `record_release RELEASE [FIXTURE...]` writes a release's fixtures to `tests/releases/RELEASE`, by default all of them.
//!
//! `GRANARY_BIN` and `GRANARY_GUESTS` must name that release's build. It needs PostgreSQL, npm, Python and xz. Existing
//! fixtures are never overwritten, but the release's `surface.json` replaces that of the release before.
#![allow(clippy::unwrap_used, reason = "test tooling fails by panicking")]

mod features;
mod history;
mod modules;
mod staging;
mod transactions;

use std::process::Command;

use granary_tests::releases::{self, Release, surface};
use granary_tests::{built, cli};
use serde_json::json;

use crate::staging::{Staging, write_json};

type Record = fn(&Release);

/// The surface comes after `application`, whose module it uses.
const FIXTURES: [(&str, Record); 8] = [
    ("killed.tar.xz", history::record_host),
    ("cluster.tar.xz", history::record_cluster),
    ("effects.tar.xz", features::record_effects),
    ("tasks.tar.xz", features::record_tasks),
    ("application.tar.xz", features::record_application),
    ("transactions.tar.xz", transactions::record),
    ("guides.tar.xz", record_guides),
    ("surface.json", record_surface),
];

fn main() {
    let mut arguments = std::env::args().skip(1);
    let release = Release(arguments.next().expect("usage: record_release RELEASE [FIXTURE...]"));
    let selected: Vec<String> = arguments.collect();
    for name in &selected {
        assert!(FIXTURES.iter().any(|(file, _)| file == name), "no fixture `{name}`");
    }
    std::fs::create_dir_all(release.path("")).unwrap();
    for (file, record) in FIXTURES {
        let is_selected = selected.is_empty() || selected.iter().any(|name| name == file);
        if is_selected && !release.path(file).exists() {
            record(&release);
        }
    }
}

fn record_guides(release: &Release) {
    let staging = Staging::new();
    let mut save = Command::new(built::repository().join("tests/manual/run"));
    cli::run(save.arg("save").arg(staging.path("")).env("GRANARY", built::granary())).ok();
    staging.compress(&release.archive("guides"));
}

fn record_surface(release: &Release) {
    let names = surface::observe(&surface::Surface::new());
    write_json(&release.path("surface.json"), &json!(names));
    let others = releases::all().into_iter().filter(|other| other.0 != release.0);
    for file in others
        .map(|other| other.path("surface.json"))
        .filter(|file| file.exists())
    {
        std::fs::remove_file(file).unwrap();
    }
}

//! The programs of each release's guides, tutorial, README and templates build with the current SDKs and pass their tests.

use std::process::Command;

use granary_tests::{built, releases, tool};

use crate::typescript::has_tools;

#[test]
fn slow_released_rust_programs_work() {
    if tool::is_there("compatibility::guides", "python3") {
        check("rust");
    }
}

#[test]
fn slow_released_typescript_programs_work() {
    if tool::is_there("compatibility::guides", "python3") && has_tools("compatibility::guides") {
        check("ts");
    }
}

fn check(language: &str) {
    for release in releases::with_applications() {
        let guides = release.extract("guides");
        let projects = std::fs::read_dir(guides.path().join(language)).unwrap();
        let mut run = Command::new(built::repository().join("tests/manual/run"));
        run.arg("check").args(projects.map(|project| project.unwrap().path()));
        assert!(run.env("GRANARY", built::granary()).status().unwrap().success());
    }
}

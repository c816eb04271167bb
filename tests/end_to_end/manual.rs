//! The examples of the manual's guides compile, and the tests among them pass.

use std::process::Command;

use granary_tests::{built, tool};

use crate::typescript::has_tools;

fn check(language: &str) {
    let mut run = Command::new(built::repository().join("tests/manual/run"));
    assert!(
        run.arg(language)
            .env("GRANARY", built::granary())
            .status()
            .unwrap()
            .success()
    );
}

#[test]
fn the_rust_examples_work() {
    if tool::is_there("the_rust_examples_work", "python3") {
        check("rust");
    }
}

#[test]
fn the_typescript_examples_work() {
    if tool::is_there("the_typescript_examples_work", "python3") && has_tools("the_typescript_examples_work") {
        check("ts");
    }
}

//! The examples of the manual's guides compile, the tests among them pass, and its commands work as written.

use std::process::Command;

use granary_tests::{built, tool};

use crate::typescript::has_tools;

fn run(script: &str, argument: &str) {
    let mut run = Command::new(built::repository().join(script));
    run.arg(argument).env("GRANARY", built::granary());
    assert!(run.status().unwrap().success(), "{run:?}");
}

#[test]
fn slow_the_rust_examples_work() {
    if tool::is_there("slow_the_rust_examples_work", "python3") {
        run("tests/manual/run", "rust");
    }
}

#[test]
fn slow_the_typescript_examples_work() {
    if tool::is_there("slow_the_typescript_examples_work", "python3") && has_tools("slow_the_typescript_examples_work")
    {
        run("tests/manual/run", "ts");
    }
}

/// One test, because the pages name the same ports. The tutorial in Rust compiles the SDK three times, and is a part of the soak.
#[test]
fn slow_the_commands_work_as_written() {
    const NAME: &str = "slow_the_commands_work_as_written";
    if tool::is_there(NAME, "python3") && tool::is_there(NAME, "curl") && has_tools(NAME) {
        run("tests/tutorial/run", "readme");
        run("tests/tutorial/run", "ts");
    }
}

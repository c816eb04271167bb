//! The TypeScript client and the examples' pages. The tests themselves are run by `tests/browser/run.mjs`.

use std::process::Command;

use granary_tests::{built, tool};

#[test]
fn the_client_passes_its_lints_type_checks_and_unit_tests() {
    if has_tools("browser::the_client_passes", &["node", "npm"]) {
        run("client");
    }
}

#[test]
fn chat_and_the_dashboard_work_in_chromium() {
    if has_tools("browser::chat_and_the_dashboard", &["chromium", "node", "npm"]) {
        run("short");
    }
}

#[test]
fn the_react_template_works_in_chromium() {
    if has_tools("browser::the_react_template", &["chromium", "node", "npm"]) {
        run("react");
    }
}

fn has_tools(test: &str, tools: &[&str]) -> bool {
    tools.iter().all(|name| tool::is_there(test, name))
}

fn run(suite: &str) {
    let chat = built::module("chat");
    let modules = chat.parent().unwrap();
    let status = Command::new("node")
        .arg(built::repository().join("tests/browser/run.mjs"))
        .arg(suite)
        .arg(modules.join("../../web"))
        .env("GRANARY", built::granary())
        .env("GRANARY_MODULES", modules)
        .status();
    assert!(status.unwrap().success(), "the suite `{suite}` failed; see its output");
}

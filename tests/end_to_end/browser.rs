//! The TypeScript client and the examples' pages. The tests themselves are run by `tests/browser/run.mjs`.

use std::fs;
use std::path::Path;
use std::process::Command;

use granary_tests::{built, cli, soak, tool};
use tempfile::TempDir;

use crate::own_crate::new_script;
use crate::typescript::{self, link_packages};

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
fn slow_lookups_and_direct_calls_work_in_the_client_and_the_dashboard() {
    if has_tools("browser::slow_lookups_and_direct_calls", &["chromium", "node", "npm"]) {
        run("rows");
    }
}

#[test]
fn slow_files_are_uploaded_and_played_in_chromium_and_run_no_scripts() {
    if has_tools("browser::slow_files_are_uploaded", &["chromium", "node", "npm"]) {
        run("files");
    }
}

#[test]
fn slow_the_react_template_works_in_chromium() {
    if has_tools("browser::slow_the_react_template", &["chromium", "node", "npm"]) {
        run("react");
    }
}

#[test]
fn slow_the_react_template_goes_live_and_stays_up_through_deploys() {
    let name = "browser::slow_the_react_template_goes_live";
    if has_tools(name, &["chromium", "node", "npm"]) && tool::nginx(name).is_some() {
        run("shipping");
    }
}

#[test]
fn slow_a_live_page_stays_right_among_writers_while_a_host_is_killed() {
    if has_tools("browser::slow_a_live_page", &["chromium", "node", "npm"]) {
        run("live");
    }
}

#[test]
fn slow_users_stay_apart_in_shared_queues_and_behind_a_cache() {
    let name = "browser::slow_users_stay_apart";
    if !typescript::has_tools(name) || !has_tools(name, &["chromium"]) {
        return;
    }
    let directory = TempDir::new().unwrap();
    let project = new_script(directory.path(), "desks");
    link_packages(&project, "project", &["package.json"]);
    let script = built::repository().join("guest-sdk/typescript/test/guests/desk.ts");
    fs::copy(script, project.join("src/index.ts")).unwrap();
    cli::run(Command::new(built::granary()).arg("build").current_dir(&project)).ok();
    run_in("sessions", &project);
}

fn has_tools(test: &str, tools: &[&str]) -> bool {
    tools.iter().all(|name| tool::is_there(test, name))
}

fn run(suite: &str) {
    run_in(suite, Path::new("."));
}

fn run_in(suite: &str, project: &Path) {
    let chat = built::module("chat");
    let modules = chat.parent().unwrap();
    let status = Command::new("node")
        .arg(built::repository().join("tests/browser/run.mjs"))
        .arg(suite)
        .arg(modules.join("../../web"))
        .env("GRANARY", built::granary())
        .env("GRANARY_PROJECT", project)
        .env("GRANARY_MODULES", modules)
        .env(
            "GRANARY_SOAK_SIZE",
            if matches!(suite, "live" | "shipping") && soak::is_on() {
                "1"
            } else {
                "0"
            },
        )
        .status();
    assert!(status.unwrap().success(), "the suite `{suite}` failed; see its output");
}

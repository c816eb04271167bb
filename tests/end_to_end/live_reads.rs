//! Live reads that follow other grains, lookups and counts, on one host.

use std::fs;
use std::process::Command;

use granary_tests::indexes::users::Access;
use granary_tests::live_reads::{self, until_column, watch_column};
use granary_tests::streams::Events;
use granary_tests::{Client, Host, Request, built, cli, wait};
use serde_json::json;
use tempfile::TempDir;

use crate::own_crate::new;
use crate::typescript::{self, link_packages};

#[test]
fn a_live_read_follows_everything_that_it_has_read() {
    let host = Host::start();
    host.deploy("board");
    live_reads::a_page_follows_all_that_it_shows(&[&host]);
    live_reads::a_failed_read_follows_its_callees(&[&host]);
    live_reads::a_read_beyond_the_limits_ends(&[&host]);
    live_reads::a_callees_type_is_followed(&host);
}

#[test]
fn smoke_followed_grains_leave_memory_and_are_still_followed() {
    let host = Host::start_with(&["--idle-timeout", "300ms"]);
    host.deploy("board");
    live_reads::set(&[&host], "a", Some("open"), 1);
    let watchers = &mut [watch_column(&host)];
    until_column(watchers, 1, &json!([["a", 1]]));
    wait::until_equal("live reads keep no grain", Some(0.0), || {
        host.metric("granary_activations")
    });
    live_reads::set(&[&host], "a", Some("open"), 2);
    until_column(watchers, 1, &json!([["a", 2]]));
}

#[test]
fn a_user_learns_no_more_from_a_live_read_than_from_a_call() {
    let access = Access::generate();
    let host = Host::start_with(&access.flags());
    host.deploy("board");
    let user = access.bearer(json!({"sub": "ann"}));
    let set = |key, note| live_reads::set(&[&host], key, None, note);
    set("main", 2);
    let request = Request::new("GET", "/v1/watch/board/main/sum?statuses=1").header("authorization", &user);
    let mut values = Events::try_open(Client::new(host.address()), &request).unwrap();
    assert_eq!(values.expect(""), 0);
    // A change that leaves the value as it is sends nothing.
    set("hidden0", 0);
    set("hidden1", 5);
    assert_eq!(values.expect(""), 5);
    let direct = Request::new("GET", "/v1/watch/board/hidden1/note").header("authorization", &user);
    Client::new(host.address()).send(&direct).problem(403, "forbidden");
    set("main", 300);
    let end = values.expect("end");
    assert!(
        end["code"] == "too_large" && !end.to_string().contains("hidden"),
        "{end}"
    );
}

#[test]
fn slow_a_typescript_page_follows_all_that_it_shows() {
    if !typescript::has_tools("live_reads::slow_a_typescript_page") {
        return;
    }
    let directory = TempDir::new().unwrap();
    let project = new(directory.path(), &["boards", "--lang", "typescript"]);
    link_packages(&project, "project", &["package.json"]);
    let script = built::repository().join("guest-sdk/typescript/test/guests/board.ts");
    fs::copy(script, project.join("src/index.ts")).unwrap();
    cli::run(Command::new(built::granary()).arg("build").current_dir(&project)).ok();
    let (host, module) = (Host::start(), project.join(".granary/modules/board.wasm"));
    cli::granary(&host, &["deploy", module.to_str().unwrap()]).ok();
    live_reads::a_page_follows_all_that_it_shows(&[&host]);
}

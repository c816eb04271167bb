//! Upgrades and rollbacks of a compiled guest, by HTTP and by the command line.
//!
//! **Not here:** the rules of an upgrade (`host/src/host/upgrade_tests.rs`).

use std::io::Read;
use std::process::{Command, Stdio};

use granary_tests::cli::granary;
use granary_tests::host::signal;
use granary_tests::{Client, Host, Reply, Request, built, wait};
use serde_json::{Value, json};

/// An endless loop is stopped soon.
const FLAGS: [&str; 4] = ["--turn-limit", "300ms", "--memory-limit", "4MiB"];

fn deploy(client: &mut Client, guest: &str) -> Reply {
    client.deploy("shape", &built::module_bytes(guest))
}

fn start(keys: &[&str]) -> Host {
    let host = Host::start_with(&FLAGS);
    let mut client = host.client();
    deploy(&mut client, "shape-1").expect(201);
    for key in keys {
        assert_eq!(client.call(&format!("shape/{key}/add"), "[5]").integer(), 5);
    }
    host
}

fn get(client: &mut Client, key: &str, method: &str) -> i64 {
    client.fetch(&format!("/v1/grains/shape/{key}/{method}")).integer()
}

/// Upgrades all grains, and waits for the end.
fn upgrade_all(client: &mut Client) -> Value {
    client
        .send(&Request::new("POST", "/v1/modules/shape/upgrade"))
        .expect(202);
    wait::until("all grains were tried", || {
        let status = client.fetch("/v1/modules/shape/upgrade").value();
        (status["running"] == false).then_some(status)
    })
}

#[test]
fn smoke_a_type_goes_back_with_all_its_states() {
    let mut host = start(&["read", "written", "asleep", "stuck-error"]);
    let mut client = host.client();
    deploy(&mut client, "shape-2").expect(201);
    assert_eq!(get(&mut client, "read", "shape"), 2);
    assert_eq!(client.call("shape/written/add", "[2]").integer(), 7);
    assert_eq!(get(&mut client, "stuck-error", "shape"), 1);

    let back = client.roll_back("shape").expect(200).json();
    assert_eq!(back["types"][0]["module"]["revision"], 1, "{back}");
    let status = upgrade_all(&mut client);
    assert_eq!((&status["failed"], &status["left"]), (&json!(0), &json!(0)), "{status}");
    for (key, value) in [
        ("read", 5),
        ("written", 7),
        ("asleep", 5),
        ("stuck-error", 5),
        ("new", 0),
    ] {
        assert_eq!(get(&mut client, key, "get"), value, "{key}");
        assert_eq!(get(&mut client, key, "shape"), 1, "{key}");
    }
    client.roll_back("shape").problem(409, "no_revision");

    host.kill();
    host.start_again();
    let mut client = host.client();
    assert_eq!(get(&mut client, "written", "get"), 7);
    assert_eq!(get(&mut client, "written", "shape"), 1, "going back is durable");
    let again = deploy(&mut client, "shape-2").expect(201).json();
    assert_eq!(again["revision"], 3, "numbers are never used again");
    assert_eq!(get(&mut client, "written", "shape"), 2);
    let shown = client.fetch("/v1/modules/shape").value();
    let column = |name: &str| -> Vec<Value> {
        let revisions = shown["revisions"].as_array().unwrap();
        revisions.iter().map(|revision| revision[name].clone()).collect()
    };
    assert_eq!(column("revision"), [1, 2, 3]);
    assert_eq!(column("current"), [false, false, true]);
    assert_eq!(column("follows"), [Value::Null, json!(1), json!(1)]);
}

#[test]
fn the_command_line_upgrades_grains_and_says_what_is_stuck() {
    let host = start(&["a", "b", "c-error"]);
    let module = built::module("shape-2");
    let words = [
        "deploy",
        module.to_str().unwrap(),
        "--type",
        "shape",
        "--now",
        "--allow-stuck",
    ];
    let deployed = granary(&host, &words);
    deployed.expect(1);
    let lines: Vec<&str> = deployed.stdout.lines().collect();
    assert!(lines[0].starts_with("shape revision 2 deployed ("), "{lines:?}");
    assert!(lines.contains(&"moved 2, failed 1, left 0"), "{lines:?}");
    let stuck = lines.last().unwrap();
    assert!(
        stuck.starts_with("  shape/c-error stays on revision 1: ") && stuck.contains("asks for an error"),
        "{stuck}"
    );
    assert!(
        deployed
            .stderr
            .contains("1 grain failed to upgrade and still runs its previous revision"),
        "{}",
        deployed.stderr
    );

    let shown = granary(&host, &["inspect", "shape/c-error"]);
    let line = shown
        .ok()
        .lines()
        .find(|line| line.starts_with("upgrade_failure"))
        .unwrap();
    assert!(line.contains("asks for an error"), "{line}");
    for verb in ["ls", "status"] {
        let shown = granary(&host, &[verb]);
        assert!(
            shown.ok().contains("revision 2") && shown.ok().contains("1 grain failed to upgrade"),
            "{}",
            shown.stdout
        );
    }

    let back = granary(&host, &["rollback", "shape", "--now", "--json"]);
    let document: Value = serde_json::from_str(back.ok()).unwrap();
    assert_eq!(document["revision"], 1);
    assert_eq!(
        (&document["upgrade"]["moved"], &document["upgrade"]["failed"]),
        (&json!(3), &json!(0))
    );
    granary(&host, &["rollback", "shape"]).expect(1);
}

#[test]
fn slow_ctrl_c_ends_the_command_line_and_not_the_upgrade() {
    let host = start(&["a-loop", "b-loop", "c-loop", "d-loop", "e-loop", "f-loop", "g", "h"]);
    let mut child = Command::new(built::granary())
        .args([
            "deploy",
            "--allow-stuck",
            built::module("shape-2").to_str().unwrap(),
            "--type",
            "shape",
            "--now",
        ])
        .env("GRANARY_HOST", host.url())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut client = host.client();
    wait::until("the upgrade has begun", || {
        let status = client.fetch("/v1/modules/shape/upgrade").value();
        (status["running"] == true).then_some(())
    });
    signal(child.id(), "INT");
    assert_eq!(child.wait().unwrap().code(), Some(130));
    let mut said = String::new();
    child.stderr.take().unwrap().read_to_string(&mut said).unwrap();
    assert!(said.contains("the upgrade of `shape` continues on the host"), "{said}");
    let ended = wait::until("all grains were tried", || {
        let status = client.fetch("/v1/modules/shape/upgrade").value();
        (status["running"] == false).then_some(status)
    });
    assert_eq!((&ended["moved"], &ended["failed"]), (&json!(2), &json!(6)), "{ended}");
}

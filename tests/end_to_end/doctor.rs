//! `granary doctor`: says whether a host could run, leaves nothing behind, and disturbs nobody.

use std::path::Path;
use std::process::Command;

use granary_tests::cli::{Ended, run};
use granary_tests::{Host, built};
use serde_json::Value;

fn doctor(data: &Path, listen: &str) -> Ended {
    let mut command = Command::new(built::granary());
    command.args(["doctor", "--json", "--cluster-listen", "127.0.0.1:0"]);
    run(command.args(["--listen", listen, "--data"]).arg(data))
}

/// What was found about one thing.
fn found(ended: &Ended, about: &str) -> Value {
    let document: Value = serde_json::from_str(&ended.stdout).unwrap();
    let findings = document["findings"].as_array().unwrap();
    let found = findings.iter().find(|finding| finding["about"] == about);
    found
        .unwrap_or_else(|| panic!("nothing about {about}: {document}"))
        .clone()
}

#[test]
fn a_machine_that_runs_hosts_is_told_so_and_stays_as_it_was() {
    let folder = tempfile::tempdir().unwrap();
    let healthy = doctor(&folder.path().join("data"), "127.0.0.1:0");
    healthy.ok();
    assert_eq!(found(&healthy, "host")["state"], "good");
    assert!(found(&healthy, "durable write")["figures"]["median_us"].is_u64());
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0, "nothing is left");
}

#[test]
fn slow_a_running_host_is_seen_and_goes_on_and_its_port_is_nobody_else_s() {
    let host = Host::start();
    let address = host.address().to_string();
    let beside = doctor(&host.data(), &address);
    beside.ok();
    assert!(found(&beside, "running host")["found"].to_string().contains(&address));
    let folder = tempfile::tempdir().unwrap();
    let elsewhere = doctor(folder.path(), &address);
    elsewhere.expect(1);
    let port = found(&elsewhere, "HTTP port");
    assert_eq!(port["state"], "bad", "{port}");
    assert!(port["advice"].to_string().contains("--listen"), "{port}");
    host.client().fetch("/readyz").expect(200);
}

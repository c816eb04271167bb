//! All hosts stop under load, and start with the current binary.
//!
//! `cargo xtask soak --upgrade` begins with 0.5.0, from `GRANARY_PREVIOUS_BIN`, and then every mix of the two releases
//! must be refused as well. Other runs have no such binary, and begin with the current one.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use granary_tests::postgres::{self, Postgres};
use granary_tests::{Cluster, Host, Request, built, cli, wait};

use super::{Load, executables, member, start_on};

const REMEDY: &str = "stop all hosts, replace the binary on each, then start them";

#[test]
fn slow_a_cluster_loses_nothing() {
    let previous = built::previous();
    let mut cluster = start_on(&previous.clone().unwrap_or_else(built::granary), &[]);
    let mut load = Load::start(&cluster);
    if let Some(previous) = &previous {
        assert_no_restart_from(previous, &cluster);
        let mut newcomer = member();
        newcomer.join_with(&cluster.token());
        assert_refused(&mut newcomer, REMEDY);
        // A host that is upgraded alone is refused, and can go back.
        let host = &mut cluster.hosts[0];
        assert!(host.stop().success());
        assert_refused_unchanged(host, &built::granary(), REMEDY);
        host.set_binary(previous);
        host.start_again();
        load.serve(&cluster);
    }

    // One is killed, so that the new binary also replays a log.
    cluster.hosts[0].kill();
    for host in &mut cluster.hosts[1..] {
        assert!(host.stop().success());
    }
    start_current(&mut cluster.hosts);
    load.serve(&cluster);

    if let Some(previous) = &previous {
        assert_no_restart_into(previous, &cluster);
        let host = &mut cluster.hosts[0];
        host.kill();
        assert_refused_unchanged(host, previous, "written by a newer release");
        start_current(&mut cluster.hosts[..1]);
        load.serve(&cluster);
    }
    load.check(&cluster);
}

#[test]
fn slow_a_cluster_on_postgres_loses_nothing() {
    if !postgres::is_there("compatibility::full_stop_upgrade") {
        return;
    }
    let (previous, server) = (built::previous(), Postgres::start().pooled());
    let database = server.create();
    let flags = ["--storage", &server.url(&database)];
    let mut cluster = start_on(&previous.clone().unwrap_or_else(built::granary), &flags);
    let mut load = Load::start(&cluster);
    if let Some(previous) = &previous {
        assert_no_restart_from(previous, &cluster);
        // A host that is upgraded alone is refused, and can go back.
        let other = cluster.id(1);
        let host = &mut cluster.hosts[0];
        assert!(host.stop().success());
        let said = assert_refused_unchanged(host, &built::granary(), REMEDY);
        assert!(said.contains(&other), "{said}");
        host.set_binary(previous);
        host.start_again();
        load.serve(&cluster);
    }

    let path = "counter/frozen/add";
    assert_eq!(cluster.hosts[0].served(path, "[1]").integer(), 1);
    let holder = cluster.holder("counter/frozen");
    cluster.hosts.swap(holder, 2);
    let frozen_id = cluster.id(2);
    cluster.freeze(2, true);
    let mut client = cluster.hosts[2].client();
    let add = Request::new("POST", format!("/v1/grains/{path}")).header("granary-timeout", "5s");
    client.write(&add.body("[1]")).unwrap();
    for host in &mut cluster.hosts[..2] {
        assert!(host.stop().success());
    }
    start_current(&mut cluster.hosts[..2]);

    // No new host has taken the grain, so only the schema keeps its old owner from committing.
    cluster.freeze(2, false);
    let reply = client.read().unwrap();
    if let Some(previous) = &previous {
        assert!(reply.status >= 500, "{}", reply.text());
        cluster.hosts[2].has_logged("does not exist");
        let enrolled = format!(r"SELECT count(*) FROM granary.hosts WHERE host = '\x{frozen_id}'");
        assert_eq!(server.sql(&database, &enrolled), "0");
        assert_eq!(cluster.hosts[0].served("counter/frozen/get", "[]").integer(), 1);
        let mut newcomer = Host::prepared(&flags).compiling();
        newcomer.set_binary(previous);
        assert_refused(&mut newcomer, "its schema has version 2");
    }
    cluster.hosts[2].kill();
    start_current(&mut cluster.hosts[2..]);
    load.serve(&cluster);
    load.check(&cluster);
}

/// Starts the hosts at the same time, as each may wait for the others.
fn start_current(hosts: &mut [Host]) {
    std::thread::scope(|scope| {
        for host in hosts {
            host.set_binary(&built::granary());
            scope.spawn(|| host.start_again());
        }
    });
}

/// Returns what the host has logged in this attempt.
fn assert_refused(host: &mut Host, why: &str) -> String {
    let logged = host.log().len();
    host.try_start().expect_err("the host must not start");
    wait::until(why, || {
        Some(host.log().split_off(logged)).filter(|said| said.contains(why))
    })
}

/// Like [`assert_refused`] with `binary`, which must leave the host's directory as it is.
fn assert_refused_unchanged(host: &mut Host, binary: &Path, why: &str) -> String {
    let before = contents(&host.data());
    host.set_binary(binary);
    let said = assert_refused(host, why);
    assert_eq!(
        contents(&host.data()),
        before,
        "the refused host has changed its directory"
    );
    said
}

/// Neither release's command line takes hosts of 0.5.0 to the current binary.
fn assert_no_restart_from(previous: &Path, cluster: &Cluster) {
    let current = built::granary();
    for command_line in [&current, previous] {
        assert_no_restart(cluster, command_line, &current, REMEDY);
    }
}

fn assert_no_restart_into(previous: &Path, cluster: &Cluster) {
    assert_no_restart(cluster, &built::granary(), previous, "newer release");
}

fn assert_no_restart(cluster: &Cluster, command_line: &Path, binary: &Path, why: &str) {
    let starts = || {
        Vec::from_iter(
            cluster
                .hosts
                .iter()
                .map(|host| host.log().matches("granary ready").count()),
        )
    };
    let before = (executables(cluster), starts());
    for verb in ["restart", "rollout"] {
        let mut command = Command::new(command_line);
        command.args([verb, "--binary"]).arg(binary);
        let refused = cli::run(command.arg("--data").arg(cluster.hosts[0].data()));
        assert!(refused.expect(1).stderr.contains(why), "{verb}: {refused:?}");
    }
    assert_eq!((executables(cluster), starts()), before);
}

/// The hash of each regular file below `directory`.
fn contents(directory: &Path) -> BTreeMap<PathBuf, blake3::Hash> {
    let mut found = BTreeMap::new();
    for path in std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            found.extend(contents(&path));
        } else if path.is_file() {
            found.insert(path.clone(), blake3::hash(&std::fs::read(path).unwrap()));
        }
    }
    found
}

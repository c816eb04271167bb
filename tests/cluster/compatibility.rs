//! Released data directories in a cluster, and rolling upgrades from a release. See docs/compatibility.md.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use granary_tests::cluster::prepared_member;
use granary_tests::releases::{self, keyed_call};
use granary_tests::seed::{self, Random};
use granary_tests::{Cluster, Host, built, cli, courier, port, query, soak, wait};
use serde_json::json;

use crate::repeaters::{self, Done, Repeaters};
use crate::targets::Targets;
use crate::writers::{self, Writers};

#[test]
fn hosts_join_a_released_directory_and_take_over_its_grains() {
    for release in releases::all().iter().rev() {
        // This fixture has both a checkpoint and a log to replay.
        let mut fixture = release.unpack("killed");
        let mut cluster = Cluster::of(member);
        fixture.install("data", &cluster.hosts[0]);
        cluster.hosts[0].start_again();
        // The others join a host that is in use, but most grains stay as the release wrote them.
        for path in ["counter/k39/get", "counter/k0/get", "bank/b0/balance", "probe/big/get"] {
            releases::get(&cluster.hosts[0], &format!("/v1/grains/{path}"));
        }
        cluster.admit(member());
        cluster.admit(member());
        cluster.settle();
        fixture.check(&cluster.hosts[1]);
        fixture.write(&cluster.hosts[1]);
        assert!(cluster.hosts[0].stop().success());
        fixture.check(&cluster.hosts[2]);
        fixture.check_repeats(&cluster.hosts[2]);
    }
}

#[test]
fn released_clusters_open_whole() {
    // The first release has no cluster fixture. The journal's unit tests cover its format.
    for release in &releases::all()[1..] {
        let mut fixture = release.unpack("cluster");
        // All addresses differ from the recorded ones, so the hosts find each other through seeds.
        let addresses = [port::own(), port::own(), port::own()];
        let restore = |at: usize| {
            let [one, other] = [1, 2].map(|step| addresses[(at + step) % 3].to_string());
            let host = prepared_member(addresses[at], &["--seed", &one, "--seed", &other]);
            fixture.install(&format!("host-{at}"), &host);
            host
        };
        let mut cluster = Cluster::of(|| restore(0));
        cluster.hosts[0].start_again();
        for mut host in [restore(1), restore(2)] {
            host.start_again();
            cluster.hosts.push(host);
        }
        cluster.settle();
        fixture.check(&cluster.hosts[0]);
        fixture.write(&cluster.hosts[0]);
        fixture.check(&cluster.hosts[1]);
        fixture.check_repeats(&cluster.hosts[1]);
    }
}

#[test]
fn rolling_upgrade_by_rollout() {
    let done = upgrade_under_load(|cluster, current, _| {
        cli::granary(&cluster.hosts[0], &["rollout", "--binary", current.to_str().unwrap()]).ok();
    });
    // Listeners stay open during a rollout, so on an idle machine clients do not even have to retry.
    soak::measured(
        &format!("{} retries during the rollout", done.repeats),
        done.repeats == 0,
    );
}

#[test]
fn slow_rolling_upgrade_by_stop_and_start() {
    upgrade_under_load(|cluster, current, serve| {
        for at in 0..cluster.hosts.len() {
            let host = &mut cluster.hosts[at];
            assert!(host.stop().success());
            host.set_binary(current);
            host.start_again();
            serve(cluster);
        }
    });
}

/// Runs `upgrade` on three hosts of the previous release, and checks that every keyed call succeeds exactly once.
///
/// `upgrade` receives the current binary and a function that waits until the cluster has settled and served more calls.
fn upgrade_under_load(upgrade: impl FnOnce(&mut Cluster, &Path, &dyn Fn(&Cluster))) -> Done {
    // A copy has its own path, so the switch is visible even if both binaries are the same. `cp` makes it because a
    // file that this process had open for writing during another thread's fork cannot be executed.
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let previous = directory.path().canonicalize().unwrap().join("granary");
    cli::run(Command::new("cp").arg(built::previous()).arg(&previous)).ok();
    let current = built::granary().canonicalize().unwrap();
    let mut cluster = start_on(&previous);
    assert_eq!(executables(&cluster), [previous.as_path(); 3]);

    let mut random = Random::new(seed::of_this_run());
    let targets = Arc::new(Targets::new(&cluster));
    let repeaters = Repeaters::start(&targets, (4, 6), wait::PATIENCE, &mut random);
    let writers = Writers::start_at(targets.clone(), 1, 6, &mut random);
    // A cluster of 8bdc53f has no format level, and refuses these features until its last host is upgraded.
    let has_features = cluster.hosts[0].view()["cluster"]["format_level"].is_u64();
    let rounds = Cell::new(0);
    let serve = |cluster: &Cluster| {
        targets.take(cluster);
        cluster.settle();
        writers.until_acknowledged(soak::or(30, 1_000));
        // The previous release ran this call. Every later mix of binaries must return its cached reply.
        for host in &cluster.hosts {
            assert_eq!(keyed_call(host, "counter/once/add", "[1]", "once").integer(), 1);
        }
        if has_features {
            rounds.set(rounds.get() + 1);
            check_features(cluster, rounds.get());
        }
    };
    serve(&cluster);
    upgrade(&mut cluster, &current, &serve);
    serve(&cluster);
    assert_eq!(executables(&cluster), [current.as_path(); 3]);

    let ledger = writers.stop();
    let done = repeaters.done();
    println!("{} keyed calls, {} retries", done.answered, done.repeats);
    repeaters::check(&cluster, &done);
    writers::check(&cluster, ledger);
    done
}

/// Has every host use the features that need other hosts, so that their RPCs cross between releases in both directions.
///
/// `round` counts the calls of this function from 1.
fn check_features(cluster: &Cluster, round: usize) {
    for (at, host) in cluster.hosts.iter().enumerate() {
        let message = courier::send(&format!("counter/sent-{at}/add"), json!([1]));
        releases::send(host, &message.header("idempotency-key", &round.to_string())).expect(202);
        cli::granary(
            host,
            &["config", "set", "counter", &format!("by-{at}"), &round.to_string()],
        )
        .ok();
    }
    let values = json!({ "by-0": round.to_string(), "by-1": round.to_string(), "by-2": round.to_string() });
    for host in &cluster.hosts {
        wait::until_equal("the configuration is replicated", values.clone(), || {
            host.owner().fetch("/v1/config/counter").value()["values"].take()
        });
        let sum = json!({ "value": 3 * round, "count": 3 });
        wait::until_equal("a query finds every message delivered", vec![sum], || {
            query::ask(&mut host.client(), "counter/get?reduce=sum&prefix=sent-&deadline=30s").0
        });
        assert_eq!(releases::get(host, "/v1/dead-letters")["dead_letters"], json!([]));
        for at in 0..cluster.hosts.len() {
            let status = releases::get(host, &format!("/v1/grains/counter/sent-{at}?effects=true&state=true"));
            assert_eq!(status["state"], json!({ "value": round }));
            let peer = releases::get(host, &format!("/v1/cluster/hosts/{}", cluster.id(at)));
            assert_eq!(peer["ready"], true);
        }
    }
}

/// Three hosts on `binary`, with the counter of the oldest release that can be upgraded host by host. An older host need
/// not accept a newer SDK's modules.
fn start_on(binary: &Path) -> Cluster {
    let prepare = || {
        let mut host = member().compiling();
        host.set_binary(binary);
        host
    };
    let counter = releases::all()[1].unpack("stopped").module("counter");
    let mut cluster = Cluster::of(prepare);
    cluster.hosts[0].start_again();
    cluster.hosts[0].client().deploy("counter", &counter).expect(201);
    cluster.admit(prepare());
    cluster.admit(prepare());
    cluster.settle();
    wait::until_equal("every host has the type", true, || {
        cluster
            .running()
            .all(|host| host.client().fetch("/v1/modules/counter").status == 200)
    });
    cluster
}

fn member() -> Host {
    prepared_member(port::own(), &[])
}

fn executables(cluster: &Cluster) -> Vec<PathBuf> {
    let executable = |host: &Host| std::fs::read_link(format!("/proc/{}/exe", host.pid())).unwrap();
    cluster.hosts.iter().map(executable).collect()
}

//! Released data directories in a cluster, and upgrades under load. See docs/compatibility.md.

mod full_stop_upgrade;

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
fn a_rollout_takes_every_host_to_the_new_binary_under_load() {
    // A copy has its own path, so the switch is visible. `cp` makes it because a file that this process had open for
    // writing during another thread's fork cannot be executed.
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let copy = directory.path().canonicalize().unwrap().join("granary");
    cli::run(Command::new("cp").arg(built::granary()).arg(&copy)).ok();
    let current = built::granary().canonicalize().unwrap();
    let cluster = start_on(&copy, &[]);
    assert_eq!(executables(&cluster), [copy.as_path(); 3]);

    let mut load = Load::start(&cluster);
    cli::granary(&cluster.hosts[0], &["rollout", "--binary", current.to_str().unwrap()]).ok();
    load.serve(&cluster);
    assert_eq!(executables(&cluster), [current.as_path(); 3]);
    let done = load.check(&cluster);
    // Listeners stay open during a rollout, so on an idle machine clients do not even have to retry.
    soak::measured(
        &format!("{} retries during the rollout", done.repeats),
        done.repeats == 0,
    );
}

/// Clients that keep writing during an upgrade, with and without idempotency keys.
struct Load {
    targets: Arc<Targets>,
    repeaters: Repeaters,
    writers: Writers,
    rounds: usize,
}

impl Load {
    /// Returns once the cluster has served some calls.
    fn start(cluster: &Cluster) -> Load {
        let mut random = Random::new(seed::of_this_run());
        let targets = Arc::new(Targets::new(cluster));
        let mut load = Load {
            // A call waits throughout a full stop.
            repeaters: Repeaters::start(&targets, (4, 6), 4 * wait::PATIENCE, &mut random),
            writers: Writers::start_at(targets.clone(), 1, 6, &mut random),
            targets,
            rounds: 0,
        };
        load.serve(cluster);
        load
    }

    /// Waits until the hosts that run now have settled and served more calls.
    fn serve(&mut self, cluster: &Cluster) {
        self.targets.take(cluster);
        cluster.settle();
        self.writers.until_acknowledged(soak::or(30, 1_000));
        // The first binary ran this call, and later ones must return its cached reply.
        for host in &cluster.hosts {
            assert_eq!(keyed_call(host, "counter/once/add", "[1]", "once").integer(), 1);
        }
        self.rounds += 1;
        check_features(cluster, self.rounds);
    }

    /// Stops the clients, and checks that no acknowledged call is lost and that every keyed call ran exactly once.
    fn check(self, cluster: &Cluster) -> Done {
        let ledger = self.writers.stop();
        let done = self.repeaters.done();
        println!("{} keyed calls, {} retries", done.answered, done.repeats);
        repeaters::check(cluster, &done);
        writers::check(cluster, ledger);
        done
    }
}

/// Has every host use the features that need other hosts, on top of what earlier rounds have stored.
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

/// Three hosts on `binary`, with the counter of 0.5.0, which need not accept a newer SDK's modules.
fn start_on(binary: &Path, flags: &[&str]) -> Cluster {
    let prepare = || {
        let mut host = prepared_member(port::own(), flags).compiling();
        // Clients keep calling a host that is stopped, so no other test's host may get its port.
        host.add_flags(&["--listen", &port::own().to_string()]);
        host.set_binary(binary);
        host
    };
    let counter = releases::with_applications()[0].unpack("stopped").module("counter");
    let mut cluster = Cluster::of(prepare);
    cluster.hosts[0].start_again();
    // 0.5.0 refuses the parameter that allows this module today.
    let deployed = match built::previous().filter(|previous| previous == binary) {
        Some(_) => cluster.hosts[0].client().deploy("counter", &counter),
        None => releases::deploy(&cluster.hosts[0], "counter", &counter),
    };
    deployed.expect(201);
    for mut host in [prepare(), prepare()] {
        if flags.contains(&"--storage") {
            host.take_machine_code_of(&cluster.hosts[0]);
            host.start_again();
            cluster.hosts.push(host);
        } else {
            cluster.admit(host);
        }
    }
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

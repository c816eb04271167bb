//! A restart of all hosts, one after the other, as for a new release: callers who repeat their requests don't notice.

use std::sync::Arc;
use std::time::Duration;

use granary_tests::cli::granary;
use granary_tests::host::signal;
use granary_tests::seed::{self, Random};
use granary_tests::{Cluster, Host, built, soak, wait};

use crate::repeaters::{self, Repeaters};
use crate::targets::Targets;
use crate::writers::{self, Writers};

/// The usual deadline of a call: so long a client repeats the call under its key.
const DEADLINE: Duration = Duration::from_secs(10);
/// A caller of a host that restarts waits for the next program. The bar is for a quiet machine.
const LONGEST: Duration = Duration::from_secs(3);

/// The host's grains go to the others meanwhile, and its own callers wait.
#[test]
fn the_program_of_a_host_is_replaced_and_no_call_of_the_others_clients_fails() {
    let mut random = Random::new(seed::of_this_run());
    let cluster = Cluster::start(3);
    cluster.deploy("counter");
    let targets = Arc::new(Targets::new(&cluster));
    let writers = Writers::start_at(targets.clone(), 4, 8, &mut random);
    writers.until_acknowledged(100);
    for host in &cluster.hosts {
        let at = cluster
            .hosts
            .iter()
            .position(|other| other.pid() == host.pid())
            .unwrap();
        targets.spare(&cluster, at);
        writers.until_all_get_on(2);
        host.restart();
        cluster.settle();
        writers.until_all_get_on(5);
        assert_eq!(writers.failures(), [""; 0]);
    }
    writers::check(&cluster, writers.stop());
}

/// Otherwise the others would look for the grains where the directory says, two hosts would activate one, and its caller
/// wouldn't know what came of the call.
#[test]
fn slow_a_host_that_restarts_is_there_until_the_others_have_taken_its_grains() {
    /// Enough for the host to have let its grains go, and too little for the others to seem dead.
    const STANDSTILL: Duration = Duration::from_secs(1);
    /// Enough that the host has some, whatever its random ID.
    const GRAINS: usize = 60;
    let cluster = Cluster::start(3);
    cluster.deploy("counter");
    add(&cluster, 0, 0..GRAINS, 1);
    let held = (0..GRAINS).find(|grain| cluster.holder(&format!("counter/{grain}")) == 0);
    // Only grains that were called lately go to other hosts, so one of this host's is called last.
    let others = (0..GRAINS).filter(|grain| Some(*grain) != held);
    add(&cluster, 0, others.chain([held.unwrap()]), 2);
    let all_others = |sent: &str| cluster.hosts[1..].iter().for_each(|other| signal(other.pid(), sent));
    let restarting = &cluster.hosts[0];
    all_others("STOP");
    let log = std::thread::scope(|scope| {
        let order = scope.spawn(|| _ = restarting.order_restart(None).expect(202));
        std::thread::sleep(STANDSTILL);
        let log = restarting.log();
        all_others("CONT");
        order.join().unwrap();
        log
    });
    assert!(!log.contains("stopping"), "{log}");
    restarting.next_program();
    cluster.settle();
    add(&cluster, 0, 0..GRAINS, 3);
}

#[test]
fn slow_no_call_under_a_key_fails_during_a_rollout() {
    let mut random = Random::new(seed::of_this_run());
    let cluster = Cluster::start(3);
    cluster.deploy("counter");
    fill(&cluster, soak::or(0, 60_000));
    let targets = Arc::new(Targets::new(&cluster));
    let repeaters = Repeaters::start(&targets, (4, 6), DEADLINE, &mut random);
    let binary = built::granary();
    let rollout = granary(&cluster.hosts[0], &["rollout", "--binary", binary.to_str().unwrap()]);
    targets.end();
    let done = repeaters.done();
    println!("{}", rollout.ok());
    let figures = format!(
        "a rollout: {} calls, {} requests repeated; the longest call took {:?}",
        done.answered, done.repeats, done.longest
    );
    soak::measured(&figures, done.repeats == 0 && done.longest < LONGEST);
    assert_eq!(rollout.ok().lines().count(), 3);
    repeaters::check(&cluster, &done);
}

/// Has so many more grains in memory, spread over the hosts.
fn fill(cluster: &Cluster, grains: usize) {
    std::thread::scope(|scope| {
        for (at, host) in cluster.hosts.iter().enumerate() {
            scope.spawn(move || {
                let mut client = host.client();
                for grain in (at..grains).step_by(cluster.hosts.len()) {
                    client.call(&format!("counter/more-{grain}/add"), "[1]").expect(200);
                }
            });
        }
    });
}

#[test]
fn slow_a_rollout_ends_at_the_first_host_that_does_not_take_the_program() {
    let cluster = Cluster::start(2);
    let program = built::spoilt(cluster.hosts[0].scratch(), "--memory-limit nonsense");
    for (binary, why) in [
        ("/bin/true", "cannot take over"),
        (&program, "the new binary failed to start"),
    ] {
        let rollout = granary(&cluster.hosts[0], &["rollout", "--binary", binary]);
        let said = &rollout.expect(1).stderr;
        assert!(said.contains(why), "{said}");
        assert!(
            said.contains("0 hosts were restarted before it, 1 were skipped"),
            "{said}"
        );
        cluster.settle();
    }
}

/// Adds one to each grain by way of the host `at`. All have the `value` then.
fn add(cluster: &Cluster, at: usize, grains: impl IntoIterator<Item = usize>, value: i64) {
    let mut client = cluster.hosts[at].client();
    for grain in grains {
        let reply = client.call(&format!("counter/{grain}/add"), "[1]");
        assert_eq!(reply.expect(200).integer(), value, "grain {grain} by host {at}");
    }
}

/// A grain that was called on another host meanwhile has a newer state than the one in memory.
#[test]
fn slow_a_host_of_a_cluster_goes_on_with_the_memories_of_grains_that_nobody_has_called_since() {
    const GRAINS: usize = 60;
    /// Grains that were called later go to other hosts.
    const LATELY: Duration = Duration::from_millis(2_500);
    let cluster = Cluster::start(3);
    cluster.deploy("counter");
    add(&cluster, 0, 0..GRAINS, 1);
    let held = (0..GRAINS).filter(|grain| cluster.holder(&format!("counter/{grain}")) == 0);
    let (called, quiet): (Vec<_>, Vec<_>) = held.enumerate().partition(|(place, _)| place % 2 == 0);
    let [called, quiet] = [called, quiet].map(|grains| grains.into_iter().map(|(_, grain)| grain).collect::<Vec<_>>());
    std::thread::sleep(LATELY);
    let ordered = cluster.hosts[0].order_restart(None);
    assert_eq!(ordered.expect(202).json()["keeps_memories"], true);
    add(&cluster, 1, called.iter().copied(), 2);
    cluster.hosts[0].next_program();
    cluster.settle();
    add(&cluster, 1, quiet.iter().copied(), 2);
    let [resumed, left] = memories(&cluster.hosts[0]);
    println!("{resumed} grains went on with their memories, {left} are on other hosts");
    assert!(resumed >= quiet.len() as f64 && left > 0.0);
    // They come back, to a host that still has their older memories.
    for at in [1, 2] {
        cluster.hosts[at].restart();
        cluster.settle();
    }
    add(&cluster, 0, called.into_iter().chain(quiet), 3);
    let now = memories(&cluster.hosts[0]);
    assert!(now[0] == resumed && now[1] < left, "{now:?}");
}

/// How many grains went on with the memories that the host's last program had left, and how many haven't been called.
fn memories(host: &Host) -> [f64; 2] {
    ["granary_resumed_total", "granary_handed_over_grains"].map(|name| host.metric(name).unwrap())
}

#[test]
fn slow_memories_that_a_restart_has_kept_go_on_in_a_cluster_founded_later() {
    /// Hosts' IDs are random. The first host keeps none of so many grains in one run of 10^10.
    const GRAINS: usize = 60;
    let mut cluster = Cluster::start_first(&[]);
    cluster.deploy("counter");
    add(&cluster, 0, 0..GRAINS, 1);
    cluster.hosts[0].restart();
    cluster.join();
    cluster.join();
    cluster.settle();
    (0..3).for_each(|at| add(&cluster, at, 0..GRAINS, at as i64 + 2));
    let [resumed, left] = memories(&cluster.hosts[0]);
    println!("{resumed} grains went on with their memories, {left} are on other hosts");
    let held = (0..GRAINS).filter(|grain| cluster.holder(&format!("counter/{grain}")) == 0);
    let held = held.count() as f64;
    assert!(held > 0.0);
    assert_eq!([resumed, left], [held, GRAINS as f64 - held]);
}

#[test]
fn slow_all_hosts_restart_in_turn_and_no_call_under_a_key_fails() {
    /// Hashing leaves none of three hosts without any of so many, but for one run in a million.
    const GRAINS: usize = 36;
    let mut random = Random::new(seed::of_this_run());
    let mut cluster = Cluster::start(3);
    for guest in ["counter", "probe-volatile", "probe-relaxed"] {
        cluster.deploy(guest);
    }
    // State that isn't committed with each reply is written when its host stops in peace.
    let kept = ["probe-volatile", "probe-relaxed"];
    for number in 0..GRAINS {
        for kind in kept {
            let path = format!("{kind}/k{number}/add");
            cluster.hosts[number % 3]
                .client()
                .call(&path, &format!("[{}]", number + 1))
                .expect(200);
        }
    }
    let holders = (0..GRAINS).map(|number| cluster.holder(&format!("probe-volatile/k{number}")));
    assert_eq!(
        holders.collect::<std::collections::BTreeSet<_>>().len(),
        3,
        "each host has some"
    );
    let targets = Arc::new(Targets::new(&cluster));
    let repeaters = Repeaters::start(&targets, (4, 6), DEADLINE, &mut random);
    let writers = Writers::start_at(targets.clone(), 2, 6, &mut random);
    writers.until_acknowledged(200);
    for at in 0..3 {
        assert!(cluster.hosts[at].stop().success());
        cluster.hosts[at].start_again();
        targets.take(&cluster);
        cluster.settle();
        writers.until_acknowledged(200);
    }
    let ledger = writers.stop();
    let done = repeaters.done();
    println!(
        "{} calls, {} requests repeated; the longest call took {:?}",
        done.answered, done.repeats, done.longest
    );
    repeaters::check(&cluster, &done);
    writers::check(&cluster, ledger);
    for number in 0..GRAINS {
        for kind in kept {
            let mut client = cluster.hosts[(number + 1) % 3].client();
            let value = wait::until("a grain can be read", || {
                let reply = client.call(&format!("{kind}/k{number}/get"), "[]");
                (reply.status == 200).then(|| reply.integer())
            });
            assert_eq!(value, number as i64 + 1, "{kind}/k{number}");
        }
    }
}

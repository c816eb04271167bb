//! The faults. Network faults affect only the traffic between hosts, so clients can still reach every host.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use granary_tests::flip::flip_in;
use granary_tests::network::Network;
use granary_tests::seed::Random;
use granary_tests::{Host, Request, built, disk};

use crate::outage::{LIMIT, Reach};
use crate::probes::GUEST;
use crate::testbed::{Testbed, cluster_port, members};

/// One way to disturb a cluster. Its functions panic if the cluster does not do what they ask.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fault {
    pub(crate) name: &'static str,
    /// Runs before the hosts start.
    pub(crate) prepare: fn(&mut Testbed<'_>),
    /// Starts the fault, and returns which hosts can work together while it lasts.
    pub(crate) inject: fn(&mut Testbed<'_>) -> Reach,
    /// The time between injecting and healing.
    pub(crate) hold: Duration,
    /// Ends the fault. Afterwards all running hosts must serve every grain.
    pub(crate) heal: fn(&mut Testbed<'_>),
    /// Whether it is only for PostgreSQL, or only for embedded storage.
    pub(crate) needs_postgres: Option<bool>,
}

pub(crate) const FAULTS: [Fault; 26] = [
    Fault::new("majority", partition, restore_network),
    Fault::new("bridge", bridge, restore_network),
    Fault::new("one-way", one_way, restore_network),
    Fault::new("deaf", deaf, restore_network),
    Fault::new("long-partition", long_partition, restore_network)
        .prepared(|testbed| testbed.set_flags(&["--cluster-remove-after", "5s"]))
        .with_postgres(false),
    Fault::new("loss", loss, restore_network),
    Fault::new("pause", pause, |testbed| {
        testbed.cluster.freeze(testbed.order[0], false)
    }),
    Fault::new("kill", kill_minority, start_killed),
    Fault::new("kill-all", kill_all, start_killed).brief(),
    Fault::new("restart", restart, |_| {}).brief(),
    Fault::new("join", join, |_| {})
        .prepared(|testbed| testbed.add_spare())
        .brief(),
    Fault::new("drain", drain, stop_drained).brief(),
    Fault::new("deploy", deploy, |_| {}).brief(),
    Fault::new("low-disk", |testbed| fill_disk(testbed, LOW_FREE_BYTES), restore_disk)
        .prepared(|testbed| testbed.mount(testbed.order[0], DISK_BYTES))
        .with_postgres(false),
    Fault::new("full-disk", |testbed| fill_disk(testbed, 0), restore_full_disk)
        .prepared(|testbed| testbed.mount(testbed.order[0], DISK_BYTES))
        .with_postgres(false),
    Fault::new("hung-disk", |testbed| slow_disk(testbed, disk::HUNG), heal_disk)
        .prepared(prepare_disk)
        .with_postgres(false),
    Fault::new(
        "slow-disk",
        |testbed| slow_disk(testbed, Duration::from_secs(5)),
        heal_disk,
    )
    .prepared(prepare_disk)
    .with_postgres(false),
    Fault::new("torn-sectors", tear_sectors, start_killed)
        .with_postgres(false)
        .brief(),
    Fault::new("flip", flip_running, await_repairs)
        .prepared(|testbed| testbed.set_flags(&["--scrub-interval", "2s"]))
        .with_postgres(false),
    Fault::new("flip-stopped", flip_stopped, start_killed)
        .prepared(|testbed| testbed.set_flags(&["--cluster-remove-after", "5s"]))
        .with_postgres(false)
        .brief(),
    Fault::new(
        "clock-step",
        |testbed| step_clock(testbed, 3600),
        |testbed| _ = step_clock(testbed, 0),
    )
    .prepared(|testbed| testbed.cluster.hosts[testbed.order[0]].bend_clock()),
    Fault::new("delay", delay, |testbed| {
        testbed.cluster.network.iter().for_each(Network::heal)
    })
    .prepared(|testbed| testbed.use_relay())
    .with_postgres(false),
    Fault::new("remove", remove, |_| {}).with_postgres(false).brief(),
    Fault::new("wipe", wipe_all_but_one, start_killed).with_postgres(true),
    Fault::new("kill-database", kill_database, |testbed| {
        testbed.database().primary.start_again()
    })
    .with_postgres(true),
    Fault::new("failover", kill_database, promote_standby)
        .with_postgres(true)
        .brief(),
];

const LOSS_PERCENT: u32 = 20;
/// The size of the disk that runs low. A tmpfs takes memory only for its contents.
const DISK_BYTES: u64 = 2 << 30;
/// Less than the hosts' reserve of 256 MiB, but enough that no write fails.
const LOW_FREE_BYTES: u64 = 128 << 20;

impl Fault {
    /// A fault that outlasts the outage limit, so that healing cannot hide a failover that never happens.
    const fn new(name: &'static str, inject: fn(&mut Testbed<'_>) -> Reach, heal: fn(&mut Testbed<'_>)) -> Fault {
        Fault {
            name,
            prepare: |_| {},
            inject,
            hold: LIMIT.saturating_add(Duration::from_secs(2)),
            heal,
            needs_postgres: None,
        }
    }

    const fn with_postgres(self, is_needed: bool) -> Fault {
        Fault {
            needs_postgres: Some(is_needed),
            ..self
        }
    }

    const fn prepared(self, prepare: fn(&mut Testbed<'_>)) -> Fault {
        Fault { prepare, ..self }
    }

    /// For a fault that leaves the cluster nothing to route around once it is injected.
    const fn brief(self) -> Fault {
        Fault {
            hold: Duration::from_secs(2),
            ..self
        }
    }
}

/// Separates the largest possible minority from the majority.
fn partition(testbed: &mut Testbed<'_>) -> Reach {
    let (minority, majority) = split(testbed);
    testbed.namespace.drop_packets(&between(&minority, &majority));
    match testbed.database {
        // A host may reach none of those that keep a grain's part of the directory.
        Some(_) => Reach(vec![majority]),
        None => Reach(vec![minority, majority]),
    }
}

/// Separates two halves, except for one host that reaches both.
fn bridge(testbed: &mut Testbed<'_>) -> Reach {
    let (left, rest) = split(testbed);
    testbed.namespace.drop_packets(&between(&left, &rest[1..]));
    everyone(testbed)
}

/// Breaks one direction of one link.
fn one_way(testbed: &mut Testbed<'_>) -> Reach {
    let order = &testbed.order;
    testbed.namespace.drop_packets(&from_to(&order[..1], &order[1..2]));
    everyone(testbed)
}

/// One host can send to all others but receives nothing.
fn deaf(testbed: &mut Testbed<'_>) -> Reach {
    let (victim, others) = testbed.order.split_at(1);
    testbed.namespace.drop_packets(&from_to(others, victim));
    Reach(vec![others.to_vec()])
}

/// A partition that outlasts `--cluster-remove-after`.
fn long_partition(testbed: &mut Testbed<'_>) -> Reach {
    let reach = partition(testbed);
    // A cluster keeps its last three hosts, because their replicas have nowhere else to go.
    if testbed.order.len() > 3 {
        let witness = split(testbed).1[0];
        testbed.wait_until("the majority has removed a host", |testbed| {
            members(&testbed.cluster.hosts[witness].view()).len() < testbed.order.len()
        });
    }
    reach
}

fn loss(testbed: &mut Testbed<'_>) -> Reach {
    let rule = format!("meta l4proto udp numgen random mod 100 < {LOSS_PERCENT}");
    testbed.namespace.drop_packets(&[rule]);
    everyone(testbed)
}

fn restore_network(testbed: &mut Testbed<'_>) {
    assert!(testbed.namespace.has_dropped_packets(), "the rules matched no packet");
    testbed.namespace.drop_packets(&[]);
}

fn pause(testbed: &mut Testbed<'_>) -> Reach {
    testbed.cluster.freeze(testbed.order[0], true);
    Reach(vec![testbed.order[1..].to_vec()])
}

fn kill_minority(testbed: &mut Testbed<'_>) -> Reach {
    for host in split(testbed).0 {
        testbed.cluster.hosts[host].kill();
    }
    everyone(testbed)
}

fn kill_all(testbed: &mut Testbed<'_>) -> Reach {
    testbed.cluster.hosts.iter_mut().for_each(Host::kill);
    everyone(testbed)
}

fn wipe_all_but_one(testbed: &mut Testbed<'_>) -> Reach {
    for &host in &testbed.order[1..] {
        let (hosts, survivor) = (&mut testbed.cluster.hosts, testbed.order[0]);
        hosts[host].kill();
        hosts[host].wipe();
        hosts[host].take_machine_code_of(&hosts[survivor]);
    }
    everyone(testbed)
}

fn kill_database(testbed: &mut Testbed<'_>) -> Reach {
    testbed.database().primary.kill();
    Reach(Vec::new())
}

fn promote_standby(testbed: &mut Testbed<'_>) {
    testbed.database().standby.promote();
}

fn start_killed(testbed: &mut Testbed<'_>) {
    for &host in &testbed.order {
        let host = &mut testbed.cluster.hosts[host];
        if !host.is_running() {
            host.start_again();
        }
    }
}

/// A planned restart of each host in turn.
fn restart(testbed: &mut Testbed<'_>) -> Reach {
    for &host in &testbed.order {
        testbed.cluster.hosts[host].restart();
        testbed.wait_until("the restarted host is back", Testbed::is_healthy);
    }
    everyone(testbed)
}

fn join(testbed: &mut Testbed<'_>) -> Reach {
    testbed.join(testbed.order.len());
    everyone(testbed)
}

fn drain(testbed: &mut Testbed<'_>) -> Reach {
    let victim = testbed.order[0];
    let host = &testbed.cluster.hosts[victim];
    host.owner()
        .send(&Request::new("POST", "/v1/cluster/drain"))
        .expect(202);
    // The condition on which `granary drain` says that the host can be stopped.
    testbed.wait_until("the host is drained", |testbed| {
        let view = host.view();
        let is_empty = |member: &serde_json::Value| {
            member["host"] == testbed.ids[victim] && member["slots"] == 0 && member["slots_handing_over"] == 0
        };
        view["cluster"]["activations"] == 0 && view["members"].as_array().unwrap().iter().any(is_empty)
    });
    everyone(testbed)
}

fn stop_drained(testbed: &mut Testbed<'_>) {
    let status = testbed.cluster.hosts[testbed.order[0]].stop();
    assert!(status.success(), "the drained host ended with {status}");
}

/// Deploys revisions that every host has to compile, and then rolls them back through another host.
fn deploy(testbed: &mut Testbed<'_>) -> Reach {
    // An upgrade of the second type also renews its row and its unique values. The third has transactions.
    let guests = [GUEST, "member", "teller"];
    let client = |position: usize| testbed.cluster.hosts[testbed.order[position]].client();
    for guest in guests {
        // An empty custom section named `x` changes the module's hash and nothing else.
        let module = [&built::module_bytes(guest)[..], b"\0\x02\x01x"].concat();
        client(0).deploy(guest, &module).expect(201);
    }
    // Lets the clients upgrade their grains.
    std::thread::sleep(Duration::from_secs(3));
    for guest in guests {
        client(1).roll_back(guest).expect(200);
    }
    everyone(testbed)
}

fn fill_disk(testbed: &mut Testbed<'_>, free_bytes: u64) -> Reach {
    let disk = testbed.cluster.hosts[testbed.order[0]].scratch();
    testbed
        .namespace
        .resize(disk, used_bytes(disk) + free_bytes.max(1 << 20));
    // A host exits if a write that it has admitted fails.
    Reach(vec![testbed.order[usize::from(free_bytes == 0)..].to_vec()])
}

fn restore_disk(testbed: &mut Testbed<'_>) {
    let disk = testbed.cluster.hosts[testbed.order[0]].scratch();
    testbed.namespace.resize(disk, DISK_BYTES);
}

fn restore_full_disk(testbed: &mut Testbed<'_>) {
    restore_disk(testbed);
    let host = &mut testbed.cluster.hosts[testbed.order[0]];
    if let Some(status) = host.end() {
        assert_eq!(status.code(), Some(70), "{status}");
        host.start_again();
    }
}

fn prepare_disk(testbed: &mut Testbed<'_>) {
    disk::prepare(&mut testbed.cluster.hosts[testbed.order[0]]);
}

fn slow_disk(testbed: &mut Testbed<'_>, sync: Duration) -> Reach {
    disk::slow_down(&testbed.cluster.hosts[testbed.order[0]], "", sync);
    Reach(vec![testbed.order[1..].to_vec()])
}

fn heal_disk(testbed: &mut Testbed<'_>) {
    let host = &testbed.cluster.hosts[testbed.order[0]];
    disk::heal(host);
    assert_eq!(host.metric("granary_cluster_withdrawals_total"), Some(1.0));
    // It stays away for longer than an outage may last.
    testbed.wait_until("the host has returned", Testbed::is_healthy);
}

/// All hosts lose power in the middle of their appends.
fn tear_sectors(testbed: &mut Testbed<'_>) -> Reach {
    let (reach, mut random) = (kill_all(testbed), Random::new(testbed.order[0] as u64));
    for host in &testbed.cluster.hosts {
        disk::garble_next_sectors(host, &mut random);
    }
    reach
}

/// The files that a running host has, whatever it has stored.
const FLIPPED: [&str; 6] = [
    "log",
    "copy",
    "modules",
    "identity",
    "cluster/identity",
    "cluster/journal",
];

fn flip_running(testbed: &mut Testbed<'_>) -> Reach {
    let data = testbed.cluster.hosts[testbed.order[0]].data();
    FLIPPED.iter().for_each(|kind| _ = flip_in(&data.join(kind)));
    everyone(testbed)
}

fn await_repairs(testbed: &mut Testbed<'_>) {
    testbed.wait_until("the damage is repaired", |testbed| {
        let metric = |name| testbed.cluster.hosts[testbed.order[0]].metric(name).unwrap();
        // A checkpoint may retire the log, the copy or the journal before the scrub reads them.
        metric("granary_damage_found_total") >= 3.0
            && metric("granary_damage_repaired_total") == metric("granary_damage_found_total")
    });
}

/// At its next start, the host sets its directory aside and rejoins.
fn flip_stopped(testbed: &mut Testbed<'_>) -> Reach {
    let host = &mut testbed.cluster.hosts[testbed.order[0]];
    host.kill();
    flip_in(&host.data().join("identity"));
    everyone(testbed)
}

fn step_clock(testbed: &mut Testbed<'_>, seconds: i64) -> Reach {
    testbed.cluster.hosts[testbed.order[0]].set_clock(seconds);
    everyone(testbed)
}

/// Changes the members while each datagram takes 40 ± 20 ms.
fn delay(testbed: &mut Testbed<'_>) -> Reach {
    testbed.cluster.network.iter().for_each(|network| network.delay(20..60));
    drain(testbed);
    stop_drained(testbed);
    everyone(testbed)
}

/// Removes a host without a drain.
fn remove(testbed: &mut Testbed<'_>) -> Reach {
    testbed.cluster.hosts[testbed.order[0]].kill();
    let request = Request::new("DELETE", format!("/v1/cluster/hosts/{}", testbed.ids[testbed.order[0]]));
    testbed.wait_until("the host is removed", |testbed| {
        testbed.cluster.hosts[testbed.order[1]].owner().send(&request).json()["removed"] == true
    });
    everyone(testbed)
}

fn used_bytes(path: &Path) -> u64 {
    let children = std::fs::read_dir(path).into_iter().flatten().flatten();
    let own = path.symlink_metadata().map_or(0, |metadata| metadata.blocks() * 512);
    own + children.map(|child| used_bytes(&child.path())).sum::<u64>()
}

fn everyone(testbed: &Testbed<'_>) -> Reach {
    Reach(vec![testbed.running()])
}

/// The largest minority, and the remaining hosts.
fn split(testbed: &Testbed<'_>) -> (Vec<usize>, Vec<usize>) {
    let (minority, majority) = testbed.order.split_at((testbed.order.len() - 1) / 2);
    (minority.to_vec(), majority.to_vec())
}

fn from_to(senders: &[usize], receivers: &[usize]) -> Vec<String> {
    let mut rules = Vec::new();
    for from in senders.iter().copied().map(cluster_port) {
        let ports = receivers.iter().copied().map(cluster_port);
        rules.extend(ports.map(|to| format!("udp sport {from} udp dport {to}")));
    }
    rules
}

fn between(left: &[usize], right: &[usize]) -> Vec<String> {
    [from_to(left, right), from_to(right, left)].concat()
}

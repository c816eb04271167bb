//! Power cuts that leave noise in the sectors that were being written lose no acknowledged write.

use std::collections::BTreeMap;
use std::os::unix::process::ExitStatusExt;
use std::time::{Duration, Instant};

use granary_tests::seed::{self, Random};
use granary_tests::{Cluster, Host, Request, disk, soak, wait};

use crate::writers::{self, Writers};

/// A cut waits for a sync in one of these directories, since the log would otherwise get nearly all cuts.
const DIRECTORIES: [&str; 6] = ["log", "log", "cluster", "copy", "snapshots", "images"];
const SIGKILL: i32 = 9;
/// After this time, any sync will do.
const DIRECTORY_TIMEOUT: Duration = Duration::from_millis(500);

#[test]
fn one_host_loses_nothing() {
    check_cuts(1);
}

#[test]
fn slow_three_hosts_lose_nothing() {
    check_cuts(3);
}

/// Each cut costs seconds of CPU time, so the thousands are left to the storage crate's tests and to the simulator.
fn check_cuts(hosts: usize) {
    let (cuts, mut random) = (soak::or(5, 40), Random::new(seed::of_this_run()));
    let mut cluster = Cluster::start(hosts);
    ["counter", "probe"].iter().for_each(|guest| cluster.deploy(guest));
    for host in &mut cluster.hosts {
        assert!(host.stop().success());
        disk::prepare_power_cuts(host);
        host.start_again();
    }
    cluster.settle();
    let ids = |cluster: &Cluster| Vec::from_iter((0..hosts).map(|at| cluster.id(at)));
    let (first_ids, writers) = (ids(&cluster), Writers::start(&cluster, 3, 4, &mut random));
    for round in 0.. {
        // Each sector escapes the noise with even odds.
        if round >= cuts && (round >= 4 * cuts || !garbled_sectors(&cluster).is_empty()) {
            break;
        }
        writers.until_all_get_on(5);
        // Half of the cuts hit all hosts, and the others a majority.
        let spared = (hosts > 1).then(|| random.below(2 * hosts as u64) as usize);
        let victims = cluster.hosts.iter_mut().enumerate();
        let mut victims: Vec<_> = victims
            .filter_map(|(at, host)| (Some(at) != spared).then_some(host))
            .collect();
        cut(&mut victims, &mut random);
        victims.into_iter().for_each(|host| restart(host, &mut random));
        writers.retarget(&cluster);
    }
    writers.until_all_get_on(5);
    writers::check(&cluster, writers.stop());
    assert_eq!(ids(&cluster), first_ids, "a host has given up its directory");
    let garbled = garbled_sectors(&cluster);
    soak::measured(
        &format!("{cuts} cuts garbled these sectors: {garbled:?}"),
        garbled.len() > 1,
    );
    assert!(!garbled.is_empty());
}

/// Cuts the power of each host at a sync, and waits until they have ended.
fn cut(victims: &mut [&mut Host], random: &mut Random) {
    let directory = DIRECTORIES[random.below(DIRECTORIES.len() as u64) as usize];
    victims.iter().for_each(|host| disk::cut_power(host, directory, random));
    // A large commit starts a checkpoint, and its new grain writes to the journal. The host may end before it responds.
    let fill = Request::new("POST", format!("/v1/grains/probe/{}/fill", random.below(8)));
    let fill = fill.body(format!("[1200000, {}]", random.below(250) + 1));
    let mut client = victims[0].client();
    if directory != "log" && client.write(&fill).is_ok() {
        let began = Instant::now();
        wait::until("the sync has come, or will not", || {
            (began.elapsed() > DIRECTORY_TIMEOUT || victims.iter_mut().any(|host| host.has_ended())).then_some(())
        });
        victims.iter().for_each(|host| disk::cut_power(host, "", random));
    }
    wait::until("a host has ended", || {
        victims.iter_mut().any(|host| host.has_ended()).then_some(())
    });
    // Once the others have no quorum, they may have nothing left to sync.
    for host in victims {
        assert!(host.end().is_none_or(|status| status.signal() == Some(SIGKILL)));
        host.kill();
    }
}

/// Starts a host, now and then with another cut while it recovers.
fn restart(host: &mut Host, random: &mut Random) {
    if random.below(4) == 0 {
        disk::cut_power(
            host,
            DIRECTORIES[random.below(DIRECTORIES.len() as u64) as usize],
            random,
        );
        let cuts = |host: &Host| host.log().matches("power cut: begins").count();
        let before = cuts(host);
        match host.try_start() {
            Ok(()) => host.kill(),
            Err(log) => assert!(cuts(host) > before, "the host did not start: {log}"),
        }
    }
    disk::restore_power(host);
    host.start_again();
}

/// Counts the sectors that got noise, by their entry in the data directory.
fn garbled_sectors(cluster: &Cluster) -> BTreeMap<String, u64> {
    let mut counts = BTreeMap::new();
    for host in &cluster.hosts {
        let prefix = format!("power cut: noise in {}/", host.data().canonicalize().unwrap().display());
        for path in host.log().lines().filter_map(|line| line.strip_prefix(&prefix)) {
            *counts
                .entry(path.split(['/', ' ']).next().unwrap().to_owned())
                .or_default() += 1;
        }
    }
    counts
}

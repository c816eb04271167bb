//! One of three hosts has a damaged or outdated disk, and the cluster becomes whole without an operator.

use std::process::Command;

use granary_tests::flip::flip_in;
use granary_tests::{Cluster, Host, Request, cli, soak, wait};
use serde_json::Value;

const GRAINS: [&str; 3] = ["probe/large", "probe/small", "probe/recent"];

/// A cluster whose last host has every kind of file.
fn start() -> (Cluster, Vec<Value>) {
    let mut cluster = Cluster::start_with(3, &["--scrub-interval", "500ms", "--cluster-remove-after", "5s"]);
    cluster.deploy("probe");
    let mut client = cluster.hosts[2].client();
    cli::granary(&cluster.hosts[2], &["config", "set", "probe", "colour", "red"]).ok();
    client.call("probe/large/churn", "[7, 20000]").expect(200);
    client.call("probe/large/fill", "[4000000, 1]").expect(200);
    client.call("probe/small/add", "[1]").expect(200);
    until_whole(&cluster);
    // A clean stop writes the images.
    assert!(cluster.hosts[2].stop().success());
    cluster.hosts[2].start_again();
    until_whole(&cluster);
    let mut client = cluster.hosts[2].client();
    (0..20).for_each(|_| _ = client.call("probe/recent/add", "[1]").expect(200));
    let states = states(&cluster.hosts[0]);
    (cluster, states)
}

fn states(host: &Host) -> Vec<Value> {
    let read = |path: String| {
        wait::until("the grain is served", || {
            Some(host.client().fetch(&path)).filter(|reply| reply.status == 200)
        })
        .json()
    };
    GRAINS
        .iter()
        .flat_map(|grain| ["checksum", "get"].map(|method| read(format!("/v1/grains/{grain}/{method}"))))
        .collect()
}

fn until_whole(cluster: &Cluster) {
    let is_whole = |host: &Host| {
        let view = host.view();
        view["cluster"]["slots_degraded"] == 0
            && view["disk"]["damaged_grains"] == 0
            && view["disk"]["damaged_modules"] == Value::Array(Vec::new())
    };
    wait::until("the cluster is whole", || {
        (cluster.is_settled() && cluster.running().all(is_whole)).then_some(())
    });
}

/// Proves that the last host's own disk has everything.
fn check_alone(mut cluster: Cluster, expected: &[Value]) {
    cluster.hosts[..2].iter_mut().for_each(Host::kill);
    let mut host = cluster.hosts.pop().unwrap();
    host.kill();
    cli::run(
        Command::new(granary_tests::built::granary())
            .args(["repair", "--as-new", "--yes", "--data"])
            .arg(host.data()),
    )
    .ok();
    host.set_flags(&[]);
    host.start_again();
    assert_eq!(states(&host), expected);
}

#[test]
fn slow_the_scrub_repairs_a_flipped_bit_in_each_kind_of_file_of_a_running_host() {
    let (mut cluster, expected) = start();
    let (host, id) = (&cluster.hosts[2], cluster.id(2));
    for kind in [
        "images",
        "modules",
        "copy",
        "log",
        "identity",
        "type-config",
        "cluster/identity",
        "cluster/journal",
    ] {
        println!("{kind}");
        let repaired = host.metric("granary_damage_repaired_total").unwrap();
        flip_in(&host.data().join(kind));
        assert_eq!(states(host), expected, "calls use a good replica meanwhile");
        match kind {
            // Each pass checkpoints the log, so the bit may be in a part that nothing needs any more.
            "log" => host.until_metric(
                "granary_scrub_passes_total",
                host.metric("granary_scrub_passes_total").unwrap() + 2.0,
            ),
            _ => host.until_metric("granary_damage_repaired_total", repaired + 1.0),
        }
    }
    until_whole(&cluster);
    cluster.hosts[2].kill();
    cluster.hosts[2].start_again();
    assert_eq!(cluster.id(2), id, "nothing was left that keeps the host from starting");
    check_alone(cluster, &expected);
}

#[test]
fn slow_a_host_that_cannot_start_on_its_directory_sets_it_aside_and_rejoins() {
    let all = [
        "identity",
        "cluster/journal",
        "type-config",
        "log",
        "copy",
        "cluster/identity",
        "snapshots",
        "images",
        "modules",
    ];
    for kind in &all[..soak::or(1, all.len() as u64) as usize] {
        println!("{kind}");
        let (mut cluster, expected) = start();
        let id = cluster.id(2);
        cluster.hosts[2].kill();
        flip_in(&cluster.hosts[2].data().join(kind));
        cluster.hosts[2].start_again();
        let (host, is_new) = (&cluster.hosts[2], cluster.id(2) != id);
        // Whether the log and the mirror can do without the bit depends on where it is.
        assert!(
            all[3..5].contains(kind) || is_new == all[..3].contains(kind),
            "{is_new}"
        );
        let kept = || std::fs::read_dir(host.data().join("quarantine")).unwrap();
        assert!(
            !is_new || kept().any(|entry| entry.unwrap().path().join(kind).exists()),
            "nothing is deleted"
        );
        // A rolling update stops the next host as soon as this one is ready.
        wait::until_equal("the host is ready", "ready\n".to_owned(), || {
            host.client().fetch("/readyz").text()
        });
        let members = host.view()["members"].take();
        let holds = |it: &Value| it["host"] == id && (it["slots"] != 0 || it["slots_handing_over"] != 0);
        assert_eq!(members.as_array().unwrap().iter().any(holds), !is_new, "{members}");
        host.until_metric("granary_scrub_passes_total", 1.0);
        until_whole(&cluster);
        check_alone(cluster, &expected);
    }
}

#[test]
fn a_restored_snapshot_never_votes_although_its_peers_have_restarted() {
    let mut cluster = Cluster::start(3);
    cluster.deploy("counter");
    let add = |host: &Host| host.served("counter/a/add", "[1]").integer();
    let (id, snapshot) = (cluster.id(2), cluster.hosts[2].scratch().join("snapshot"));
    cluster.freeze(2, true);
    cli::run(Command::new("cp").arg("-a").arg(cluster.hosts[2].data()).arg(&snapshot)).ok();
    cluster.freeze(2, false);
    // Only the first and the last host have these commits.
    assert!(cluster.hosts[1].stop().success());
    let value = (0..3).map(|_| add(&cluster.hosts[0])).max().unwrap();
    cluster.hosts[2].kill();
    assert!(cluster.hosts[0].stop().success());
    cluster.hosts[2].wipe();
    std::fs::rename(snapshot, cluster.hosts[2].data()).unwrap();
    cluster.hosts.iter_mut().for_each(Host::start_again);
    assert_ne!(cluster.id(2), id);
    assert_eq!(add(&cluster.hosts[2]), value + 1);
}

/// A cluster of one host, whose only grain has the count 5 and is damaged.
fn with_damaged_grain(flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::start_with(1, flags);
    cluster.deploy("probe");
    let first = &mut cluster.hosts[0];
    first.client().call("probe/large/churn", "[7, 20000]").expect(200);
    first.client().call("probe/large/fill", "[4000000, 1]").expect(200);
    first.client().call("probe/large/add", "[5]").expect(200);
    if flags.contains(&"--archive") {
        // This waits for the archive.
        cli::granary(first, &["restore", "--grain", "probe/large", "--at", "0s", "--dry-run"]).ok();
    }
    assert!(first.stop().success());
    flip_in(&first.data().join("images"));
    first.start_again();
    first.until_metric("granary_damaged_grains", 1.0);
    cluster
}

#[test]
fn slow_a_damaged_grain_never_answers_as_new_before_its_deletion_is_committed() {
    let archive = tempfile::tempdir().unwrap();
    let flags = [
        "--scrub-interval",
        "200ms",
        "--archive",
        archive.path().to_str().unwrap(),
    ];
    let mut cluster = with_damaged_grain(&flags);
    cluster.join();
    let point = cluster.hosts[0].view()["archive"]["recovery_point"].take();
    let restore = ["restore", "--grain", "probe/large", "--at", point.as_str().unwrap()];
    // The handover is stuck. Without its peer, the first host stores the placeholder but cannot commit.
    cluster.freeze(1, true);
    let mut command = Command::new(granary_tests::built::granary());
    command.args(["rm", "probe/large", "--host", &cluster.hosts[0].url()]);
    let mut interrupted = command.spawn().unwrap();
    wait::until("the placeholder is stored", || {
        (cluster.hosts[0].metric("granary_damaged_grains") == Some(0.0)).then_some(())
    });
    interrupted.kill().unwrap();
    interrupted.wait().unwrap();
    cluster.hosts[0].kill();
    cluster.freeze(1, false);
    cluster.hosts[0].start_again();
    until_whole(&cluster);
    for host in &cluster.hosts {
        let reply = host.client().call("probe/large/add", "[1]");
        reply.expect(500);
        assert!(
            reply.text().contains("was interrupted: run it again"),
            "{}",
            reply.text()
        );
    }
    cli::granary(&cluster.hosts[1], &restore).ok();
    assert_eq!(cluster.hosts[0].client().call("probe/large/add", "[1]").integer(), 6);
}

/// Three hosts, whose only grain has the count 5 and has been written to their image files.
fn with_images(flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::start_with(3, flags);
    cluster.deploy("probe");
    until_whole(&cluster);
    for (method, args) in [("churn", "[7, 20000]"), ("fill", "[4000000, 1]"), ("add", "[5]")] {
        cluster.hosts[0]
            .client()
            .call(&format!("probe/large/{method}"), args)
            .expect(200);
    }
    if flags.contains(&"--archive") {
        // This waits for the archive, but is refused in the gap between the founding and the cluster's first point.
        wait::until("the archive covers the cluster", || {
            let words = ["restore", "--grain", "probe/large", "--at", "0s", "--dry-run"];
            let restored = cli::granary(&cluster.hosts[0], &words);
            (!restored.stderr.contains("does not cover")).then(|| _ = restored.ok())
        });
    }
    until_whole(&cluster);
    cluster.hosts.iter_mut().for_each(|host| assert!(host.stop().success()));
    cluster
}

fn damage_all_replicas(flags: &[&str]) -> Cluster {
    let mut cluster = with_images(flags);
    cluster
        .hosts
        .iter()
        .for_each(|host| _ = flip_in(&host.data().join("images")));
    cluster.hosts.iter_mut().for_each(Host::start_again);
    cluster
        .hosts
        .iter()
        .for_each(|host| host.until_metric("granary_damaged_grains", 1.0));
    cluster
}

#[test]
fn slow_a_grain_that_is_damaged_on_all_replicas_can_be_deleted_once_all_of_them_say_so() {
    let mut cluster = damage_all_replicas(&["--scrub-interval", "200ms"]);
    cluster.hosts[2].kill();
    let refused = cluster.hosts[0]
        .client()
        .send(&Request::new("DELETE", "/v1/grains/probe/large"));
    assert!(refused.text().contains("start the hosts"), "{}", refused.text());
    assert_eq!(cluster.hosts[0].metric("granary_damaged_grains"), Some(1.0));

    cluster.hosts[2].start_again();
    cluster.hosts[2].until_metric("granary_damaged_grains", 1.0);
    wait::until("the host is back", || cluster.is_settled().then_some(()));
    cli::granary(&cluster.hosts[0], &["rm", "probe/large"]).ok();
    until_whole(&cluster);
    assert_eq!(cluster.hosts[1].client().call("probe/large/add", "[1]").integer(), 1);
}

#[test]
fn slow_a_grain_that_is_damaged_on_all_replicas_is_restored_from_the_archive() {
    let archive = tempfile::tempdir().unwrap();
    let cluster = damage_all_replicas(&[
        "--scrub-interval",
        "200ms",
        "--archive",
        archive.path().to_str().unwrap(),
    ]);
    wait::until("the hosts are back", || cluster.is_settled().then_some(()));
    cli::granary(&cluster.hosts[1], &["restore", "--grain", "probe/large", "--at", "0s"]).ok();
    until_whole(&cluster);
    assert_eq!(cluster.hosts[2].client().call("probe/large/add", "[1]").integer(), 6);
}

#[test]
fn slow_a_grain_in_memory_repairs_replicas_that_are_all_damaged() {
    let mut cluster = with_images(&["--scrub-interval", "200ms"]);
    cluster.hosts.iter_mut().for_each(Host::start_again);
    until_whole(&cluster);
    let checksum = |host: &Host| {
        host.client()
            .fetch("/v1/grains/probe/large/checksum")
            .expect(200)
            .json()
    };
    let expected = checksum(&cluster.hosts[0]);
    // No host may repair its replica from another one's before that is damaged too.
    (0..3).for_each(|at| cluster.freeze(at, true));
    cluster
        .hosts
        .iter()
        .for_each(|host| _ = flip_in(&host.data().join("images")));
    (0..3).for_each(|at| cluster.freeze(at, false));
    cluster
        .hosts
        .iter()
        .for_each(|host| host.until_metric("granary_damage_repaired_total", 1.0));
    until_whole(&cluster);
    cluster.hosts.iter_mut().for_each(Host::kill);
    cluster.hosts.iter_mut().for_each(Host::start_again);
    until_whole(&cluster);
    assert_eq!(checksum(&cluster.hosts[1]), expected);
}

//! Hosts that run, but whose disk or database connection hangs or crawls.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use granary_tests::disk::{self, HUNG};
use granary_tests::postgres::{self, Postgres};
use granary_tests::seed::{self, Random};
use granary_tests::{Cluster, Host, Request, cli, wait};
use serde_json::{Value, json};

use crate::targets::Targets;
use crate::writers::{self, Writers};

const WITHDRAWALS: &str = "granary_cluster_withdrawals_total";

/// Three hosts, of which those from `first` on have disks that can be slowed down.
fn cluster(first: usize) -> Cluster {
    cluster_with_slow("sync", first)
}

fn cluster_with_slow(calls: &'static str, first: usize) -> Cluster {
    let mut cluster = Cluster::start(3);
    cluster.deploy("counter");
    for host in &mut cluster.hosts[first..] {
        assert!(host.stop().success());
        disk::prepare_calls(host, calls);
        host.start_again();
    }
    cluster.settle();
    cluster
}

/// Writers that call the first two hosts.
fn writers(cluster: &Cluster) -> Writers {
    let targets = Arc::new(Targets::new(cluster));
    targets.spare(cluster, 2);
    let writers = Writers::start_at(targets, 2, 6, &mut Random::new(seed::of_this_run()));
    writers.until_all_get_on(10);
    writers
}

/// The state of a member, what it waits for, and whether it is safe to stop, as the first host sees it.
fn member(cluster: &Cluster, id: &str) -> Value {
    let view = cluster.hosts[0].view();
    let member = view["members"].as_array().unwrap().iter().find(|it| it["host"] == id);
    let member = member.unwrap();
    json!([member["state"], member["stalled"], member["safe_to_stop"]])
}

/// Waits until the last host has withdrawn, and checks that another one has its grain.
fn until_withdrawn(cluster: &Cluster, id: &str, cause: &str) {
    wait::until_equal("it withdraws", json!(["down", cause, true]), || member(cluster, id));
    assert_eq!(cluster.hosts[0].served("counter/own/add", "[1]").integer(), 2);
    let host = &cluster.hosts[2];
    assert_eq!(host.client().fetch("/readyz").status, 503);
    assert_eq!(host.metric("granary_stalled"), Some(1.0));
    assert_eq!(host.view()["withdrawn"], true);
    assert_eq!(host.metric("granary_cluster_slots_without_quorum"), Some(0.0));
    assert!(
        cli::granary(host, &["status"])
            .ok()
            .contains(&format!("this host's {cause}"))
    );
}

fn until_returned(cluster: &Cluster, id: &str) {
    wait::until_equal("it returns", json!(["alive", null, true]), || member(cluster, id));
    cluster.settle();
    assert_eq!(cluster.hosts[2].served("counter/own/add", "[1]").integer(), 3);
    assert_eq!(cluster.hosts[2].metric(WITHDRAWALS), Some(1.0));
}

/// Puts a grain on the last host, and returns that host's ID.
fn place(cluster: &Cluster) -> String {
    cluster.hosts[0].served("counter/own/add", "[1]");
    cluster.migrate(0, "counter/own", 2);
    assert_eq!(cluster.holder("counter/own"), 2);
    cluster.id(2)
}

#[test]
fn a_host_with_a_hung_disk_withdraws_is_named_and_returns() {
    let cluster = cluster(2);
    let (id, writers) = (place(&cluster), writers(&cluster));
    assert!(
        cli::granary(&cluster.hosts[0], &["status"])
            .ok()
            .contains("safe to stop: any one host")
    );
    disk::slow_down(&cluster.hosts[2], "", HUNG);
    wait::until("it withdraws", || (member(&cluster, &id)[0] == "down").then_some(()));
    // The journal may have been the first to hang.
    until_withdrawn(&cluster, &id, member(&cluster, &id)[1].as_str().unwrap());
    writers.until_all_get_on(30);

    let healthy = &cluster.hosts[0];
    let status = cli::granary(healthy, &["status"]);
    for line in ["slots are under-replicated", &format!("safe to stop: only {id}\n")] {
        assert!(status.ok().contains(line), "{}", status.ok());
    }
    let rollout = cli::granary(healthy, &["rollout", "--wait", "1ms"]);
    assert!(
        rollout.code != 0 && rollout.stderr.contains("is stalled"),
        "{rollout:?}"
    );
    let drain = healthy.owner().send(&Request::new("POST", "/v1/cluster/drain"));
    assert!(drain.expect(400).text().contains("is stalled"), "{}", drain.text());

    disk::heal(&cluster.hosts[2]);
    until_returned(&cluster, &id);
    let syncs = |suffix: &str| {
        cluster.hosts[2]
            .metric(&format!("granary_disk_sync_seconds_{suffix}"))
            .unwrap()
    };
    assert!(syncs("sum") > 3.0 && syncs("count") > 10.0);
    writers::check(&cluster, writers.stop());
}

#[test]
fn slow_a_host_whose_log_or_journal_crawls_withdraws() {
    for (below, cause) in [("log", "commit log"), ("cluster", "cluster journal")] {
        let cluster = cluster(2);
        let id = place(&cluster);
        disk::slow_down(&cluster.hosts[2], below, Duration::from_secs(5));
        let mut keys = 0..;
        wait::until("new grains stall it", || {
            let add = Request::new("POST", format!("/v1/grains/counter/{}/add", keys.next()?));
            cluster.hosts[0]
                .client()
                .send(&add.header("granary-timeout", "200ms").body("[1]"));
            (member(&cluster, &id)[0] == "down").then_some(())
        });
        until_withdrawn(&cluster, &id, cause);
    }
}

#[test]
fn slow_a_host_whose_checkpoints_hang_withdraws_once_its_log_is_full() {
    check_hung_checkpoint("sync");
}

#[test]
fn slow_a_checkpoint_that_hangs_in_a_write_is_noticed_too() {
    check_hung_checkpoint("write");
}

fn check_hung_checkpoint(calls: &'static str) {
    let cluster = cluster_with_slow(calls, 2);
    cluster.deploy("probe");
    let id = place(&cluster);
    cluster.hosts[0].served("probe/busy/add", "[1]");
    cluster.migrate(0, "probe/busy", 0);
    disk::slow_down(&cluster.hosts[2], "copy", HUNG);
    for value in 1..=28 {
        cluster.hosts[0].served("probe/busy/fill", &format!("[{}, {value}]", 4 << 20));
    }
    until_withdrawn(&cluster, &id, "checkpoint");
}

#[test]
fn slow_a_host_whose_reads_hang_withdraws_and_returns() {
    let cluster = cluster_with_slow("read", 2);
    cluster.deploy("probe");
    let id = place(&cluster);
    disk::slow_down(&cluster.hosts[2], "", HUNG);
    let mut values = 1..;
    // A checkpoint reads the log.
    wait::until("it withdraws", || {
        let fill = Request::new("POST", "/v1/grains/probe/busy/fill").header("granary-timeout", "1s");
        let body = format!("[{}, {}]", 4 << 20, values.next()? % 256);
        cluster.hosts[0].client().send(&fill.body(body));
        (member(&cluster, &id)[0] == "down").then_some(())
    });
    until_withdrawn(&cluster, &id, "disk read");
    disk::heal(&cluster.hosts[2]);
    until_returned(&cluster, &id);
}

#[test]
fn slow_a_command_is_refused_while_the_audit_log_hangs() {
    let mut host = Host::start();
    host.deploy("counter");
    assert!(host.stop().success());
    disk::prepare_calls(&mut host, "write");
    host.start_again();
    disk::slow_down(&host, "audit.log", HUNG);
    let set = ["config", "set", "counter", "currency", "EUR"];
    let refused = cli::granary(&host, &set);
    assert!(
        refused.code != 0 && refused.stderr.contains("the disk has not responded"),
        "{refused:?}"
    );
    cli::granary(&host, &["status"]).ok();
    disk::heal(&host);
    assert!(!cli::granary(&host, &["config", "ls", "counter"]).ok().contains("EUR"));
    cli::granary(&host, &set).ok();
}

#[test]
fn slow_a_start_says_that_the_disk_hangs() {
    let mut host = Host::start();
    assert!(host.stop().success());
    disk::prepare(&mut host);
    // Two of the host's samples, 5 s apart, fall into this one sync.
    disk::slow_down(&host, "identity", Duration::from_secs(12));
    host.start_again();
    host.has_logged("cannot start yet, because the disk hangs");
}

#[test]
fn slow_a_drain_waits_for_a_disk_that_has_hung_unnoticed() {
    let cluster = cluster(2);
    disk::slow_down(&cluster.hosts[2], "", HUNG);
    let drained = &cluster.hosts[0];
    drained
        .owner()
        .send(&Request::new("POST", "/v1/cluster/drain"))
        .expect(202);
    drained.has_logged("the drain waits");
    assert_eq!(cluster.hosts[1].served("counter/a/add", "[1]").integer(), 1);
    assert!(!drained.log().contains("leaving the cluster"));
    disk::heal(&cluster.hosts[2]);
    drained.has_logged("drained: this host can be stopped");
    assert_eq!(cluster.hosts[1].served("counter/a/add", "[1]").integer(), 2);
}

#[test]
fn slow_a_hung_host_is_no_part_of_a_quorum_refuses_a_restart_and_can_be_stopped() {
    let mut cluster = cluster(2);
    let (id, writers) = (place(&cluster), writers(&cluster));
    disk::slow_down(&cluster.hosts[2], "", HUNG);
    wait::until("it withdraws", || (member(&cluster, &id)[0] == "down").then_some(()));
    writers.stop();
    assert!(cluster.hosts[2].order_restart(None).text().contains("is stalled"));
    cluster.hosts[1].kill();
    wait::until("it returns, since it is needed", || {
        (member(&cluster, &id)[0] == "alive").then_some(())
    });
    cluster.hosts[0].until_metric("granary_cluster_slots_without_quorum", 4096.0);
    assert_eq!(cluster.hosts[2].stop().code(), Some(70));
}

#[test]
fn slow_grains_are_loaded_while_a_checkpoint_hangs() {
    let mut host = Host::start();
    host.deploy("probe");
    let fill = |host: &Host, key: &str, value: u8| {
        host.served(&format!("probe/{key}/churn"), &format!("[{value}, 20000]"));
        host.served(&format!("probe/{key}/fill"), &format!("[4000000, {value}]"));
    };
    fill(&host, "cold", 1);
    let checksum = host.served("probe/cold/checksum", "").value();
    assert!(host.stop().success());
    disk::prepare(&mut host);
    host.start_again();
    let images = || {
        let files = std::fs::read_dir(host.data().join("images")).unwrap();
        files.map(|file| file.unwrap().metadata().unwrap().len()).sum::<u64>()
    };
    let (before, mut values) = (images(), 2..);
    assert!(before > 0, "the cold grain's image is inline");
    disk::slow_down(&host, "images", HUNG);
    wait::until("a checkpoint has written an image", || {
        fill(&host, "busy", values.next()?);
        (images() > before).then_some(())
    });
    assert_eq!(host.served("probe/cold/checksum", "").value(), checksum);
}

#[test]
fn slow_a_host_whose_database_connection_crawls_withdraws_and_returns() {
    if !postgres::is_there("slow_a_host_whose_database_connection_crawls_withdraws_and_returns") {
        return;
    }
    let (postgres, delay_ms) = (Postgres::start(), Arc::new(AtomicU64::new(0)));
    let url = postgres.url(&postgres.create());
    let delayed = url.replace(&postgres.address(), &relay(postgres.address(), delay_ms.clone()));
    let start = |url: &str| Host::start_with(&["--storage", url, "--no-balance"]);
    let mut cluster = Cluster::of(|| start(&url));
    cluster.hosts.extend([start(&url), start(&delayed)]);
    cluster.settle();
    cluster.deploy("counter");
    let (id, writers) = (place(&cluster), writers(&cluster));
    // Its heartbeats still arrive in time, so it stays a member.
    delay_ms.store(1_500, Ordering::Relaxed);
    until_withdrawn(&cluster, &id, "database connection");
    writers.until_all_get_on(30);
    delay_ms.store(0, Ordering::Relaxed);
    until_returned(&cluster, &id);
    writers::check(&cluster, writers.stop());
}

/// Passes connections on to `server`, delays its responses, and returns the address to connect to.
fn relay(server: String, delay_ms: Arc<AtomicU64>) -> String {
    fn copy(mut from: TcpStream, mut to: TcpStream, delay_ms: Arc<AtomicU64>) {
        to.set_nodelay(true).unwrap();
        std::thread::spawn(move || {
            let mut buffer = vec![0; 1 << 16];
            while let Ok(len @ 1..) = from.read(&mut buffer) {
                std::thread::sleep(Duration::from_millis(delay_ms.load(Ordering::Relaxed)));
                if to.write_all(&buffer[..len]).is_err() {
                    break;
                }
            }
            let _ = to.shutdown(Shutdown::Both);
        });
    }
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let Ok(server) = TcpStream::connect(&server) else {
                return;
            };
            copy(client.try_clone().unwrap(), server.try_clone().unwrap(), Arc::default());
            copy(server, client, delay_ms.clone());
        }
    });
    address
}

//! The archive and backups of a cluster that runs the bank under load.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use granary_tests::bucket::{self, BUCKET, Bucket, WRITER, text};
use granary_tests::cluster::prepared_member;
use granary_tests::courier::until_drained;
use granary_tests::recovery::{archive, next_point, resume, start_restored};
use granary_tests::seed::{self, Random};
use granary_tests::{Client, Cluster, Host, Request, port, soak, tool, wait};
use serde_json::{Value, json};

const ACCOUNTS: u64 = 12;
const START: i64 = 1_000_000;

/// Clients that transfer money between accounts, and each count in an account of their own.
struct Load {
    stop: Arc<AtomicBool>,
    failures: Arc<AtomicU64>,
    /// The last acknowledged balance of each client's own account.
    counted: Arc<Mutex<BTreeMap<String, i64>>>,
    clients: Vec<JoinHandle<()>>,
}

impl Load {
    fn start(addresses: Vec<SocketAddr>) -> Load {
        let (stop, failures, counted) = Default::default();
        let mut load = Load {
            stop,
            failures,
            counted,
            clients: Vec::new(),
        };
        let mut seeds = Random::new(seed::of_this_run());
        for (number, address) in addresses.into_iter().enumerate() {
            let (stop, failures, counted) = (load.stop.clone(), load.failures.clone(), load.counted.clone());
            let (mut random, mut client) = (seeds.fork(), Client::new(address));
            load.clients.push(std::thread::spawn(move || {
                let mut call = |path: String, body: Value| {
                    let request = Request::new("POST", format!("/v1/grains/bank/{path}")).body(body.to_string());
                    let reply = client.try_send(&request).ok().filter(|reply| reply.status == 200);
                    if reply.is_none() {
                        failures.fetch_add(1, Ordering::Relaxed);
                        client.close();
                        std::thread::sleep(Duration::from_millis(20));
                    }
                    reply
                };
                while !stop.load(Ordering::Relaxed) {
                    let from = random.below(ACCOUNTS);
                    let to = (from + 1 + random.below(ACCOUNTS - 1)) % ACCOUNTS;
                    call(format!("{from}/transfer"), json!([to.to_string(), 1 + random.below(9)]));
                    if let Some(reply) = call(format!("count-{number}/deposit"), json!([1])) {
                        counted
                            .lock()
                            .unwrap()
                            .insert(format!("count-{number}"), reply.integer());
                    }
                }
            }));
        }
        load
    }

    /// Waits for more calls, and returns what has been acknowledged.
    fn progress(&self) -> BTreeMap<String, i64> {
        let total = || self.counted.lock().unwrap().values().sum::<i64>();
        let before = total();
        wait::until("calls succeed", || (total() > before + 20).then_some(()));
        self.counted.lock().unwrap().clone()
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        self.clients.drain(..).for_each(|client| drop(client.join()));
    }
}

fn member(bucket: &Bucket, more: &[&str]) -> Host {
    let url = format!("{BUCKET}/archive");
    let flags = [
        "--archive",
        &url,
        "--archive-endpoint",
        bucket.endpoint(),
        "--archive-interval",
        "300ms",
    ];
    let mut host = prepared_member(port::own(), &[&flags, more].concat());
    bucket::variables(WRITER)
        .into_iter()
        .for_each(|(name, value)| host.set_variable(name, value));
    host
}

fn start_bank(bucket: &Bucket, more: &[&str]) -> (Cluster, Load) {
    let mut first = member(bucket, more);
    first.start_again();
    first.deploy("bank");
    for account in 0..ACCOUNTS {
        first
            .client()
            .call(&format!("bank/{account}/deposit"), &format!("[{START}]"))
            .expect(200);
    }
    // The archive begins on a standalone host, and continues when that founds the cluster.
    next_point(&first);
    let mut cluster = Cluster::of(|| first);
    (1..3).for_each(|_| cluster.admit(member(bucket, more)));
    cluster.settle();
    cluster.deploy("bank");
    let load = Load::start(cluster.hosts.iter().map(Host::address).collect());
    (cluster, load)
}

/// Restores a source, and checks that it has the `acknowledged` counts and that no money is lost or made.
fn restore(bucket: &Bucket, source: &str, at: &[&str], acknowledged: &BTreeMap<String, i64>) -> Host {
    let mut host = prepared_member(port::own(), &[]);
    let (source, data) = (format!("{BUCKET}/{source}"), host.data());
    bucket
        .granary(WRITER, &[&["restore", &source, "--data", text(&data)], at].concat())
        .ok();
    start_restored(&mut host);
    let mut client = host.client();
    let mut read = |key: &str, method: &str| client.fetch(&format!("/v1/grains/bank/{key}/{method}")).integer();
    for (key, count) in acknowledged {
        let restored = read(key, "balance");
        assert!(restored >= *count, "{key} has {restored} instead of {count}");
    }
    let mut sum = |method| (0..ACCOUNTS).map(|key| read(&key.to_string(), method)).sum::<i64>();
    wait::until_equal("no transfer is in doubt", 0, || sum("in_doubt"));
    for key in 0..ACCOUNTS {
        until_drained(&host, &format!("bank/{key}"));
    }
    assert_eq!(sum("balance"), ACCOUNTS as i64 * START);
    host
}

fn survives_the_loss_of_all_disks(bucket: &Bucket) {
    let (mut cluster, load) = start_bank(bucket, &[]);
    let early = load.progress();
    let early_time = next_point(&cluster.hosts[0]);
    let gaps = archive(&cluster.hosts[0])["gaps"].take();
    cluster.migrate(0, &format!("bank/{}", early.keys().next().unwrap()), 1);

    // The host that writes the archive dies with its activations, and another one continues without a gap.
    let writer = (0..3).min_by_key(|at| cluster.id(*at)).unwrap();
    cluster.hosts[writer].kill();
    let other = &cluster.hosts[(writer + 1) % 3];
    let backed_up = load.progress();
    let backup = ["backup", &format!("{BUCKET}/backup"), "--data", text(&other.data())].map(str::to_owned);
    bucket.granary(WRITER, &backup.each_ref().map(String::as_str)).ok();
    let late = load.progress();
    next_point(other);
    assert_eq!(archive(other)["gaps"], gaps);
    let old_id = other.view()["cluster"]["id"].take();
    cluster.hosts.iter_mut().for_each(Host::kill);
    cluster.hosts.iter_mut().for_each(Host::wipe);
    drop(load);

    bucket
        .granary(WRITER, &["archive", "verify", &format!("{BUCKET}/archive")])
        .ok();
    restore(bucket, "backup", &[], &backed_up);
    let host = restore(bucket, "archive", &["--at", &early_time], &early);
    let counts = late
        .keys()
        .map(|key| host.client().fetch(&format!("/v1/grains/bank/{key}/balance")).integer());
    assert!(counts.sum::<i64>() < late.values().sum(), "later commits are left out");
    let mut cluster = Cluster::of(|| restore(bucket, "archive", &[], &late));
    cluster.admit(prepared_member(port::own(), &[]));
    cluster.settle();
    let joined = cluster.hosts[1].view();
    assert!(
        joined["cluster"]["id"] != old_id && joined["paused"].is_object(),
        "{joined}"
    );
    assert_eq!(resume(&cluster.hosts[1])["was_paused"], true);
    wait::until_equal("all hosts resume", Value::Null, || {
        cluster.hosts[0].view()["paused"].take()
    });
}

#[test]
fn the_bank_survives_the_loss_of_all_disks() {
    if std::env::var_os("GRANARY_SEAWEEDFS").is_some() {
        survives_the_loss_of_all_disks(&Bucket::seaweedfs());
    } else if tool::is_there("the_bank_survives_the_loss_of_all_disks", "garage") {
        survives_the_loss_of_all_disks(&Bucket::garage());
    }
}

#[test]
fn slow_an_outage_of_the_bucket_fails_no_call_and_the_archive_recovers() {
    if !tool::is_there(
        "slow_an_outage_of_the_bucket_fails_no_call_and_the_archive_recovers",
        "garage",
    ) {
        return;
    }
    let bucket = Bucket::garage();
    let (mut cluster, load) = start_bank(&bucket, &["--archive-buffer", "1MiB"]);
    let host = &cluster.hosts[0];
    load.progress();
    next_point(host);
    let (gaps, failures) = (
        archive(host)["gaps"].as_u64().unwrap(),
        load.failures.load(Ordering::Relaxed),
    );
    bucket.set_down(true);
    let ends = Instant::now() + Duration::from_secs(soak::or(0, 300));
    wait::until("the status shows the outage", || {
        archive(host)["error"].as_str().map(drop)
    });
    // A delayed message stays in its grain, so a few large ones overflow every buffer.
    for number in 0..3 {
        let body = json!(["x".repeat(600_000), 1]).to_string();
        let send = Request::new("POST", format!("/v1/send/bank/large-{number}/transfer?delay=1d")).body(body);
        host.client().send(&send).expect(202);
    }
    let buffers = || {
        cluster
            .hosts
            .iter()
            .map(|host| host.metric("granary_archive_buffer_bytes").unwrap())
    };
    wait::within(Duration::from_secs(400), "the buffers are given up", || {
        assert!(buffers().all(|bytes| bytes < f64::from(2 << 20)));
        (buffers().sum::<f64>() == 0.0 && Instant::now() >= ends).then_some(())
    });
    let acknowledged = load.progress();
    assert!(archive(host)["recovery_point_age_ms"].as_u64() > Some(soak::or(300, 300_000)));
    bucket.set_down(false);
    next_point(host);
    assert_eq!(
        (archive(host)["gaps"].as_u64(), load.failures.load(Ordering::Relaxed)),
        (Some(gaps + 1), failures)
    );
    cluster.hosts.iter_mut().for_each(Host::kill);
    drop(load);
    restore(&bucket, "archive", &[], &acknowledged);
}

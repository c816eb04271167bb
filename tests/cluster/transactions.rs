//! Transactions under kills, deploys, restarts, backups and restores: nothing shows half of one.
//!
//! **Not here:** the rules of a single transaction (`tests/scenarios`).

use std::net::SocketAddr;
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use granary_tests::cli::{self, granary};
use granary_tests::cluster::prepared_member;
use granary_tests::past::archived;
use granary_tests::seed::{self, Random};
use granary_tests::{Client, Cluster, Host, Request, built, port, postgres, recovery, wait};
use serde_json::{Value, json};

const ACCOUNTS: u64 = 16;
const CLIENTS: u64 = 4;
const OPENING: i64 = 1_000_000;
const TOTAL: i64 = ACCOUNTS as i64 * OPENING;

/// Clients that repeat each transfer under its idempotency key until it succeeds.
#[derive(Default)]
struct Transfers {
    is_over: AtomicBool,
    count: AtomicU64,
    /// What the acknowledged transfers have added to each account.
    changes: Mutex<[i64; ACCOUNTS as usize]>,
    failures: Mutex<Vec<String>>,
}

impl Transfers {
    /// Makes transfers through one host during `work`, and checks that each has happened once. Returns the failed attempts.
    fn during(address: SocketAddr, work: impl FnOnce(&Transfers)) -> Vec<String> {
        for key in 0..ACCOUNTS {
            let script = json!([[{"add": OPENING}, {"name": key.to_string()}]]);
            Client::new(address)
                .call(&format!("teller/{key}/run"), &script.to_string())
                .expect(200);
        }
        let (transfers, mut seeds) = (&Transfers::default(), Random::new(seed::of_this_run()));
        std::thread::scope(|scope| {
            for _ in 0..CLIENTS {
                let (mut client, mut random) = (Client::new(address), seeds.fork());
                scope.spawn(move || {
                    while !transfers.is_over.load(Ordering::Relaxed) {
                        transfers.transfer(&mut client, &mut random);
                    }
                });
            }
            let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| work(transfers)));
            transfers.is_over.store(true, Ordering::Relaxed);
            result.unwrap();
        });
        let mut client = Client::new(address);
        for (key, change) in transfers.changes.lock().unwrap().iter().enumerate() {
            assert_eq!(
                client.call(&format!("teller/{key}/balance"), "[]").integer(),
                OPENING + change,
                "account {key}"
            );
        }
        transfers.failures.lock().unwrap().clone()
    }

    /// Pays one of the accounts, and a fee to a grain that the transaction creates.
    fn transfer(&self, client: &mut Client, random: &mut Random) {
        let (from, cents, id) = (
            random.below(ACCOUNTS),
            1 + random.below(99) as i64,
            random.below(u64::MAX),
        );
        let to = (from + 1 + random.below(ACCOUNTS - 1)) % ACCOUNTS;
        let pay = |key: String, cents: i64| json!({"call": [key, [{"add": cents}, {"name": key}]]});
        let script = json!([[{"add": -cents - 1}, pay(to.to_string(), cents), pay(format!("fee-{id}"), 1)]]);
        let request = Request::new("POST", format!("/v1/grains/teller/{from}/run"))
            .header("idempotency-key", &id.to_string())
            .body(script.to_string());
        wait::within(Duration::from_secs(90), "a transfer succeeds", || {
            let failure = match client.try_send(&request) {
                Ok(reply) if reply.status == 200 => return Some(()),
                Ok(reply) => reply.text(),
                Err(error) => error.to_string(),
            };
            println!("transfer {id}: {failure}");
            client.close();
            self.failures.lock().unwrap().push(failure);
            None
        });
        let mut changes = self.changes.lock().unwrap();
        changes[from as usize] -= cents + 1;
        changes[to as usize] += cents;
        self.count.fetch_add(1, Ordering::Relaxed);
    }

    fn progress(&self) {
        let wanted = self.count.load(Ordering::Relaxed) + 3 * CLIENTS;
        wait::until("transfers succeed", || {
            (self.count.load(Ordering::Relaxed) >= wanted).then_some(())
        });
    }
}

/// Checks the total of the rows, which wait for no held grain, and then that of the states.
fn check_total(host: &Host) {
    for query in ["row?path=/cents&", "balance?"] {
        let request =
            Request::new("POST", format!("/v1/query/teller/{query}reduce=sum")).header("granary-timeout", "60s");
        let text = host.client().send(&request.body("{}")).expect(200).text();
        let sum: Value = serde_json::from_str(text.lines().next().unwrap()).unwrap();
        assert_eq!(sum["value"], TOTAL, "{query}: {text}");
    }
}

fn back_up(host: &Host) -> String {
    let backup = host.scratch().join("backup").display().to_string();
    granary(host, &["backup", &backup, "--data", host.data().to_str().unwrap()]).ok();
    backup
}

fn check_backup(backup: &str) {
    let server = postgres::selected();
    let url = server.as_ref().map(|server| server.url(&server.create()));
    let mut host = Host::prepared(&[]);
    let mut restore = Command::new(built::granary());
    restore.args(["restore", backup]);
    match &url {
        Some(url) => {
            host.add_flags(&["--storage", url]);
            restore.args(["--storage", url])
        }
        None => restore.arg("--data").arg(host.data()),
    };
    cli::run(&mut restore).ok();
    recovery::start_restored(&mut host);
    check_total(&host);
}

#[test]
fn transfers_keep_their_total_through_kills_and_in_a_clusters_backup() {
    let (mut cluster, mut backup) = (Cluster::start(3), String::new());
    cluster.deploy("teller");
    Transfers::during(cluster.hosts[0].address(), |transfers| {
        transfers.progress();
        backup = back_up(&cluster.hosts[0]);
        for victim in [1, 2] {
            cluster.hosts[victim].kill();
            transfers.progress();
            cluster.hosts[victim].start_again();
            cluster.settle();
        }
    });
    check_total(&cluster.hosts[0]);
    check_backup(&backup);
}

#[test]
fn slow_deploys_restarts_a_join_and_a_stop_fail_no_transfer() {
    let mut cluster = Cluster::start_first(&[]);
    cluster.deploy("teller");
    // An empty custom section changes the module's hash and nothing else.
    let second = [&built::module_bytes("teller")[..], b"\0\x02\x01x"].concat();
    // Compiled before the load begins, which would starve the compiler.
    cluster.hosts[0].client().deploy("spare", &second).expect(201);
    let failures = Transfers::during(cluster.hosts[0].address(), |transfers| {
        let host = &cluster.hosts[0];
        transfers.progress();
        host.client().deploy("teller", &second).expect(201);
        transfers.progress();
        host.restart();
        transfers.progress();
        host.client().roll_back("teller").expect(200);
        for _ in 0..2 {
            cluster.admit(prepared_member(port::own(), &[]));
        }
        cluster.settle();
        cluster.hosts[0].restart();
        cluster.settle();
        transfers.progress();
        assert!(cluster.hosts[1].stop().success());
        transfers.progress();
    });
    assert_eq!(failures, [""; 0]);
    assert!(!cluster.hosts[1].log().contains("shutdown timed out"));
}

#[test]
fn slow_a_type_restored_from_the_archive_has_its_total() {
    let archive = tempfile::tempdir().unwrap();
    // Only in a cluster do most recovery points fall between a decision and the commit that applies it.
    let cluster = Cluster::start_with(
        3,
        &[
            "--archive",
            archive.path().to_str().unwrap(),
            "--archive-interval",
            "100ms",
        ],
    );
    cluster.deploy("teller");
    let host = &cluster.hosts[0];
    let mut times = Vec::new();
    Transfers::during(host.address(), |transfers| {
        transfers.progress();
        times.extend((0..3).map(|_| archived(host, "teller")));
    });
    for time in &times {
        granary(
            host,
            &["restore", "--type", "teller", "--at", time, "--delete-new", "--yes"],
        )
        .ok();
        check_total(host);
    }
}

#[test]
fn slow_forks_of_one_moment_have_both_halves_of_a_transfer_or_neither() {
    let archive = tempfile::tempdir().unwrap();
    let path = archive.path().to_str().unwrap();
    let host = Host::start_with(&["--archive", path, "--archive-interval", "100ms"]);
    host.deploy("teller");
    archived(&host, "teller");
    for key in ["a", "b"] {
        let open = host.client().call(&format!("teller/{key}/run"), r#"[[{"add": 100}]]"#);
        open.expect(200);
    }
    archived(&host, "teller");
    for _ in 0..8 {
        let script = r#"[[{"add": -1}, {"call": ["b", [{"add": 1}]]}]]"#;
        host.client().call("teller/a/run", script).expect(200);
    }
    archived(&host, "teller");
    // At the time of the root's decision, the payee has usually stored only its intent.
    let history = granary(&host, &["history", "teller/a", "-n", "8", "--json"]);
    assert_eq!(history.ok().lines().count(), 8);
    for (number, commit) in history.ok().lines().enumerate() {
        let at_ms = serde_json::from_str::<Value>(commit).unwrap()["at_ms"].as_u64();
        let time = humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(at_ms.unwrap())).to_string();
        let balances = ["a", "b"].map(|key| {
            let fork = format!("{key}-{number}");
            granary(&host, &["fork", &format!("teller/{key}"), &fork, "--at", &time]).ok();
            host.client().call(&format!("teller/{fork}/balance"), "[]").integer()
        });
        assert_eq!(balances[0] + balances[1], 200, "{balances:?} at {time}");
    }
}

#[test]
fn slow_participants_of_any_durability_survive_a_kill_and_their_roots_type() {
    let (mut host, kinds) = (Host::start(), ["probe-volatile", "probe-relaxed"]);
    host.deploy("teller");
    for kind in kinds {
        host.deploy(kind);
        host.client().call(&format!("{kind}/a/add"), "[1]").expect(200);
    }
    let script = json!([kinds.map(|kind| json!({"raw": [kind, "a", "add", "[2]"]}))]);
    host.client().call("teller/root/run", &script.to_string()).expect(200);
    host.kill();
    host.start_again();
    // The root still has its decision, because no later commit has dropped it.
    let delete = Request::new("DELETE", "/v1/modules/teller?confirm=teller");
    wait::until_equal("the type is deleted", 200, || host.owner().send(&delete).status);
    for kind in kinds {
        assert_eq!(host.client().call(&format!("{kind}/a/get"), "[]").integer(), 3);
    }
}

#[test]
fn slow_a_participant_changes_tens_of_mebibytes() {
    const BYTES: u64 = 32 << 20;
    for count in [1, 3] {
        let mut cluster = Cluster::start_with(count, &["--http-deadline", "60s"]);
        cluster.deploy("teller");
        let script = json!([[{"call": ["large", [{"grow": BYTES}, {"add": 5}]]}]]);
        cluster.hosts[0]
            .client()
            .call("teller/root/run", &script.to_string())
            .expect(200);
        let holder = if count == 1 { 0 } else { cluster.holder("teller/large") };
        cluster.hosts[holder].kill();
        cluster.hosts[holder].start_again();
        let host = &cluster.hosts[holder];
        assert_eq!(host.served("teller/large/balance", "[]").integer(), 5);
        let status = host.client().fetch("/v1/grains/teller/large").value();
        assert!(status["memory_bytes"].as_u64() > Some(BYTES), "{status}");
    }
}

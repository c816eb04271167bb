//! Deploys and rollbacks of two types that call each other, under load and with failures.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use granary_tests::postgres::{self, Postgres};
use granary_tests::seed::{self, Random};
use granary_tests::traders::{TYPES, counts, deploy, deploy_request, revisions, rollback_request, trade};
use granary_tests::{Cluster, Host, Request, soak, wait};
use serde_json::json;

/// Runs a test on three hosts that keep their state in PostgreSQL.
fn on_postgres(name: &str, test: fn(Cluster)) {
    if !postgres::is_there(name) {
        return;
    }
    let postgres = Postgres::start();
    let url = postgres.url(&postgres.create());
    let start = || Host::start_with(&["--storage", &url, "--no-balance"]);
    let mut cluster = Cluster::of(start);
    cluster.hosts.extend([start(), start()]);
    cluster.settle();
    test(cluster);
}

/// Stops the callers also when the test panics.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn rounds_under_load(cluster: Cluster) {
    deploy(&cluster.hosts[0], "trader-1");
    let (stop, done) = (AtomicBool::new(false), [(); 6].map(|()| AtomicU64::new(0)));
    let grain = |caller: usize| (TYPES[caller % 2], format!("k{caller}"));
    std::thread::scope(|scope| {
        let _stop = Stop(&stop);
        for (caller, done) in done.iter().enumerate() {
            let (mut client, (kind, key), stop) = (cluster.hosts[caller % 3].client(), grain(caller), &stop);
            scope.spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    let number = done.load(Ordering::Relaxed) + 1;
                    let request = trade(kind, &key, "trade").header("idempotency-key", &number.to_string());
                    assert_eq!(client.send(&request).integer() as u64, number);
                    done.store(number, Ordering::Relaxed);
                }
            });
        }
        for change in 0..2 * soak::or(4, 20) {
            let request = match change % 2 {
                0 => deploy_request("trader-2", ""),
                _ => rollback_request(""),
            };
            cluster.hosts[change % 3].client().send(&request).expect(200);
            let before = done.each_ref().map(|done| done.load(Ordering::Relaxed));
            let has_called = |(done, before): (&AtomicU64, u64)| done.load(Ordering::Relaxed) > before + 1;
            wait::until_equal("every caller has run the new code", true, || {
                done.iter().zip(before).all(has_called)
            });
        }
    });
    for (caller, done) in done.into_iter().map(AtomicU64::into_inner).enumerate() {
        let (kind, key) = grain(caller);
        assert_eq!(counts(&cluster.hosts[0], kind, &key), (done, done));
        println!("{kind}/{key}: {done} calls");
    }
    for kind in TYPES {
        let status = cluster.hosts[0]
            .client()
            .fetch(&format!("/v1/modules/{kind}/upgrade"))
            .value();
        assert_eq!((&status["revision"], &status["stuck"]), (&json!(1), &json!(0)));
    }
}

#[test]
fn slow_deploys_and_rollbacks_fail_no_keyed_call_and_repeat_no_effect() {
    rounds_under_load(Cluster::start(3));
}

#[test]
fn slow_deploys_and_rollbacks_on_postgres() {
    on_postgres("slow_deploys_and_rollbacks_on_postgres", rounds_under_load);
}

/// Cuts changes off at random moments of their duration, by hanging up or by killing a host.
fn interrupted_changes(mut cluster: Cluster) {
    let mut random = Random::new(seed::of_this_run());
    deploy(&cluster.hosts[0], "trader-1");
    let began = Instant::now();
    deploy(&cluster.hosts[0], "trader-2");
    let duration = began.elapsed().as_micros() as u64;
    for round in 0..soak::or(3, 60) {
        let before = revisions(&cluster.hosts[0]);
        let request = if before == [1, 1] {
            deploy_request("trader-2", "")
        } else {
            rollback_request("")
        };
        let mut client = cluster.hosts[0].client();
        client.write(&request).unwrap();
        std::thread::sleep(Duration::from_micros(random.below(duration * 3 / 2)));
        match round % 3 {
            2 => client.close(),
            // The host that makes the change, or one that follows it.
            victim => {
                cluster.hosts[victim].kill();
                cluster.hosts[victim].start_again();
                cluster.settle();
            }
        }
        let after = wait::until("the hosts agree", || {
            let mut seen = cluster.hosts.iter().map(|host| {
                // One response, so that it shows one moment.
                let list = host.client().fetch("/v1/modules").value();
                let [left, right] = [0, 1].map(|at| list["modules"][at]["revision"].as_u64().unwrap());
                assert_eq!(left, right, "only one type has switched");
                left
            });
            let first = seen.next();
            first.filter(|first| seen.all(|other| other == *first))
        });
        println!("round {round}: revision {} to {after}", before[0]);
    }
}

#[test]
fn slow_an_interrupted_change_switches_all_types_or_none() {
    interrupted_changes(Cluster::start(3));
}

#[test]
fn slow_an_interrupted_change_on_postgres() {
    on_postgres("slow_an_interrupted_change_on_postgres", interrupted_changes);
}

fn pending_work_is_counted_once(cluster: Cluster) {
    deploy(&cluster.hosts[0], "trader-1");
    deploy(&cluster.hosts[1], "trader-2");
    for key in 0..12 {
        let mut client = cluster.hosts[key % 3].client();
        client.call(&format!("left/{key}/remind"), r#"["right"]"#).expect(200);
    }
    // A replica may get a commit after its reply.
    wait::until_equal("all work is counted", json!([12, 12, 12]), || {
        let report = cluster.hosts[2]
            .client()
            .send(&rollback_request("&dry_run=true"))
            .value();
        let [left, right] = [0, 1].map(|at| &report["types"][at]["check"]);
        json!([
            left["checked"],
            left["pending"][0]["schedules"],
            right["pending"][0]["messages"]
        ])
    });
    cluster.hosts[2]
        .client()
        .send(&rollback_request(""))
        .problem(409, "breaking_change");
}

#[test]
fn pending_work_is_counted_once_on_all_hosts() {
    pending_work_is_counted_once(Cluster::start(3));
}

#[test]
fn slow_pending_work_is_counted_on_postgres() {
    on_postgres("slow_pending_work_is_counted_on_postgres", pending_work_is_counted_once);
}

#[test]
fn slow_a_module_that_one_host_refuses_is_not_deployed() {
    let mut cluster = Cluster::start(2);
    let strict = cluster.join_with(&["--memory-limit", "64KiB"]);
    cluster.settle();
    let refusal = cluster.hosts[0].client().send(&deploy_request("trader-1", "")).json();
    let detail = refusal["detail"].as_str().unwrap();
    assert!(detail.starts_with(&format!("host {}", cluster.id(strict))), "{refusal}");
    let history = cluster.hosts[1]
        .client()
        .send(&Request::new("GET", "/v1/deploys"))
        .value();
    assert_eq!(history["deploys"], json!([]));
}

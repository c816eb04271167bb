//! A repeated request under the same `idempotency-key` has one effect, in every grain that it reaches.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use granary_tests::occupied::{is_in_its_first_turn, occupy};
use granary_tests::seed::{self, Random};
use granary_tests::{Client, Host, Reply, Request, wait};
use serde_json::json;

fn keyed<'a>(path: &str, key: &str, body: &str) -> Request<'a> {
    Request::new("POST", format!("/v1/grains/{path}"))
        .header("idempotency-key", key)
        .body(body)
}

fn value(client: &mut Client, key: &str) -> i64 {
    client.fetch(&format!("/v1/grains/probe/{key}/get")).integer()
}

fn probe() -> (Host, Client) {
    let host = Host::start();
    host.deploy("probe");
    let client = host.client();
    (host, client)
}

#[test]
fn a_repeat_survives_eviction() {
    let host = Host::start_with(&["--idle-timeout", "100ms"]);
    host.deploy("probe");
    let mut client = host.client();
    assert_eq!(client.send(&keyed("probe/a/add", "k", "[5]")).integer(), 5);
    wait::until_equal("the grain is evicted", json!(false), || {
        client.fetch("/v1/grains/probe/a").value()["resident"].clone()
    });
    assert_eq!(client.send(&keyed("probe/a/add", "k", "[5]")).integer(), 5);
    assert_eq!(value(&mut client, "a"), 5);
}

fn delete(client: &mut Client, key: &str, once: &str) {
    let deletion = Request::new("DELETE", format!("/v1/grains/probe/{key}")).header("idempotency-key", once);
    client.send(&deletion).expect(204);
}

/// Also when there was nothing to delete, and whatever the host has been through since.
#[test]
fn a_repeated_deletion_deletes_nothing_that_came_after_the_first() {
    let (mut host, mut client) = probe();
    client.call("probe/a/add", "[3]").expect(200);
    for key in ["a", "b"] {
        delete(&mut client, key, "k");
        assert_eq!(client.call(&format!("probe/{key}/add"), "[7]").integer(), 7);
        delete(&mut client, key, "k");
        assert_eq!(value(&mut client, key), 7);
    }
    host.kill();
    host.start_again();
    let mut client = host.client();
    for key in ["a", "b"] {
        delete(&mut client, key, "k");
        assert_eq!(value(&mut client, key), 7);
        delete(&mut client, key, "another");
        assert_eq!(value(&mut client, key), 0);
    }
}

/// Clients write a request anew when they send it again.
#[test]
fn a_repeat_may_be_written_in_another_way_and_a_set_in_another_order() {
    let host = Host::start();
    host.deploy("probe");
    let client = &mut host.client();
    let mut add = |body: &str| {
        let request = Request::new("POST", "/v1/grains/probe/a/add_names").header("idempotency-key", "k");
        client.send(&request.body(body.to_owned()))
    };
    for body in [
        r#"{"names": ["a", "b"]}"#,
        r#"{"names":["b","a"]}"#,
        r#"[ ["\u0061", "b"], null ]"#,
    ] {
        assert_eq!(add(body).integer(), 2, "{body}");
    }
    add(r#"[["a", "c"]]"#).problem(422, "idempotency_mismatch");
}

/// A machine learns the right time late: an entry that is dated an hour back is as good as any.
#[test]
fn a_repeat_is_known_after_the_wall_clock_was_put_right() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "-3600").unwrap();
    let mut host = Host::prepared(&[]).sabotaged(Some(format!("clock:{}", file.path().display()).leak()));
    host.start_again();
    host.deploy("counter");
    let add = Request::new("POST", "/v1/grains/counter/a/add")
        .header("idempotency-key", "k")
        .body("[5]");
    assert_eq!(host.client().send(&add).integer(), 5);
    assert!(host.stop().success());
    std::fs::write(&file, "0").unwrap();
    host.start_again();
    assert_eq!(host.client().send(&add).integer(), 5);
    assert_eq!(host.client().call("counter/a/get", "").integer(), 5);
}

#[test]
fn a_repeat_while_the_first_is_worked_on_says_so() {
    let (host, mut client) = probe();
    client.call("probe/gate/add", "[1]").expect(200);
    let (mut first, request) = (host.client(), keyed("probe/a/wait_at", "k", r#"["gate"]"#));
    first.write(&request).unwrap();
    wait::until_equal("the turn has begun", true, || is_in_its_first_turn(&mut client, "a"));
    client.send(&request).problem(409, "idempotency_in_progress");
    client.call("probe/gate/add", "[-1]").expect(200);
    assert_eq!(first.read().unwrap().value(), json!(null));
    // A turn that ran again would now wait until its deadline.
    client.call("probe/gate/add", "[1]").expect(200);
    assert_eq!(client.send(&request).value(), json!(null), "stored by now");
}

#[test]
fn a_long_key_is_refused() {
    let (_host, mut client) = probe();
    client
        .send(&keyed("probe/a/add", &"k".repeat(256), "[1]"))
        .problem(400, "bad_arguments");
    client.send(&keyed("probe/a/add", &"k".repeat(255), "[1]")).expect(200);
}

/// a adds 7 and calls m. m calls b, which adds 3 and commits, and at the same time a slow grain. The kill comes while a
/// and m wait for the slow one: b has committed, a and m have not.
#[test]
fn a_retry_after_the_caller_was_killed_has_one_effect_in_each_grain() {
    let (mut host, mut client) = probe();
    let _busy = occupy(&host, "slow");
    let calls = json!([
        {"grain_type": "probe", "key": "b", "method": "add", "args": [3]},
        {"grain_type": "probe", "key": "slow", "method": "add", "args": [0]},
    ]);
    let body = json!([7, "probe", "m", "call_all", [calls]]).to_string();
    let request = keyed("probe/a/pass_on", "k", &body);
    let mut killed = host.client();
    killed.write(&request).unwrap();
    wait::until_equal("the callee has committed", 3, || value(&mut client, "b"));
    host.kill();
    assert!(killed.read().is_err(), "the caller was still waiting");

    host.start_again();
    let mut client = host.client();
    assert_eq!(
        client.fetch("/v1/grains/probe/a").value()["seq"],
        0,
        "the caller had not committed"
    );
    assert_eq!(value(&mut client, "b"), 3);
    let reply = client.send(&request);
    assert_eq!(reply.value()[0]["value"], 3, "the callee's stored reply");
    assert_eq!([value(&mut client, "a"), value(&mut client, "b")], [7, 3]);
    assert_eq!(client.send(&request).body, reply.body);
    assert_eq!([value(&mut client, "a"), value(&mut client, "b")], [7, 3]);
}

/// One turn makes more calls to one grain than a client makes on its own in a while.
#[test]
fn a_retry_of_a_wide_fan_out_to_one_grain_has_one_effect_for_each_call() {
    const CALLS: i64 = 250;
    let (mut host, mut client) = probe();
    let add = json!({"grain_type": "probe", "key": "b", "method": "add", "args": [1]});
    let _busy = occupy(&host, "slow");
    let slow = json!({"grain_type": "probe", "key": "slow", "method": "add", "args": [0]});
    let mut calls = vec![add; CALLS as usize];
    calls.push(slow);
    let request = keyed("probe/m/call_all", "k", &json!([calls]).to_string());
    let mut killed = host.client();
    killed.write(&request).unwrap();
    wait::until_equal("all have been carried out", CALLS, || value(&mut client, "b"));
    host.kill();
    assert!(killed.read().is_err(), "the caller was still waiting");
    host.start_again();
    let mut client = host.client();
    client.send(&request).expect(200);
    assert_eq!(value(&mut client, "b"), CALLS);
}

const PAYERS: usize = 8;
const TRANSFERS: usize = 60;
const KILLS: usize = 3;

/// Payers transfer one coin at a time, each under a key of its own, and repeat until they know the outcome. The host is
/// killed again and again. In the end every transfer took place once.
#[test]
fn retried_transfers_take_place_once_whenever_the_host_is_killed() {
    let mut random = Random::new(seed::of_this_run());
    let mut host = Host::start();
    host.deploy("sync-bank");
    for payer in 0..PAYERS {
        host.client()
            .call(&format!("sync-bank/from-{payer}/deposit"), "[1000]")
            .expect(200);
    }
    let address = Mutex::new(host.address());
    let done = AtomicU64::new(0);
    std::thread::scope(|scope| {
        for payer in 0..PAYERS {
            let (address, done) = (&address, &done);
            scope.spawn(move || {
                for transfer in 0..TRANSFERS {
                    transfer_until_known(address, payer, transfer);
                    done.fetch_add(1, Ordering::SeqCst);
                }
            });
        }
        for kill in 1..=KILLS {
            let enough = (kill * PAYERS * TRANSFERS / (KILLS + 1)) as u64;
            wait::until("the next kill is due", || {
                (done.load(Ordering::SeqCst) >= enough).then_some(())
            });
            std::thread::sleep(Duration::from_micros(random.below(20_000)));
            host.kill();
            host.start_again();
            *address.lock().unwrap_or_else(PoisonError::into_inner) = host.address();
        }
    });
    let mut client = host.client();
    for payer in 0..PAYERS {
        let balances = ["from", "to"].map(|side| {
            client
                .fetch(&format!("/v1/grains/sync-bank/{side}-{payer}/balance"))
                .integer()
        });
        assert_eq!(balances, [1000 - TRANSFERS as i64, TRANSFERS as i64], "payer {payer}");
    }
}

fn transfer_until_known(address: &Mutex<std::net::SocketAddr>, payer: usize, transfer: usize) {
    let request = keyed(
        &format!("sync-bank/from-{payer}/transfer"),
        &format!("t{payer}-{transfer}"),
        &format!(r#"["to-{payer}", 1]"#),
    );
    wait::until("the transfer is answered", || {
        let host = *address.lock().unwrap_or_else(PoisonError::into_inner);
        let reply: Reply = Client::new(host).try_send(&request).ok()?;
        match reply.status {
            409 => None,
            _ => Some(reply.expect(200).integer()),
        }
    });
}

//! One turn at a time: traps among pipelined turns, circles of waits, callers that go away.

use std::net::SocketAddr;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use granary_tests::occupied::{Occupied, is_in_its_first_turn, occupy, queued};
use granary_tests::{Client, Host, Reply, Request, soak, wait};
use serde_json::{Value, json};

/// The longest time until a deadlock is told, measured in soak. In an ordinary run the error code tells: a circle that
/// isn't found ends with the deadline's code.
const AT_ONCE: Duration = Duration::from_millis(100);

fn told_at_once(took: Duration) {
    soak::measured(&format!("told after {took:?}"), took < AT_ONCE);
}

fn call_in_background(address: SocketAddr, path: &str, body: &str) -> JoinHandle<(Reply, Duration)> {
    let (path, body) = (path.to_owned(), body.to_owned());
    thread::spawn(move || {
        let started = Instant::now();
        let reply = Client::new(address).call(&path, &body);
        (reply, started.elapsed())
    })
}

#[test]
fn many_traps_between_many_adds_leave_exactly_the_adds() {
    let mut host = Host::start();
    host.deploy("probe");
    let address = host.address();
    let adders: Vec<_> = (0..16)
        .map(|number| {
            thread::spawn(move || {
                let mut client = Client::new(address);
                for _ in 0..20 {
                    client.call("probe/a/add", "[1]").expect(200);
                    if number % 4 == 0 {
                        client.call("probe/a/trap_after_write", "[1000]").problem(500, "trap");
                    } else if number % 8 == 1 {
                        // This reloads the grain while commits are in flight.
                        client.call("probe/a/exit", "[1]").problem(500, "trap");
                    }
                }
            })
        })
        .collect();
    adders.into_iter().for_each(|adder| adder.join().unwrap());
    assert_eq!(host.client().fetch("/v1/grains/probe/a/get").integer(), 320);
    host.kill();
    host.start_again();
    assert_eq!(host.client().fetch("/v1/grains/probe/a/get").integer(), 320);
}

fn forward(key: &str, method: &str, args: Value) -> Value {
    json!({"grain_type": "probe", "key": key, "method": method, "args": args})
}

#[test]
fn slow_a_call_to_a_waiting_caller_is_a_deadlock() {
    let host = Host::start();
    host.deploy("probe");
    a_call_that_comes_back_is_a_deadlock_at_once(&host);
    a_deadlock_that_is_passed_on_keeps_its_code(&host);
    a_circle_of_suspended_turns_is_found_once(&host);
}

fn a_call_that_comes_back_is_a_deadlock_at_once(host: &Host) {
    let mut client = host.client();
    let back = forward("a", "add", json!([1]));
    let body = forward(
        "b",
        "call",
        json!([back["grain_type"], back["key"], back["method"], back["args"]]),
    );
    let started = Instant::now();
    let outcome = client.call("probe/a/call", &body.to_string()).value();
    told_at_once(started.elapsed());
    // The turn of b ended well: the deadlock was a value to it.
    assert_eq!(outcome["value"]["code"], "deadlock", "{outcome}");
    assert_eq!(client.call("probe/a/add", "[1]").integer(), 1);
    assert_eq!(client.call("probe/b/add", "[1]").integer(), 1);
}

fn a_deadlock_that_is_passed_on_keeps_its_code(host: &Host) {
    host.deploy("counter");
    let started = Instant::now();
    host.client()
        .call("counter/a/mirror", r#"["a"]"#)
        .problem(508, "deadlock");
    told_at_once(started.elapsed());
    assert_eq!(host.client().call("counter/a/add", "[1]").integer(), 1);
}

#[test]
fn slow_crossing_transfers_all_succeed() {
    let host = Host::start();
    host.deploy("sync-bank");
    let mut client = host.client();
    client.call("sync-bank/alice/deposit", "[1000]").expect(200);
    client.call("sync-bank/bob/deposit", "[1000]").expect(200);
    for _ in 0..200 {
        let there = call_in_background(host.address(), "sync-bank/alice/transfer", r#"["bob", 1]"#);
        let back = call_in_background(host.address(), "sync-bank/bob/transfer", r#"["alice", 1]"#);
        for (reply, _) in [there.join().unwrap(), back.join().unwrap()] {
            reply.expect(200);
        }
    }
    let balances = ["alice", "bob"].map(|key| client.fetch(&format!("/v1/grains/sync-bank/{key}/balance")).integer());
    assert_eq!(balances, [1000, 1000]);
}

/// a waits for m1, b for m2; then m1 calls b, and m2 calls a. The middle grains are busy until a and b wait for them,
/// so the circle closes every time. The call that closes it fails, because all are non-atomic.
fn a_circle_of_suspended_turns_is_found_once(host: &Host) {
    for round in 0..5 {
        let key = |name: &str| format!("{name}-{round}");
        let busy = ["m1", "m2"].map(|middle| occupy(host, &key(middle)));
        let through = |from: &str, middle: &str, to: &str| {
            let call = json!(["probe", key(to), "add", [1]]);
            let body = forward(&key(middle), "call_separately", call);
            call_in_background(
                host.address(),
                &format!("probe/{}/call_separately", key(from)),
                &body.to_string(),
            )
        };
        let calls = [through("a", "m1", "b"), through("b", "m2", "a")];
        let mut asking = host.client();
        for middle in ["m1", "m2"] {
            wait::until_equal("it is waited for", 1, || queued(&mut asking, &key(middle)));
        }
        let released = Instant::now();
        busy.into_iter().for_each(Occupied::release);
        let outcomes = calls.map(|call| {
            let (reply, _) = call.join().unwrap();
            reply.value()["value"]["code"].as_str().unwrap().to_owned()
        });
        told_at_once(released.elapsed());
        let mut codes = outcomes.clone();
        codes.sort();
        assert_eq!(codes, ["deadlock", "ok"], "round {round}: {outcomes:?}");
        let sum: i64 = ["a", "b"]
            .map(|name| host.client().call(&format!("probe/{}/get", key(name)), "").integer())
            .iter()
            .sum();
        assert_eq!(sum, 1, "the other call took place");
    }
}

#[test]
fn a_caller_that_goes_away_does_not_stop_its_turn() {
    let mut host = Host::start();
    host.deploy("probe");
    let mut client = host.client();
    let mut leaving = host.client();
    // The turn waits for a busy callee: it surely runs when the connection closes.
    let busy = occupy(&host, "busy");
    let body = json!({"n": 7, "grain_type": "probe", "key": "busy", "method": "get", "args": []});
    let request = Request::new("POST", "/v1/grains/probe/a/pass_on").body(body.to_string());
    leaving.write(&request).unwrap();
    wait::until_equal("the turn has begun", true, || is_in_its_first_turn(&mut client, "a"));
    leaving.close();
    busy.release();
    wait::until_equal("the turn has ended and committed", 7, || {
        client.fetch("/v1/grains/probe/a/get").integer()
    });
    host.kill();
    host.start_again();
    assert_eq!(host.client().fetch("/v1/grains/probe/a/get").integer(), 7);
}

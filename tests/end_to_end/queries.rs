//! What a query sees of grains in memory and of stored ones, which has to be the same.

use std::time::Duration;

use granary_tests::{Client, Host, Request, procfs};
use serde_json::{Value, json};

/// Asks all probes, and returns their values. Queries get a processor last, so beside other tests they need time.
fn ask(client: &mut Client, method: &str, args: &str) -> Vec<Value> {
    let request = Request::new("POST", format!("/v1/query/probe/{method}?deadline=60s")).body(args);
    let text = client.send(&request).expect(200).text();
    let lines = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let mut lines: Vec<Value> = lines.collect();
    let completeness = &lines.pop().unwrap()["completeness"];
    assert_eq!(completeness["per_cent"], json!(100.0), "{completeness}");
    lines.sort_by_key(|line| line["key"].to_string());
    lines.into_iter().map(|line| line["value"].clone()).collect()
}

#[test]
fn a_method_of_the_type_reduces_values() {
    let host = Host::start();
    host.deploy("probe");
    let mut client = host.client();
    // The method runs on a new grain's state, also when there is a grain of that key.
    for (key, value) in [("a", 1), ("b", 4), ("reduce", 8)] {
        client
            .call(&format!("probe/{key}/add"), &format!("[{value}]"))
            .expect(200);
    }
    let mut ask = |query: &str| client.send(&Request::new("POST", format!("/v1/query/probe/{query}")));
    let text = ask("get?reduce=bits()&where=%3C8").expect(200).text();
    assert_eq!(text.lines().next(), Some(r#"{"value":5,"count":2}"#));
    let none = ask("get?reduce=bits()&where=%3E8").expect(200).text();
    assert_eq!(none.lines().next(), Some(r#"{"value":null,"count":0}"#));
    ask("get?reduce=nothing()").problem(404, "unknown_method");
    ask("get?reduce=add()").problem(400, "bad_arguments");
    ask("get?reduce=get()").problem(400, "bad_arguments");
    ask("whoami?reduce=bits()").problem(400, "bad_arguments");
}

#[test]
fn smoke_a_stored_grain_answers_like_one_in_memory_and_stays_out_of_it() {
    let mut host = Host::start();
    host.deploy("probe");
    let mut client = host.client();
    for key in ["a", "b"] {
        client.call(&format!("probe/{key}/add"), "[7]").expect(200);
    }
    host.kill();
    host.start_again();
    let mut client = host.client();
    client.call("probe/a/get", "").expect(200);
    assert_eq!(ask(&mut client, "get", ""), [json!(7), json!(7)]);
    // A method that calls other grains gets their replies, as it does in a call.
    let args = r#"["probe", "c", "get"]"#;
    let called = client.call("probe/a/ask", args).value();
    assert_eq!(ask(&mut client, "ask", args), [called.clone(), called]);
    let is_resident =
        |client: &mut Client, key| client.fetch(&format!("/v1/grains/probe/{key}")).value()["resident"].clone();
    assert_eq!(
        (is_resident(&mut client, "a"), is_resident(&mut client, "b")),
        (json!(true), json!(false))
    );
}

/// A query's threads get a processor last. A call that comes while such a thread reads the grain mustn't wait for that.
#[test]
fn slow_a_read_that_a_call_waits_for_goes_on_at_the_calls_priority() {
    /// Some 200 ms of processor time.
    const ROUNDS: &str = "[80000000]";
    let host = Host::start();
    host.deploy("probe");
    host.client().call("probe/a/add", "[1]").expect(200);
    // Of the queries' threads, and of all.
    let times = || ["background", ""].map(|name| procfs::thread_nanos(host.pid(), name));
    let before = times();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let query = Request::new("POST", "/v1/query/probe/compute?deadline=60s").body(ROUNDS);
            host.client().send(&query).expect(200);
        });
        while times()[0] < before[0] + 10_000_000 {
            std::thread::sleep(Duration::from_millis(1));
        }
        assert_eq!(host.client().call("probe/a/get", "").expect(200).integer(), 1);
    });
    let after = times();
    assert!(
        (after[0] - before[0]) * 2 < after[1] - before[1],
        "{before:?}, then {after:?}"
    );
}

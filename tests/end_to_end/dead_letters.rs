//! Messages and schedules that keep failing, and what operators can do with them.

use granary_tests::cli::granary;
use granary_tests::courier::{self, call, effects, read, send, until_drained, until_received};
use granary_tests::{Host, Request, built, wait};
use serde_json::{Value, json};

fn until_listed(host: &Host, query: &str, count: usize) -> Vec<Value> {
    wait::until("the dead letters are listed", || {
        let page = host.client().fetch(&format!("/v1/dead-letters{query}")).value();
        page["dead_letters"]
            .as_array()
            .filter(|all| all.len() == count)
            .cloned()
    })
}

#[test]
fn smoke_what_keeps_trapping_becomes_a_dead_letter_that_can_be_retried_or_dropped() {
    let mut host = courier::start(&[]);
    for key in ["b", "c"] {
        call(&host, key, "set_broken", json!([true])).expect(200);
    }
    // Each attempt calls `d` before it traps.
    call(
        &host,
        "a",
        "send",
        json!(["courier", "b", "call_then_record", ["d", 1]]),
    )
    .expect(200);
    call(&host, "a", "send", json!(["courier", "b", "set_broken", [false]])).expect(200);
    call(&host, "a", "forward", json!(["b", 2])).expect(200);
    call(&host, "c", "schedule", json!(["job", { "after": 0 }, 3])).expect(200);
    until_received(&host, "b", json!([2]));
    until_listed(&host, "", 2);
    assert_eq!(host.metric("granary_failed_turns_total"), Some(10.0));
    assert_eq!(
        read(&host, "d", "received"),
        json!([]),
        "each attempt's call is undone with it"
    );
    assert!(host.stop().success());
    host.start_again();

    let [message, job] = &until_listed(&host, "?type=courier", 2)[..] else {
        unreachable!()
    };
    assert_eq!((&message["key"], &message["code"]), (&json!("b"), &json!("trap")));
    assert_eq!(message["sender"], json!({ "type": "courier", "key": "a" }));
    assert_eq!(message["args"], json!({ "to": "d", "value": 1 }));
    assert_eq!((&job["schedule"], &job["sender"]), (&json!("job"), &Value::Null));
    assert_eq!(effects(&host, "courier/c")["schedules"], json!([]));
    let listed = granary(&host, &["dead-letters", "courier/b"]);
    assert!(
        listed.ok().contains("call_then_record from courier/a: trap: "),
        "{listed:?}"
    );

    let id = message["id"].to_string();
    assert_eq!(
        granary(&host, &["dead-letters", "retry", "courier/b", &id]).ok(),
        "retrying 1 dead letter"
    );
    until_received(&host, "b", json!([2, 1]));
    until_received(&host, "d", json!([1]));
    granary(&host, &["dead-letters", "retry", "courier/b", &id]).expect(1);
    assert_eq!(
        granary(&host, &["dead-letters", "drop", "courier/c", "--all"]).ok(),
        "dropped 1 dead letter"
    );
    assert_eq!(granary(&host, &["dead-letters", "list"]).ok(), "");
}

#[test]
fn slow_a_message_that_no_longer_fits_is_a_dead_letter_at_once_and_survives_a_rollback() {
    let host = Host::start();
    let mut client = host.client();
    client.deploy("t", &built::module_bytes("courier")).expect(201);
    // The guest rejects these, because only it knows the parameter's type.
    for _ in 0..120 {
        client.send(&send("t/a/set_broken", json!(["no flag"]))).expect(202);
    }
    until_drained(&host, "t/a");
    let listed = granary(&host, &["dead-letters", "--json"]);
    assert_eq!(
        listed
            .ok()
            .lines()
            .filter(|line| line.contains("bad_arguments"))
            .count(),
        120
    );
    assert_eq!(client.fetch("/v1/grains/t/a").value()["exists"], false);
    assert_eq!(
        client.send(&Request::new("DELETE", "/v1/dead-letters/t/a")).value()["count"],
        120
    );

    client.send(&send("t/b/set_broken", json!(["no flag"]))).expect(202);
    until_listed(&host, "?type=t&key=b", 1);
    let breaking = Request::new("PUT", "/v1/modules/t?allow_breaking=true").body(built::module_bytes("counter"));
    client.send(&breaking).expect(201);
    client
        .send(&Request::new("POST", "/v1/dead-letters/t/b/retry"))
        .expect(200);
    until_drained(&host, "t/b");
    client.roll_back("t").expect(200);
    assert_eq!(until_listed(&host, "", 1)[0]["code"], "unknown_method");
}

//! Deleting a type with its grains on one host.

use granary_tests::cli::granary;
use granary_tests::{Host, Reply, Request, built, courier, wait};
use serde_json::json;

fn delete(host: &Host, path: &str) -> Reply {
    host.client()
        .send(&Request::new("DELETE", format!("/v1/modules/{path}")))
}

fn keyed_add(host: &Host, n: i64) -> Reply {
    let add = Request::new("POST", "/v1/grains/counter/alice/add").header("idempotency-key", "k");
    host.client().send(&add.body(format!("[{n}]")))
}

#[test]
fn a_deleted_type_stays_gone_and_its_name_starts_empty() {
    let mut host = Host::start();
    host.deploy("counter");
    host.deploy("bank");
    assert_eq!(keyed_add(&host, 5).integer(), 5);
    host.client().call("bank/alice/deposit", "[7]").expect(200);
    for key in 0..70 {
        host.client().call(&format!("counter/{key}/add"), "[1]").expect(200);
    }
    for unconfirmed in [
        "counter",
        "counter?confirm=true",
        "counter?confirm=bank",
        "counter?yes=counter",
    ] {
        delete(&host, unconfirmed).problem(400, "bad_arguments");
    }
    assert!(
        granary(&host, &["rm", "--type", "counter"])
            .expect(2)
            .stderr
            .contains("--yes")
    );
    assert_eq!(host.client().call("counter/alice/get", "[]").integer(), 5);
    delete(&host, "other?confirm=other").problem(404, "unknown_type");

    granary(&host, &["rm", "--type", "counter", "--yes"]).ok();
    host.kill();
    host.start_again();
    assert_eq!(
        delete(&host, "counter?confirm=counter").value(),
        json!({ "type": "counter", "done": true })
    );
    keyed_add(&host, 5).problem(404, "unknown_type");
    assert!(!granary(&host, &["ls"]).ok().contains("counter"));
    assert!(
        granary(&host, &["rollback", "counter"])
            .expect(1)
            .stderr
            .contains("unknown_type")
    );

    host.deploy("counter");
    assert_eq!(granary(&host, &["ls", "counter"]).ok(), "");
    assert_eq!(
        keyed_add(&host, 2).integer(),
        2,
        "neither the state nor the stored reply is left"
    );
    assert!(
        granary(&host, &["rollback", "counter"])
            .expect(1)
            .stderr
            .contains("no_revision")
    );
    assert_eq!(host.client().call("bank/alice/deposit", "[1]").integer(), 8);
}

#[test]
fn slow_a_deletion_takes_all_that_it_names_and_no_more() {
    let host = Host::start();
    a_volatile_grain_that_was_never_stored_is_deleted_too(&host);
    rm_refuses_a_pattern_unless_a_grain_has_that_very_key(&host);
    a_deleted_type_takes_its_effects_along_and_blocks_no_sender(&host);
}

fn a_volatile_grain_that_was_never_stored_is_deleted_too(host: &Host) {
    host.deploy("probe-volatile");
    assert_eq!(host.client().call("probe-volatile/a/add", "[5]").integer(), 5);
    granary(host, &["rm", "--type", "probe-volatile", "--yes"]).ok();
    host.deploy("probe-volatile");
    assert_eq!(granary(host, &["ls", "probe-volatile"]).ok(), "");
    assert_eq!(host.client().call("probe-volatile/a/add", "[1]").integer(), 1);
}

#[test]
fn slow_a_crash_during_the_deletion_brings_no_grain_back() {
    let mut host = Host::start();
    host.deploy("counter");
    let mut client = host.client();
    for key in 0..300 {
        client.call(&format!("counter/{key}/add"), "[1]").expect(200);
    }
    client
        .write(&Request::new("DELETE", "/v1/modules/counter?confirm=counter"))
        .unwrap();
    wait::until("the type is gone", || {
        (host.client().call("counter/0/get", "[]").status == 404).then_some(())
    });
    host.kill();
    host.start_again();
    host.client().call("counter/99/get", "[]").problem(404, "unknown_type");
    wait::until("the type is deployed again", || {
        (host.client().deploy("counter", &built::module_bytes("counter")).status == 201).then_some(())
    });
    assert_eq!(granary(&host, &["ls", "counter"]).ok(), "");
    assert_eq!(host.client().call("counter/99/get", "[]").integer(), 0);
}

fn rm_refuses_a_pattern_unless_a_grain_has_that_very_key(host: &Host) {
    host.deploy("counter");
    let refused = granary(host, &["rm", "counter/*"]);
    assert!(
        refused.expect(2).stderr.contains("granary rm --type counter"),
        "{refused:?}"
    );
    granary(host, &["call", "counter/*", "add", "n=1"]).ok();
    granary(host, &["rm", "counter/*"]).ok();
    assert_eq!(granary(host, &["ls", "counter"]).ok(), "");
}

fn a_deleted_type_takes_its_effects_along_and_blocks_no_sender(host: &Host) {
    host.deploy("courier");
    host.deploy("counter");
    let send = |delay_ms: u64| courier::call(host, "a", "send", json!(["counter", "b", "add", [1], delay_ms]));
    send(1_000).expect(200);
    granary(host, &["rm", "--type", "counter", "--yes"]).ok();
    assert_eq!(send(0).problem(422, "guest_error")["error"]["code"], "unknown_type");
    courier::until_drained(host, "courier/a");
    host.deploy("counter");
    assert_eq!(host.client().call("counter/b/get", "[]").integer(), 0);

    send(3_600_000).expect(200);
    courier::call(host, "a", "expire_after", json!([3_600_000])).expect(200);
    granary(host, &["rm", "--type", "courier", "--yes"]).ok();
    host.deploy("courier");
    courier::call(host, "a", "record", json!([1])).expect(200);
    let effects = courier::effects(host, "courier/a");
    assert_eq!((&effects["messages"], &effects["schedules"]), (&json!([]), &json!([])));
}

//! A call that is repeated under its idempotency key has one effect, in every grain that it reaches.

use serde_json::json;

use crate::world::{Reply, World, failure};

scenarios! {
    smoke_on_hosts: [repeat_gets_the_stored_reply, reply_outlasts_a_deletion],
    virtual_only: [
        passed_on_failure_is_stored,
        trap_is_not_stored,
        other_call_is_refused,
        no_reply_is_evicted,
        order_of_calls_is_free,
    ],
}

const MISMATCH: (u16, &str) = (422, "idempotency_mismatch");

fn add(world: &dyn World, key: &str, n: i64) -> Reply {
    world.invoke("probe/a/add", json!([n]), Some(key))
}

fn repeat_gets_the_stored_reply(world: &mut dyn World) {
    world.deploy("probe");
    assert_eq!(add(world, "k", 5).unwrap(), 5);
    assert_eq!(world.call("probe/a/add", json!([1])), 6);
    assert_eq!(add(world, "k", 5).unwrap(), 5);
    assert_eq!(world.read("probe/a/get"), 6);
    world.crash();
    assert_eq!(add(world, "k", 5).unwrap(), 5);
    assert_eq!(world.read("probe/a/get"), 6);
    let elsewhere = world.invoke("probe/b/add", json!([5]), Some("k"));
    assert_eq!(elsewhere.unwrap(), 5);
    assert_eq!(world.read("probe/b/get"), 5, "each grain has its own keys");
}

/// Otherwise a client that has yet to hear of its call would repeat the call's effect after the deletion.
fn reply_outlasts_a_deletion(world: &mut dyn World) {
    world.deploy("probe");
    assert_eq!(add(world, "k", 5).unwrap(), 5);
    world.delete("probe/a");
    assert!(!world.exists("probe/a"));
    assert_eq!(world.keys("probe"), [""; 0]);
    for _ in 0..2 {
        assert_eq!(add(world, "k", 5).unwrap(), 5);
        assert_eq!(world.read("probe/a/get"), 0, "it is still deleted");
        world.crash();
    }
    failure(add(world, "k", 6), MISMATCH);
    assert_eq!(world.call("probe/a/add", json!([1])), 1);
    assert_eq!(add(world, "k", 5).unwrap(), 5);
    assert_eq!(world.read("probe/a/get"), 1);
}

/// The grain adds 1 and calls itself, which fails. Its non-atomic method passes that failure on, and the addition stands.
fn passed_on_failure_is_stored(world: &mut dyn World) {
    world.deploy("probe");
    for _ in 0..2 {
        let reply = world.invoke(
            "probe/a/pass_on_separately",
            json!([1, "probe", "a", "get", []]),
            Some("k"),
        );
        let failure = failure(reply, (508, "deadlock"));
        assert_eq!(failure.committed, "yes");
        assert!(!failure.retryable, "another key would add again");
    }
    assert_eq!(world.read("probe/a/get"), 1);
}

fn other_call_is_refused(world: &mut dyn World) {
    world.deploy("probe");
    assert_eq!(add(world, "k", 5).unwrap(), 5);
    failure(add(world, "k", 6), MISMATCH);
    failure(world.invoke("probe/a/fail", json!(["x"]), Some("k")), MISMATCH);
    assert_eq!(world.read("probe/a/get"), 5);
}

fn trap_is_not_stored(world: &mut dyn World) {
    world.deploy("probe");
    for _ in 0..2 {
        let reply = world.invoke("probe/a/fail_after_write", json!([4]), Some("failing"));
        assert_eq!(failure(reply, (422, "guest_error")).error, "the value is 4 now");
        world.call("probe/a/add", json!([1]));
    }
    for _ in 0..2 {
        let reply = world.invoke("probe/a/trap_after_write", json!([4]), Some("trapping"));
        failure(reply, (500, "trap"));
    }
    assert_eq!(world.read("probe/a/get"), 2);
    assert_eq!(add(world, "trapping", 1).unwrap(), 3, "its key is still free");
}

fn no_reply_is_evicted(world: &mut dyn World) {
    world.deploy("probe");
    for n in (1..=200).chain(1..=200) {
        assert_eq!(add(world, &format!("k{n}"), 1).unwrap(), n);
    }
}

/// The guest makes its calls in the order of a new hash set each time.
fn order_of_calls_is_free(world: &mut dyn World) {
    world.deploy("probe");
    let keys = Vec::from_iter((0..12).map(|n| format!("g{n}")));
    for _ in 0..3 {
        let reply = world.invoke("probe/m/add_in_any_order_then_trap", json!([keys]), Some("k"));
        failure(reply, (500, "trap"));
    }
    for key in &keys {
        assert_eq!(world.read(&format!("probe/{key}/get")), 1, "{key}");
    }
}

//! Calls: what a failure leaves behind, and how it reaches clients and other grains.

use granary_core::rng::Rng;
use serde_json::{Value, json};

use crate::world::World;

scenarios! {
    on_hosts: [stateless_calls, failures_are_values, floats_keep_their_bits],
    virtual_only: [
        own_error_is_undone,
        errors_have_statuses,
        read_creates_no_grain,
        refusals_keep_their_code,
        read_commits_nothing,
        replies_keep_their_order,
        depth_is_limited,
        separate_call_outlasts_a_trap,
    ],
}

fn own_error_is_undone(world: &mut dyn World) {
    world.deploy("probe");
    assert_eq!(world.call("probe/a/add", json!([1])), 1);
    let failure = world.fail("probe/a/fail_after_write", json!([4]), (422, "guest_error"));
    assert_eq!(failure.error, "the value is 5 now");
    assert_eq!(failure.committed, "no");
    assert_eq!(world.read("probe/a/get"), 1);
    let failure = world.fail("probe/a/fail_status", json!([]), (409, "guest_error"));
    assert_eq!(failure.error, json!({"Conflict": {"value": 1}}));
}

fn errors_have_statuses(world: &mut dyn World) {
    world.deploy("bank");
    assert_eq!(world.call("bank/alice/deposit", json!([100])), 100);
    let error = |method, args, status| world.fail(method, args, (status, "guest_error")).error;
    assert_eq!(
        error("bank/alice/transfer", json!(["bob", 101]), 409),
        json!({"InsufficientFunds": {"balance": 100}})
    );
    // These variants choose no status.
    assert_eq!(error("bank/alice/deposit", json!([0]), 422), "InvalidAmount");
    assert_eq!(error("bank/alice/transfer", json!(["alice", 1]), 422), "SameAccount");
    assert_eq!(world.read("bank/alice/balance"), 100);
    assert_eq!(world.read("bank/bob/balance"), 0);
}

fn refusals_keep_their_code(world: &mut dyn World) {
    world.deploy("bank");
    assert_eq!(world.call("bank/alice/deposit", json!([100])), 100);
    world.fail("bank/alice/transfer", json!(["", 1]), (400, "bad_key"));
    world.fail(
        "bank/alice/standing_order",
        json!(["bob", 1, 99]),
        (400, "bad_schedule"),
    );
    world.fail("bank/alice/receive", json!(["bob", 1]), (403, "internal_method"));
    assert_eq!(world.read("bank/alice/balance"), 100);
}

fn read_creates_no_grain(world: &mut dyn World) {
    world.deploy("probe");
    assert_eq!(world.read("probe/a/get"), 0);
    assert!(!world.exists("probe/a"));
    assert_eq!(world.keys("probe"), [""; 0]);
}

/// The guest counts its reads in a `Cell`, which lasts only as long as the activation.
fn read_commits_nothing(world: &mut dyn World) {
    world.deploy("probe");
    world.call("probe/a/add", json!([1]));
    assert_eq!(world.read("probe/a/count_reads"), 1);
    world.crash();
    assert_eq!(world.read("probe/a/count_reads"), 1);
}

fn stateless_calls(world: &mut dyn World) {
    world.deploy("probe-stateless");
    world.deploy("probe");
    for _ in 0..2 {
        assert_eq!(world.read("probe-stateless/a/count"), 1);
    }
    // One key has as many turns at a time as there are calls.
    assert_eq!(world.call("probe-stateless/a/nest", json!([5])), 5);
    let too_deep = world.fail("probe-stateless/a/nest", json!([20]), (508, "chain_too_deep"));
    assert!(!too_deep.retryable);
    assert!(!world.exists("probe-stateless/a"));
    // A repeated call runs again, but its own calls take effect once.
    for _ in 0..2 {
        let reply = world.invoke("probe-stateless/a/add_to", json!([["x", "y"]]), Some("k"));
        assert_eq!(reply.unwrap(), json!([1, 1]));
    }
    for (method, code) in [("call", "effect_not_allowed"), ("call_separately", "deadlock")] {
        let outcome = world.call(
            &format!("probe/x/{method}"),
            json!(["probe-stateless", "a", "add_to", [["x"]]]),
        );
        assert_eq!(outcome["code"], code, "{outcome}");
    }
}

fn failures_are_values(world: &mut dyn World) {
    world.deploy("probe");
    let outcome = |kind, method, args: Value| world.call("probe/a/call", json!([kind, "other", method, args]));
    assert_eq!(outcome("probe", "add", json!([3]))["value"], 3);
    assert_eq!(outcome("probe", "trap_now", json!([]))["code"], "trap");
    assert_eq!(outcome("probe", "nothing", json!([]))["code"], "unknown_method");
    assert_eq!(outcome("probe", "add", json!(["x"]))["code"], "bad_arguments");
    assert_eq!(outcome("nothing", "add", json!([1]))["code"], "unknown_type");
    let failed = outcome("probe", "fail_status", json!([]));
    assert_eq!(failed["code"], "guest_error");
    assert_eq!(failed["error"], json!({"Conflict": {"value": 3}}));
    assert_eq!(outcome("probe", "get", json!([]))["value"], 3);
}

fn replies_keep_their_order(world: &mut dyn World) {
    world.deploy("probe");
    let add = |n| json!({"grain_type": "probe", "key": format!("many-{n}"), "method": "add", "args": [n]});
    let outcomes = world.call("probe/a/call_all", json!([Vec::from_iter((0..20).map(add))]));
    let values = outcomes.as_array().unwrap().iter().map(|it| it["value"].clone());
    assert_eq!(Vec::from_iter(values), Vec::from_iter(0..20));
}

fn depth_is_limited(world: &mut dyn World) {
    world.deploy("probe");
    assert_eq!(world.call("probe/a/chain", json!([10])), 10);
    let failure = world.fail("probe/a/chain", json!([30]), (508, "chain_too_deep"));
    assert!(!failure.retryable, "it is as deep the next time");
}

fn separate_call_outlasts_a_trap(world: &mut dyn World) {
    world.deploy("probe");
    let args = json!([5, "probe", "b", "add", [3]]);
    world.fail("probe/a/call_then_trap", args, (500, "trap"));
    assert_eq!([world.read("probe/a/get"), world.read("probe/b/get")], [0, 3]);
}

/// Only the guest on a host has the JSON parser of a user's build.
fn floats_keep_their_bits(world: &mut dyn World) {
    world.deploy("probe");
    let mut rng = Rng::new(1);
    let edges = [
        9_007_199_254_740_991.0,
        -0.0,
        0.1,
        f64::MIN_POSITIVE,
        f64::MAX,
        5e-324,
        2.225_073_858_507_201e-308,
    ];
    let random = std::iter::repeat_with(|| f64::from_bits(rng.below(u64::MAX))).filter(|float| float.is_finite());
    let floats = json!(Vec::from_iter(edges.into_iter().chain(random).take(5000)));
    let bits = |array: &Value| {
        Vec::from_iter(
            array
                .as_array()
                .unwrap()
                .iter()
                .map(|it| it.as_f64().unwrap().to_bits()),
        )
    };
    assert!(bits(&world.call("probe/a/echo", json!([floats]))) == bits(&floats));
    let passed_on = world.call("probe/a/call", json!(["probe", "b", "echo", [floats]]));
    assert!(bits(&passed_on["value"]) == bits(&floats));
}

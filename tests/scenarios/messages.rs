//! Messages between grains: when they are sent, and in which order they arrive.

use serde_json::{Value, json};

use crate::world::World;

scenarios! {
    smoke_on_hosts: [sent_only_by_a_commit, bad_message_is_refused, delay_decides_order, deletion_keeps_messages],
    virtual_only: [transfer_survives_a_crash],
}

fn sent_only_by_a_commit(world: &mut dyn World) {
    world.deploy("courier");
    world.call("courier/a/forward", json!(["b", 1]));
    world.fail("courier/a/send_then_trap", json!(["b", 2]), (500, "trap"));
    world.fail("courier/a/send_then_fail", json!(["b", 3]), (422, "guest_error"));
    world.call(
        "courier/a/send",
        json!(["courier", "b", "record_then_fail", {"value": 4}]),
    );
    world.call("courier/a/send", json!(["courier", "b", "record_internal", [5]]));
    world.call("courier/a/forward", json!(["a", "to itself"]));
    world.until_drained("courier/a");
    assert_eq!(world.read("courier/b/received"), json!([1, 5]));
    assert_eq!(world.until_dead("courier/b").code, "guest_error");
    assert_eq!(world.read("courier/a/received"), json!(["to itself"]));
    if let Some(hosts) = world.hosts() {
        // The idle sender commits the last acknowledgements when it is woken.
        world.until_equal(4.0, || hosts.metric("granary_messages_delivered_total"));
    }
}

fn bad_message_is_refused(world: &mut dyn World) {
    world.deploy("courier");
    world.deploy("probe-stateless");
    let refusal = |method, args: Value| world.fail(method, args, (422, "guest_error")).error["code"].take();
    for (code, args) in [
        ("unknown_type", json!(["nobody", "b", "record", [1]])),
        ("bad_key", json!(["courier", "", "record", [1]])),
        ("unknown_method", json!(["courier", "b", "nothing", [1]])),
        ("bad_arguments", json!(["courier", "b", "record", [1, 2]])),
        ("bad_arguments", json!(["courier", "b", "set_broken", {}])),
        (
            "bad_arguments",
            json!(["courier", "b", "record", {"value": 1, "more": 2}]),
        ),
        ("bad_arguments", json!(["courier", "b", "record", 1])),
        ("bad_schedule", json!(["courier", "b", "record", [1], u64::MAX])),
        ("effect_not_allowed", json!(["courier", "b", "count", []])),
        ("effect_not_allowed", json!(["probe-stateless", "b", "count", []])),
    ] {
        assert_eq!(refusal("courier/a/send", args.clone()), code, "{args}");
    }
    assert_eq!(refusal("courier/a/send_large", json!(["b", 1 << 20, 1])), "too_large");
    assert_eq!(
        world.read("courier/a/effects_in_read"),
        json!(vec!["effect_not_allowed"; 4])
    );
    assert_eq!(world.effects("courier/a").message_count, 0);
    if let Some(hosts) = world.hosts() {
        assert_eq!(hosts.metric("granary_messages_sent_total"), 0.0);
    }
}

pub(crate) fn delay_decides_order(world: &mut dyn World) {
    world.deploy("courier");
    world.call(
        "courier/a/send",
        json!(["courier", "b", "record", ["never"], 3_600_000]),
    );
    world.call("courier/a/forward", json!(["b", "first"]));
    world.call("courier/a/send", json!(["courier", "b", "record", ["second"], 300]));
    world.crash();
    world.until_read("courier/b/received", json!(["first", "second"]));
    world.until_equal(vec![json!({"value": "never"})], || world.effects("courier/a").messages);
}

fn deletion_keeps_messages(world: &mut dyn World) {
    world.deploy("courier");
    world.call("courier/a/send", json!(["courier", "b", "record", ["delayed"], 300]));
    world.delete("courier/a");
    world.crash();
    world.until_read("courier/b/received", json!(["delayed"]));
    assert_eq!(world.keys("courier"), ["b"]);
    // Each lifetime of `c` numbers its messages from 1, and none is a repeat.
    for lifetime in 0..3 {
        world.call("courier/c/forward", json!(["d", lifetime]));
        world.until_drained("courier/c");
        world.delete("courier/c");
    }
    assert_eq!(world.read("courier/d/received"), json!([0, 1, 2]));
    world.delete("courier/d");
    world.call("courier/c/delete_self", json!(["d"]));
    world.until_read("courier/d/received", json!(["c"]));
}

fn transfer_survives_a_crash(world: &mut dyn World) {
    world.deploy("bank");
    assert_eq!(world.call("bank/alice/deposit", json!([100])), 100);
    assert_eq!(world.call("bank/alice/transfer", json!(["bob", 30])), 70);
    world.crash();
    world.until_read("bank/alice/in_doubt", json!(0));
    assert_eq!(world.read("bank/alice/balance"), 70);
    assert_eq!(world.read("bank/bob/balance"), 30);
}

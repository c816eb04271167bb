//! Rows and unique values.
//!
//! **Not here:** paging, the feed and rebuilding indexes (`src/indexes`), which each storage implements itself.

use serde_json::{Value, json};

use crate::world::World;

scenarios! {
    smoke_on_hosts: [message_waits_for_a_name, stored_refusal_leaves_no_row],
    virtual_only: [],
}

/// The keys of the members with this name, once the index is complete.
fn holders(world: &dyn World, name: &str) -> Vec<Value> {
    let page = world.until("the index is complete", || {
        Some(world.find("member", "by_name", json!({"equals": [name]}))).filter(|page| page["complete"] == true)
    });
    Vec::from_iter(page["rows"].as_array().unwrap().iter().map(|row| row["key"].clone()))
}

pub(crate) fn message_waits_for_a_name(world: &mut dyn World) {
    world.deploy("member");
    assert_eq!(holders(world, "ann"), [""; 0]);
    world.call("member/first/rename", json!(["ann"]));
    world.call("member/second/rename", json!(["bob"]));
    world.crash();
    assert_eq!(holders(world, "ann"), ["first"]);
    let refused = world.fail("member/second/rename", json!(["ann"]), (409, "duplicate"));
    assert_eq!(refused.error, json!({"index": "by_name", "holder": "first"}));
    assert!(refused.detail.contains("by_name"), "{refused:?}");
    world.send("member/second/rename", json!(["ann"]));
    assert_eq!(world.until_dead("member/second").code, "duplicate");
    assert_eq!(holders(world, "bob"), ["second"]);

    world.delete("member/first");
    world.retry_all("member/second");
    world.until_equal(vec![json!("second")], || holders(world, "ann"));
    assert_eq!(holders(world, "bob"), [""; 0]);
}

/// The error is committed under its key. That commit must neither have a row, nor count as a grain that lacks one.
fn stored_refusal_leaves_no_row(world: &mut dyn World) {
    world.deploy("teller");
    let refuse = |world: &dyn World| {
        let reply = world.invoke("teller/a/run", json!([[{"name": "ann"}, "fail"]]), Some("once"));
        assert_eq!(reply.unwrap_err().code, "guest_error");
        let page = world.until("the index is complete", || {
            Some(world.find("teller", "by_name", json!({}))).filter(|page| page["complete"] == true)
        });
        assert_eq!(page["rows"], json!([]));
    };
    refuse(world);
    world.crash();
    refuse(world);
}

//! Events, as a subscriber sees them.

use serde_json::json;

use crate::world::World;

scenarios! {
    smoke_on_hosts: [only_commits_publish],
    virtual_only: [],
}

pub(crate) fn only_commits_publish(world: &mut dyn World) {
    world.deploy("courier");
    world.call("courier/a/announce", json!(["before"]));
    let cursor = world.read("courier/a/snapshot")["cursor"].take();
    world.crash();
    assert_eq!(world.read("courier/a/snapshot")["cursor"], cursor);

    let mut next = world.subscribe("a", "news");
    world.call("courier/a/set_broken", json!([true]));
    world.fail("courier/a/announce", json!(["undone"]), (500, "trap"));
    world.call("courier/a/set_broken", json!([false]));
    let refused = world.fail("courier/a/point", json!(["by a read", true]), (422, "guest_error"));
    assert_eq!(refused.error["code"], "effect_not_allowed");
    world.call("courier/a/publish", json!(["on another topic", "guests"]));
    world.call("courier/a/announce", json!(["by a call"]));
    world.send("courier/a/announce", json!(["by a message"]));
    assert_eq!([next(), next()], ["by a call", "by a message"]);
}

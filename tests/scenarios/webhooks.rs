//! Webhooks that their sender repeats.

use serde_json::json;

use crate::world::World;

scenarios! {
    smoke_on_hosts: [id_is_spent_by_success],
    virtual_only: [],
}

pub(crate) fn id_is_spent_by_success(world: &mut dyn World) {
    world.deploy("portal");
    assert_eq!(world.webhook("a", "first", json!({"fail": true})), 500);
    assert_eq!(world.webhook("a", "first", json!({})), 200);
    world.crash();
    for (key, id) in [("a", "first"), ("a", "second"), ("b", "first")] {
        assert_eq!(world.webhook(key, id, json!({})), 200);
    }
    assert_eq!(world.read("portal/a/log"), json!(["first", "second"]));
    assert_eq!(
        world.read("portal/b/log"),
        json!(["first"]),
        "each grain has its own IDs"
    );
    world.delete("portal/a");
    assert_eq!(world.webhook("a", "second", json!({})), 200);
    assert_eq!(world.read("portal/a/log"), json!([]), "an ID outlasts its grain");
}

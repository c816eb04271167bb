//! Rows through deploys that change them.

use serde_json::{Value, json};

use crate::world::World;

scenarios! {
    on_hosts: [held_back_grain_has_a_current_row],
    virtual_only: [],
}

/// The parcels for a country, once the index is complete.
fn labels(world: &dyn World, country: &str) -> Value {
    let page = || world.find("parcel", "by_country", json!({"equals": [country], "partial": true}));
    world.until("the index is complete", || {
        Some(page()).filter(|page| page["complete"] == true)
    })["rows"]
        .take()
}

fn held_back_grain_has_a_current_row(world: &mut dyn World) {
    let label =
        |key, country, grams| json!({"key": key, "row": {"country": country, "is_heavy": false, "grams": grams}});
    world.deploy("parcel");
    world.call("parcel/free/address", json!(["fr", 1]));
    world.call("parcel/held/address", json!(["fr", 2]));
    let task = world.start("parcel/held/store", json!([]));
    world.until_equal(vec![(task.clone(), "waiting".to_owned())], || {
        world.tasks("parcel/held")
    });
    world.deploy_now("parcel-2");
    assert_eq!(
        labels(world, "FR"),
        json!([label("free", "FR", 1), label("held", "FR", 2)])
    );

    // The old code writes, also in a later activation.
    world.call("parcel/held/address", json!(["de", 3]));
    assert_eq!(labels(world, "DE"), json!([label("held", "DE", 3)]));
    world.crash();
    world.call("parcel/held/address", json!(["it", 4]));
    assert_eq!(labels(world, "IT"), json!([label("held", "IT", 4)]));
    assert_eq!(world.tasks("parcel/held"), [(task, "waiting".to_owned())]);
}

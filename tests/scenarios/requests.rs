//! The HTTP requests of tasks. Origins, secrets and a request's own retries are not the engine's.

use serde_json::{Value, json};

use crate::world::{RESPONSE, World};

scenarios! {
    on_hosts: [trap_repeats_no_request, pause_holds_requests],
    virtual_only: [],
}

/// Waits until a `fetcher` has recorded exactly `count` responses.
fn until_results(world: &dyn World, key: &str, count: usize) {
    let status = |result: &Value| result["status"].clone();
    world.until_equal(vec![json!(RESPONSE.0); count], || {
        let results = world.read(&format!("fetcher/{key}/results"));
        results.as_array().unwrap().iter().map(status).collect()
    });
}

/// The paused task keeps its response, also through a crash.
pub(crate) fn trap_repeats_no_request(world: &mut dyn World) {
    world.deploy("fetcher");
    let origin = world.serve("fetcher");
    world.call("fetcher/a/set_broken", json!([true]));
    world.start("fetcher/a/fetch", json!([{"url": format!("{origin}/once")}]));
    assert_eq!(world.until_dead("fetcher/a").code, "trap");
    assert_eq!(world.effects("fetcher/a").request_count, 0);
    if let Some(hosts) = world.hosts() {
        world.until_equal(0.0, || hosts.metric("granary_outgoing_pending"));
        assert_eq!(hosts.metric("granary_dead_letters_total"), 1.0);
        assert_eq!(hosts.metric("granary_failed_turns_total"), 5.0);

        // The test host cannot retry a step, because it cannot roll a native future back.
        world.crash();
        world.call("fetcher/a/set_broken", json!([false]));
        world.retry_all("fetcher/a");
        until_results(world, "a", 1);
    }
    assert_eq!(world.request_count("/once"), 1);
}

/// Their responses would have to wait.
fn pause_holds_requests(world: &mut dyn World) {
    world.deploy("fetcher");
    let origin = world.serve("fetcher");
    world.call("fetcher/paused/set_broken", json!([false]));
    world.set_paused("fetcher/paused", true);
    for _ in 0..3 {
        world.start("fetcher/paused/fetch", json!([{"url": format!("{origin}/later")}]));
    }
    assert_eq!(world.effects("fetcher/paused").request_count, 3);
    if let Some(hosts) = world.hosts() {
        world.until_equal(3.0, || hosts.metric("granary_outgoing_pending"));
    }
    world.start("fetcher/other/fetch", json!([{"url": format!("{origin}/now")}]));
    until_results(world, "other", 1);
    assert_eq!(world.request_count("/later"), 0);
    world.set_paused("fetcher/paused", false);
    until_results(world, "paused", 3);
}

//! Guests' HTTP requests and their callbacks. Origins, secrets and a request's own retries are not the engine's.

use serde_json::{Value, json};

use crate::retries::set_mode;
use crate::world::{RESPONSE, World};

scenarios! {
    on_hosts: [trap_repeats_no_request, pause_holds_requests, callback_keeps_its_response],
    virtual_only: [],
}

/// Waits until a `fetcher` has had exactly `count` callbacks.
fn until_results(world: &dyn World, key: &str, count: usize) {
    let status = |result: &Value| result["status"].clone();
    world.until_equal(vec![json!(RESPONSE.0); count], || {
        let results = world.read(&format!("fetcher/{key}/results"));
        results.as_array().unwrap().iter().map(status).collect()
    });
}

fn trap_repeats_no_request(world: &mut dyn World) {
    world.deploy("fetcher");
    let origin = world.serve("fetcher");
    world.call("fetcher/a/set_broken", json!([true]));
    world.call("fetcher/a/fetch", json!([{"url": format!("{origin}/once")}]));
    assert_eq!(world.until_dead("fetcher/a").code, "trap");
    assert_eq!(world.effects("fetcher/a").request_count, 0);
    if let Some(hosts) = world.hosts() {
        world.until_equal(0.0, || hosts.metric("granary_outgoing_pending"));
        assert_eq!(hosts.metric("granary_dead_letters_total"), 1.0);
        assert_eq!(hosts.metric("granary_failed_turns_total"), 5.0);
    }
    assert_eq!(world.request_count("/once"), 1);
}

/// Their responses would have to wait.
fn pause_holds_requests(world: &mut dyn World) {
    world.deploy("fetcher");
    let origin = world.serve("fetcher");
    world.call("fetcher/paused/set_broken", json!([false]));
    world.set_paused("fetcher/paused", true);
    world.call(
        "fetcher/paused/fetch_many",
        json!([{"url": format!("{origin}/later")}, 3]),
    );
    if let Some(hosts) = world.hosts() {
        world.until_equal(3.0, || hosts.metric("granary_outgoing_pending"));
    }
    world.call("fetcher/other/fetch", json!([{"url": format!("{origin}/now")}]));
    until_results(world, "other", 1);
    assert_eq!(world.request_count("/later"), 0);
    world.set_paused("fetcher/paused", false);
    until_results(world, "paused", 3);
}

pub(crate) fn callback_keeps_its_response(world: &mut dyn World) {
    world.deploy("payer");
    let origin = world.serve("payer");
    set_mode(world, "bank", "traps");
    world.call("payer/order/pay_online", json!([format!("{origin}/pay")]));
    world.until("the callback has failed", || {
        let effects = world.effects("payer/order");
        (effects.failed_attempts > 0 || !effects.dead_letters.is_empty()).then_some(())
    });
    world.crash();
    world.until_dead("payer/order");
    set_mode(world, "bank", "works");
    world.retry_all("payer");
    world.until_read("payer/bank/journal", json!([RESPONSE.0.to_string()]));
    assert_eq!(world.request_count("/pay"), 1);
}

//! Schedules across a host's evictions, restarts and clock steps. The rules are in `scenarios/schedules.rs`.

use granary_tests::courier::{self, call, read, until_received};
use granary_tests::{Host, wait};
use serde_json::{Value, json};

const HOUR_MS: u64 = 3_600_000;

fn schedule(host: &Host, key: &str, name: &str, when: Value) -> Value {
    call(host, key, "schedule", json!([name, when, name])).value()
}

fn status(host: &Host, key: &str) -> Value {
    host.client().fetch(&format!("/v1/grains/courier/{key}")).value()
}

fn until_count(host: &Host, key: &str, least: u64) {
    wait::until("the schedule has run", || {
        (read(host, key, "count").as_u64() >= Some(least)).then_some(())
    });
}

/// A host whose wall clock is ahead by as many seconds as [`Host::set_clock`] says.
fn with_clock() -> Host {
    let mut host = Host::prepared(&["--idle-timeout", "100ms"]);
    host.bend_clock();
    host.start_again();
    host.deploy("courier");
    host
}

#[test]
fn a_sleeping_schedule_outlasts_eviction_restarts_and_clock_jumps() {
    let mut host = with_clock();
    schedule(&host, "a", "hourly", json!({ "every": HOUR_MS }));
    let first_ms = read(&host, "a", "schedules")[0]["next_ms"].as_u64().unwrap();
    wait::until_equal("the grain is evicted", json!(false), || {
        status(&host, "a")["resident"].take()
    });
    for round in 1..=4 {
        match round {
            1 => host.kill(),
            2 => assert!(host.stop().success()),
            _ => {}
        }
        if !host.is_running() {
            host.start_again();
        }
        // Five runs are missed, and the clock is then set back to before all of them.
        host.set_clock(round * 5 * 3600 + 60);
        until_count(&host, "a", round as u64);
        host.set_clock(-3600);
        schedule(&host, "b", "now", json!({ "after": 50 }));
        until_count(&host, "b", round as u64);
        assert_eq!(read(&host, "a", "count"), round);
        assert_eq!(
            read(&host, "a", "schedules")[0]["next_ms"],
            first_ms + round as u64 * 5 * HOUR_MS
        );
    }
}

#[test]
fn slow_repeating_schedules_resume_after_a_clock_that_was_ahead_is_corrected() {
    let host = with_clock();
    schedule(&host, "a", "often", json!({ "every": 100 }));
    schedule(&host, "b", "hourly", json!({ "every": HOUR_MS }));
    host.set_clock(3660);
    until_count(&host, "b", 1);
    host.until_metric("granary_clock_steps_total", 1.0);
    let hourly = read(&host, "b", "schedules");
    host.set_clock(0);
    let count = || read(&host, "a", "count").as_u64().unwrap();
    let before = count();
    wait::until("the schedule runs again", || (count() > before + 3).then_some(()));
    host.until_metric("granary_clock_steps_total", 2.0);
    call(&host, "b", "record", json!(["a commit"])).expect(200);
    assert_eq!(
        read(&host, "b", "schedules"),
        hourly,
        "a single run that was made early is not repeated"
    );
}

#[test]
fn slow_a_planned_restart_keeps_the_memory_and_the_schedules_of_a_grain() {
    let host = courier::start(&[]);
    let before = schedule(&host, "a", "hourly", json!({ "every": HOUR_MS }));
    schedule(&host, "b", "often", json!({ "every": 100 }));
    assert_eq!(host.restart().json()["keeps_memories"], true);
    assert_eq!(read(&host, "a", "schedules"), before);
    until_count(&host, "b", read(&host, "b", "count").as_u64().unwrap() + 2);
    assert!(host.metric("granary_resumed_total") >= Some(1.0));
}

#[test]
fn slow_a_deleted_receiver_leaves_storage_once_its_senders_are_done() {
    let host = with_clock();
    call(&host, "a", "forward", json!(["b", 1])).expect(200);
    wait::until_equal("the sender has removed the message", Some(1.0), || {
        host.metric("granary_messages_delivered_total")
    });
    // The metric counts the removal just before its commit is appended. A request to the sender waits for that.
    courier::until_drained(&host, "courier/a");
    courier::delete(&host, "b");
    // The reply to an earlier wake-up may leave the sender in the index until that is repeated.
    wait::until_equal("only the mark is still stored", Some(1.0), || {
        host.metric("granary_due_grains")
    });
    host.set_clock(120);
    wait::until_equal("nothing of it is left", json!(0), || status(&host, "b")["seq"].take());
    call(&host, "a", "forward", json!(["b", 2])).expect(200);
    until_received(&host, "b", json!([2]));
}

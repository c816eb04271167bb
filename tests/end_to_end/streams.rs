//! Live reads and event streams on one host, as server-sent events.

use granary_tests::cli::granary;
use granary_tests::streams::{Events, Socket, redeploy};
use granary_tests::{Host, Request, wait};
use serde_json::{Value, json};

const NEWS: &str = "/v1/events/courier/a/news";

fn call(host: &Host, path: &str, arguments: Value) -> Value {
    host.client().call(path, &arguments.to_string()).value()
}

fn resume(host: &Host, path: &str, cursor: &str) -> Events {
    let request = Request::new("GET", path).header("last-event-id", cursor);
    let mut events = Events::try_open(host.client(), &request).unwrap();
    assert_eq!(events.expect("ready")["cursor"], cursor);
    events
}

fn until_evicted(host: &Host) {
    wait::until_equal("streams keep no grain", Some(0.0), || {
        host.metric("granary_activations")
    });
}

#[test]
fn watchers_share_evaluations_and_end_at_the_last_value() {
    let host = Host::start_with(&["--idle-timeout", "300ms", "--http-connections", "8"]);
    host.deploy("counter");
    let open = |_| {
        let mut values = Events::open(&host, "/v1/watch/counter/a/get");
        assert_eq!(values.expect(""), 0);
        values
    };
    // More than the limit on connections, which streams do not count towards.
    let mut watchers: Vec<Events> = (0..20).map(open).collect();
    let evaluations = || host.metric("granary_watch_evaluations_total").unwrap();
    let (before, mut client) = (evaluations(), host.client());
    for _ in 0..30 {
        client.call("counter/a/add", "[1]").expect(200);
    }
    watchers.iter_mut().for_each(|values| values.until(&json!(30)));
    assert!(evaluations() - before <= 30.0, "{}", evaluations() - before);

    // Neither a commit that leaves the value as it is, nor an eviction, nor an upgrade sends it again.
    call(&host, "counter/a/add", json!([0]));
    until_evicted(&host);
    redeploy(&mut client, "counter");
    wait::until("the grain is upgraded for its watchers", || {
        (host.metric("granary_upgrades_total") == Some(1.0)).then_some(())
    });
    call(&host, "counter/a/add", json!([1]));
    assert_eq!(watchers[0].expect(""), 31);
    assert_eq!(granary(&host, &["watch", "counter/a", "get", "-n", "1"]).ok(), "31");
    client.send(&Request::new("DELETE", "/v1/grains/counter/a"));
    assert_eq!(watchers[0].expect(""), 0);

    watchers.truncate(1);
    wait::until_equal("closed streams end", Some(1.0), || host.metric("granary_watches"));
    client.send(&Request::new("DELETE", "/v1/modules/counter?confirm=counter"));
    assert_eq!(watchers[0].expect("end")["code"], "unknown_type");
    assert_eq!(watchers[0].next(), None);
}

#[test]
fn a_subscriber_resumes_without_a_gap_or_is_told_what_is_gone() {
    let mut host = Host::start_with(&["--idle-timeout", "300ms"]);
    host.deploy("courier");
    call(&host, "courier/a/announce", json!([1]));
    let snapshot = call(&host, "courier/a/snapshot", json!([]));
    call(&host, "courier/a/announce", json!(["two\nlines"]));
    let first = snapshot["cursor"].as_str().unwrap();
    let mut events = Events::open(&host, &format!("{NEWS}?cursor={first}"));
    events.expect("ready");
    assert_eq!(events.expect(""), "two\nlines");

    // A trap discards its event, and an ephemeral one has no id.
    call(&host, "courier/a/set_broken", json!([true]));
    host.client().call("courier/a/announce", "[-1]").problem(500, "trap");
    call(&host, "courier/a/set_broken", json!([false]));
    until_evicted(&host);
    call(&host, "courier/a/point", json!(["here"]));
    call(&host, "courier/a/announce", json!([3]));
    let (pointer, third) = (events.next().unwrap(), events.next().unwrap());
    assert_eq!((pointer.data, pointer.id, third.data), (json!("here"), None, json!(3)));

    // A restart ends the stream, and the history survives it and a crash. The header wins over the query.
    host.restart();
    assert_eq!(events.expect("end")["retryable"], true);
    call(&host, "courier/a/announce", json!([4]));
    host.kill();
    host.start_again();
    let mut events = resume(&host, &format!("{NEWS}?cursor=start"), &third.id.unwrap());
    assert_eq!(events.expect(""), 4);
    let printed = granary(&host, &["subscribe", "courier/a", "news", "--cursor", first, "-n", "3"]);
    assert_eq!(printed.ok(), "\"two\\nlines\"\n3\n4");

    // A live subscriber gets more than the history keeps.
    call(&host, "courier/a/publish_many", json!([1030, 1]));
    assert!((0..1030).all(|_| events.expect("") == "x"));
    assert_eq!(resume(&host, NEWS, first).expect("gap")["missed"], 3 + 6);

    host.client().send(&Request::new("DELETE", "/v1/grains/courier/a"));
    assert_eq!(events.expect("reset")["cursor"], "start");
    call(&host, "courier/a/announce", json!([5]));
    assert_eq!(events.expect(""), 5);
    let mut late = resume(&host, NEWS, first);
    late.expect("reset");
    assert_eq!(late.expect(""), 5);
    host.stop();
    assert_eq!(late.expect("end")["code"], "moved");
}

#[test]
fn slow_bad_requests_slow_clients_and_surplus_streams_get_a_reason() {
    let host = Host::start_with(&["--http-streams", "2", "--http-reply-timeout", "2m"]);
    host.deploy("courier");
    for (path, status, code) in [
        ("events/courier/a/news?cursor=7", 400, "bad_cursor"),
        ("events/courier/a/news?after=start", 400, "bad_arguments"),
        ("events/courier/a/nwes", 404, "not_found"),
        ("events/nothing/a/news", 404, "unknown_type"),
        ("watch/courier/a/announce", 400, "bad_arguments"),
        ("watch/courier/a/received?what=1", 400, "bad_arguments"),
        ("watch/courier/a/admits", 403, "internal_method"),
        ("socket", 400, "bad_arguments"),
    ] {
        host.client().fetch(&format!("/v1/{path}")).problem(status, code);
    }
    for (method, arguments, code) in [
        ("publish", json!([1, "nwes"]), "bad_topic"),
        ("publish_many", json!([1, 256 << 10]), "too_large"),
        ("point", json!([1, true]), "effect_not_allowed"),
    ] {
        let reply = host
            .client()
            .call(&format!("courier/a/{method}"), &arguments.to_string());
        assert_eq!(reply.problem(422, "guest_error")["error"]["code"], code);
    }

    let (mut events, mut socket) = (Events::open(&host, NEWS), Socket::open(&host));
    events.expect("ready");
    socket.request("subscribe", 1, "courier/a/news", json!({}));
    socket.expect("ready");
    host.client().fetch(NEWS).problem(503, "overloaded");
    while host.metric("granary_stream_slow_clients_total") < Some(2.0) {
        call(&host, "courier/a/publish_many", json!([10, 200_000]));
    }
    wait::until("their backlog is freed", || {
        (host.metric("granary_stream_bytes") < Some(1e6)).then_some(())
    });
    assert_eq!(socket.closed(), ("slow_client".to_owned(), 1013));
    assert_eq!(
        events.find(|event| event.name == "end").unwrap().data["code"],
        "slow_client"
    );
}

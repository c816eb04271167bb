//! End users' streams in a cluster: presence, personal values, and access that ends.

use std::time::{SystemTime, UNIX_EPOCH};

use granary_tests::keys::{Keys, user_flags};
use granary_tests::streams::{Events, Socket};
use granary_tests::{Client, Cluster, Host, Request, courier, wait};
use serde_json::{Value, json};

fn connect(host: &Host, token: &str) -> Socket {
    let mut socket = Socket::open(host);
    socket.send(&json!({"op": "auth", "id": 0, "token": token}));
    socket.request("subscribe", 1, "courier/a/news", json!({}));
    socket.expect("ok");
    socket.expect("ready");
    socket
}

fn until_recorded(host: &Host, expected: &[Value]) {
    wait::until_equal("the hooks have run", json!(expected), || {
        host.client().fetch("/v1/grains/courier/a/received").json()
    });
}

#[test]
fn users_come_and_go_once_and_get_only_what_they_may() {
    let keys = Keys::generate();
    let public_key = keys.path("public.pem");
    let mut cluster = Cluster::start_with(3, &user_flags("--users-public-key", &public_key));
    cluster.deploy("courier");
    let [ann, bob, cy] = ["ann", "bob", "cy"].map(|user| keys.token(json!({"sub": user})));
    let mut hooks = vec![json!({"joined": "ann"})];
    let mut anns_tab = connect(&cluster.hosts[0], &ann);
    until_recorded(&cluster.hosts[0], &hooks);
    let _other_tabs = [connect(&cluster.hosts[2], &ann), connect(&cluster.hosts[2], &bob)];
    hooks.push(json!({"joined": "bob"}));
    until_recorded(&cluster.hosts[0], &hooks);

    // The crash takes bob's only tab and one of ann's.
    cluster.hosts[2].kill();
    let host = &cluster.hosts[0];
    hooks.push(json!({"left": "bob"}));
    until_recorded(host, &hooks);

    // This module sees callers, so equal watchers do not share a value. A token that expires ends its stream.
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let short = keys.token(json!({"sub": "cy", "exp": now + 6}));
    let mut renewed = connect(host, &short);
    renewed.send(&json!({"op": "auth", "id": 0, "token": cy}));
    renewed.expect("ok");
    let [mut cys_view, _anns_view] = [(&short, "cy"), (&ann, "ann")].map(|(token, user)| {
        let request =
            Request::new("GET", "/v1/watch/courier/a/snapshot").header("authorization", &format!("Bearer {token}"));
        let mut values = Events::try_open(Client::new(host.address()), &request).unwrap();
        assert_eq!(values.expect("")["user"], user);
        values
    });
    anns_tab.request("watch", 2, "courier/a/received", json!({}));
    assert_eq!(anns_tab.expect("error")["error"]["code"], "forbidden");
    assert_eq!(
        cys_view.find(|event| event.name == "end").unwrap().data["code"],
        "unauthenticated"
    );

    // By now ann's authorization is old, so the next event makes the host check it.
    courier::call(host, "a", "announce", json!([{"ban": "ann"}])).expect(200);
    assert_eq!(anns_tab.expect("error")["error"]["code"], "forbidden");
    assert_eq!(renewed.expect("event")["data"], json!({"ban": "ann"}));
    hooks.extend([json!({"joined": "cy"}), json!({"ban": "ann"}), json!({"left": "ann"})]);
    until_recorded(host, &hooks);
    renewed.send(&json!({"op": "auth", "id": 0, "token": bob}));
    assert_eq!(renewed.closed(), ("forbidden".to_owned(), 1008));
    hooks.push(json!({"left": "cy"}));
    until_recorded(host, &hooks);
}

//! End users in a cluster: every request comes in at a host that does not have the grain.

use granary_tests::courier::{self, until_received};
use granary_tests::keys::{Keys, user_flags};
use granary_tests::{Client, Cluster, Host, Reply, Request, built, wait};
use serde_json::{Value, json};

fn send(host: &Host, token: &str, request: Request<'_>) -> Reply {
    Client::new(host.address()).send(&request.header("authorization", &format!("Bearer {token}")))
}

fn post(path: &str, args: Value) -> Request<'static> {
    Request::new("POST", format!("/v1/grains/courier/{path}")).body(args.to_string())
}

const SERVICE: &str = "0123456789abcdef";

#[test]
fn users_are_authorized_and_known_through_any_host() {
    let keys = Keys::generate();
    let (public_key, tokens) = (keys.path("public.pem"), keys.path("tokens"));
    std::fs::write(&tokens, format!("backend {SERVICE}")).unwrap();
    let flags = [
        &user_flags("--users-public-key", &public_key)[..],
        &["--token-file", &tokens],
    ]
    .concat();
    let cluster = Cluster::start_with(3, &flags);
    cluster.deploy("courier");
    for key in ["room", "ann", "log", "x"] {
        courier::call(&cluster.hosts[0], key, "set_broken", json!([false])).expect(200);
        cluster.migrate(0, &format!("courier/{key}"), 0);
    }
    let ann = keys.token(json!({"sub": "ann", "tenant_one": ["x"]}));
    let bob = keys.token(json!({"sub": "bob"}));
    rules_decide_and_replies_stay_private(&cluster.hosts[1], &ann, &bob);
    grains_see_every_kind_of_caller(&cluster);
    tickets_work_once_on_any_host(&cluster);
    an_outdated_revision_refuses_users_that_it_does_not_know(&cluster, &keys, &ann);
}

fn rules_decide_and_replies_stay_private(host: &Host, ann: &str, bob: &str) {
    send(host, ann, post("ann/own", json!([]))).expect(200);
    send(host, ann, post("x/tenant", json!([]))).expect(200);
    for closed in [
        "ann/own",
        "x/tenant",
        "room/count",
        "room/is_invited",
        "room/as_guest",
        "room/absent",
    ] {
        send(host, bob, post(closed, json!([]))).problem(403, "forbidden");
    }
    // Stored, cached and stale replies, each asked for twice.
    for (token, subject) in [(ann, "ann"), (bob, "bob"), (ann, "ann"), (bob, "bob")] {
        for request in [
            post("room/record_caller", json!([])).header("idempotency-key", "same"),
            post("room/caller", json!([])),
            post("room/caller", json!([])).header("granary-read", "stale"),
        ] {
            let caller = send(host, token, request).value();
            assert_eq!(
                json!([caller["kind"], caller["subject"], caller["claims"]["aud"]]),
                json!(["user", subject, "app"])
            );
        }
    }
    assert_eq!(courier::read(host, "room", "count"), 2);
    let as_service = send(host, SERVICE, post("room/caller", json!([])));
    assert_eq!(as_service.value(), json!({"kind": "service", "name": "backend"}));

    courier::call(host, "room", "record", json!([["ann", {"call": "as_guest"}]])).expect(200);
    let keyed = || post("room/as_guest", json!([])).header("idempotency-key", "k");
    send(host, ann, keyed()).expect(200);
    send(host, bob, keyed()).problem(403, "forbidden");
    courier::call(host, "room", "record", json!(["closed"])).expect(200);
    let replay = send(host, ann, keyed()).problem(403, "forbidden");
    assert_eq!(replay["committed"], "unknown");
}

fn grains_see_every_kind_of_caller(cluster: &Cluster) {
    let host = &cluster.hosts[2];
    courier::call(host, "other", "set_broken", json!([false])).expect(200);
    cluster.migrate(2, "courier/other", 1);
    courier::call(host, "other", "call_and_send_record_caller", json!(["log"])).expect(200);
    let grain = json!({"kind": "grain", "type": "courier", "key": "other"});
    until_received(host, "log", json!([grain, grain]));
    send(host, SERVICE, courier::send("courier/log/record_caller", json!([]))).expect(202);
    let service = json!({"kind": "service", "name": "backend"});
    until_received(host, "log", json!([grain, grain, service]));
    until_received(host, "other", json!([{"kind": "schedule", "name": "soon"}]));
}

fn tickets_work_once_on_any_host(cluster: &Cluster) {
    for host in &cluster.hosts {
        let issued = send(&cluster.hosts[0], SERVICE, Request::new("POST", "/v1/tickets")).value();
        let path = format!("/v1/modules?granary-ticket={}", issued["ticket"].as_str().unwrap());
        Client::new(host.address()).fetch(&path).expect(200);
        let again = Client::new(cluster.hosts[1].address()).fetch(&path);
        again.problem(401, "unauthenticated");
    }
    let token_in_url = Client::new(cluster.hosts[0].address()).fetch(&format!("/v1/modules?granary-ticket={SERVICE}"));
    token_in_url.problem(401, "unauthenticated");
}

fn an_outdated_revision_refuses_users_that_it_does_not_know(cluster: &Cluster, keys: &Keys, ann: &str) {
    let host = &cluster.hosts[1];
    courier::call(host, "x", "record", json!(["refuse upgrades"])).expect(200);
    let mut module = built::module_bytes("courier");
    let claim = module.windows(10).position(|bytes| bytes == b"tenant_one").unwrap();
    module[claim..claim + 10].copy_from_slice(b"tenant_two");
    host.client().deploy("courier", &module).expect(201);
    let eve = keys.token(json!({"sub": "eve", "tenant_two": ["x", "y"]}));
    wait::until_equal("the new rule holds", 200, || {
        send(host, &eve, post("y/tenant", json!([]))).status
    });
    let refused = send(host, &eve, post("x/tenant", json!([]))).problem(403, "forbidden");
    assert!(
        refused["detail"]
            .as_str()
            .unwrap()
            .contains("the grain runs revision 1"),
        "{refused}"
    );
    send(host, ann, post("x/tenant", json!([]))).problem(403, "forbidden");
    send(host, &eve, post("x/record_caller", json!([]))).expect(200);
}

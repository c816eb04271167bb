//! Which tasks an end user can start and reach.

use super::*;

#[test]
fn end_users_reach_only_their_own_tasks() {
    let keys = Keys::generate();
    let host = Host::start_with(&user_flags("--users-public-key", &keys.path("public.pem")));
    host.deploy("worker");
    let request = |user: &str, verb: &'static str, path: &str| {
        let bearer = format!("Bearer {}", keys.token(json!({"sub": user})));
        Request::new(verb, format!("/v1/{path}")).header("authorization", &bearer)
    };
    let send =
        |user, verb, path: &str, args: &str| Client::new(host.address()).send(&request(user, verb, path).body(args));
    let started = request("ann", "POST", "grains/worker/ann/approval").header("prefer", "respond-async");
    let id = Client::new(host.address()).send(&started.body(HOUR)).expect(202).json()["task"].take();
    let own = format!("tasks/worker/ann/{}", id.as_str().unwrap());
    let own_result = format!("{own}/result");
    let closed = format!("tasks/{}", start(&host, "worker/ann/gate", "[]"));

    send("ann", "POST", "grains/worker/ann/gate", "[]").expect(403);
    send("bob", "POST", "grains/worker/ann/approval", HOUR).expect(403);
    send("bob", "POST", "grains/worker/ann/approve", r#"["bob"]"#).expect(403);
    for (user, verb, path) in [
        ("bob", "GET", own_result.clone()),
        ("ann", "GET", format!("{closed}/result")),
        ("ann", "GET", "tasks/worker".to_owned()),
        ("bob", "GET", own.clone()),
        ("ann", "POST", format!("{own}/kill")),
        ("bob", "POST", format!("{own}/cancel")),
    ] {
        let reply = send(user, verb, &path, "");
        assert!([403, 404].contains(&reply.status), "{user} {path}: {}", reply.text());
    }
    assert_eq!(send("ann", "GET", &own, "").value().get("timeline"), None);
    // Only this request cannot miss its deadline: a wait that times out is answered with 202.
    let poll = request("ann", "GET", &own_result).header("granary-timeout", "50ms");
    Client::new(host.address()).send(&poll).expect(202);
    send("ann", "POST", "grains/worker/ann/approve", r#"["mine"]"#).expect(200);
    assert_eq!(result(&host, &own["tasks/".len()..]).value(), "mine");
    assert_eq!(send("ann", "GET", &own_result, "").value(), "mine");
}

#[test]
fn a_queued_task_does_not_start_on_code_that_is_closed_to_its_user() {
    let keys = Keys::generate();
    let host = Host::start_with(&user_flags("--users-public-key", &keys.path("public.pem")));
    host.deploy("worker");
    start(&host, "worker/ann/gate", "[]");
    deploy_rust(&host, &[]).ok();
    let bearer = format!("Bearer {}", keys.token(json!({"sub": "ann"})));
    let request = Request::new("POST", "/v1/grains/worker/ann/opened").header("authorization", &bearer);
    let reply = Client::new(host.address()).send(&request.header("prefer", "respond-async"));
    let task = format!("worker/ann/{}", reply.expect(202).json()["task"].as_str().unwrap());
    granary(&host, &["rollback", "worker", "--allow-breaking", "--allow-stuck"]).ok();
    call(&host, "worker/ann/open", "[]").expect(200);
    result(&host, &task).problem(403, "forbidden");
}

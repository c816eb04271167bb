//! Who gets to see a trap's message and stack.

use granary_tests::cli::granary;
use granary_tests::keys::{Keys, user_flags};
use granary_tests::streams::{Events, Socket};
use granary_tests::{Client, Host, Request, courier, wait};
use serde_json::{Value, json};

const MESSAGE: &str = "asked to trap";

fn assert_only_the_log_has_details(host: &Host, problem: &Value, code: &str) {
    let (id, detail) = (
        problem["request_id"].as_str().unwrap(),
        problem["detail"].as_str().unwrap(),
    );
    assert!(problem["code"] == code && detail.ends_with(id), "{problem}");
    assert!(
        !problem.to_string().contains(MESSAGE) && !problem.to_string().contains(".rs"),
        "{problem}"
    );
    let is_logged = || granary(host, &["logs", "--search", id]).ok().contains(MESSAGE);
    wait::until("the log has the trap", || is_logged().then_some(()));
}

#[test]
fn end_users_get_a_request_id_in_place_of_a_traps_details() {
    let keys = Keys::generate();
    let host = Host::start_with(&user_flags("--users-public-key", &keys.path("public.pem")));
    host.deploy("courier");
    // A trap that reloads its grain makes it back off, so every request gets a grain of its own.
    let mut count = 0;
    let mut broken = || {
        count += 1;
        courier::call(&host, &count.to_string(), "set_broken", json!([true])).expect(200);
        count.to_string()
    };
    let check = |problem: &Value, code: &str| assert_only_the_log_has_details(&host, problem, code);
    let token = keys.token(json!({"sub": "ann"}));
    let (bearer, mut user) = (format!("Bearer {token}"), Client::new(host.address()));
    let mut socket = Socket::open(&host);
    socket.send(&json!({"op": "auth", "id": 0, "token": token}));
    socket.expect("ok");

    for (method, code) in [
        ("is_intact", "trap"),
        ("guarded", "trap"),
        ("relay", "trap"),
        ("relay_as_text", "guest_error"),
    ] {
        let mut target = || match method.starts_with("relay") {
            true => ("a".to_owned(), json!([["b", broken()]])),
            false => (broken(), json!([])),
        };
        let (key, args) = target();
        let (path, body) = (format!("/v1/grains/courier/{key}/{method}"), args.to_string());
        check(
            &user
                .send(
                    &Request::new("POST", &path)
                        .header("authorization", &bearer)
                        .body(body.as_str()),
                )
                .json(),
            code,
        );
        let (key, args) = target();
        socket.request("call", 1, &format!("courier/{key}/{method}"), json!({"args": args}));
        check(&socket.expect("error")["error"], code);
        if method != "guarded" {
            let (key, args) = target();
            let problem = courier::call(&host, &key, method, args).json();
            assert!(
                problem["detail"].as_str().unwrap().contains(MESSAGE),
                "a service: {problem}"
            );
        }
    }

    socket.request("watch", 2, &format!("courier/{}/guarded", broken()), json!({}));
    check(&socket.expect("error")["error"], "trap");
    socket.request("watch", 3, &format!("courier/{}/is_intact", broken()), json!({}));
    check(&socket.expect("failed")["error"], "trap");
    let path = format!("/v1/watch/courier/{}/is_intact", broken());
    let request = Request::new("GET", &path).header("authorization", &bearer);
    check(&Events::try_open(user, &request).unwrap().expect("failed"), "trap");
    assert!(
        Events::open(&host, &path)
            .expect("failed")
            .to_string()
            .contains(MESSAGE)
    );
}

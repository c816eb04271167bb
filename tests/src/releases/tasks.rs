//! An application with waiting tasks and rows in both languages, a mount and a secret: how a release fills it, and what
//! must be found in it.
//!
//! Recorded fixtures depend on both halves, so a check that older fixtures cannot meet must be conditional.

use serde_json::{Value, json};

use super::{get, keyed_call};
use crate::secrets::{Key, SECRET};
use crate::{Client, Host, Request, cli, keys, mounts, tasks, wait};

/// The source of the type `account`.
pub const SCRIPT: &str = include_str!("account.ts");
/// The other guests that [`fill`] expects to be deployed.
pub const RUST_TYPES: [&str; 2] = ["approval", "member"];

/// The key that encrypts the application's secret.
pub fn key() -> Key {
    Key::of("c")
}

/// The flags of a host that serves the application.
pub fn flags(key: &Key) -> Vec<&str> {
    [key.flags(), mounts::APP].concat()
}

/// Creates rows, three tasks that wait for signals, and a mounted webhook with its secret.
pub fn fill(host: &Host) {
    let secret = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&secret, SECRET).unwrap();
    let file = secret.path().to_str().unwrap();
    cli::granary(host, &["secret", "set", "account", "hook", "--crypto", "--file", file]).ok();
    mounts::mount(host, &["/hook account/hooks"]);
    for kind in ["account", "member"] {
        keyed_call(host, &format!("{kind}/a/rename"), r#"["ann"]"#, "fill").expect(200);
    }
    for (method, args) in [
        ("account/b/signUp", r#"["bob"]"#),
        ("account/c/signUp", r#"["cy"]"#),
        ("approval/trip/submit", "[9000]"),
    ] {
        tasks::start(host, method, args);
    }
    until_names(host, "account/byName", &["ann", "pending bob", "pending cy"]);
    until_names(host, "member/by_name", &["ann"]);
}

/// Checks everything that [`fill`] stored. The task of `account/c` keeps waiting.
pub fn check(host: &Host) {
    until_names(host, "account/byName", &["ann", "pending bob", "pending cy"]);
    until_names(host, "member/by_name", &["ann"]);
    for kind in ["account", "member"] {
        keyed_call(host, &format!("{kind}/z/rename"), r#"["ann"]"#, "taken").problem(409, "duplicate");
    }

    keyed_call(host, "account/b/confirm", r#"["1234"]"#, "confirm").expect(200);
    until_names(host, "account/byName", &["ann", "bob 1234", "pending cy"]);
    // It waits for seven timeouts of a day, one after the other, so it has not expired however old the fixture is.
    keyed_call(host, "approval/trip/decide", "[true]", "decide").expect(200);
    assert_eq!(host.client().call("approval/trip/submit", "[9000]").value(), "Approved");

    assert_eq!([SECRET, SECRET, "wrong"].map(|key| deliver(host, key)), [200, 200, 401]);
    assert_eq!(get(host, "/v1/grains/account/hooks/counts"), json!([0, 1]));
}

/// After [`check`] and a deploy of the project: the last task ends, and a call that throws is undone.
pub fn check_rebuilt(host: &Host) {
    keyed_call(host, "account/c/confirm", r#"["5678"]"#, "confirm").expect(200);
    until_names(host, "account/byName", &["ann", "bob 1234", "cy 5678"]);
    let refused = host.client().call("account/a/refuse", "[]");
    refused.problem(422, "guest_error");
    assert_eq!(refused.header("granary-revision"), Some("2"));
    assert_eq!(get(host, "/v1/grains/account/a/counts"), json!([0, 0]));
}

/// Sends the same delivery each time, signed with `key`, and returns the status.
fn deliver(host: &Host, key: &str) -> u16 {
    let signature = String::from_iter(keys::hmac(key, "{}").iter().map(|byte| format!("{byte:02x}")));
    let request = Request::new("POST", "/hook")
        .header("x-hub-signature-256", &format!("sha256={signature}"))
        .header("x-github-delivery", "first")
        .header("x-github-event", "push")
        .header("content-type", "application/json");
    Client::new(mounts::address(host)).send(&request.body("{}")).status
}

fn until_names(host: &Host, index: &str, names: &[&str]) {
    wait::until_equal(&format!("the names in {index}"), json!(names), || {
        let page = get(host, &format!("/v1/find/{index}"));
        let rows = page["rows"].as_array().unwrap().iter();
        rows.map(|found| found["row"]["name"].clone()).collect::<Value>()
    });
}

//! What applications rely on: their routes and files, unique IDs, passed-on errors, and the types behind the SDK's
//! features.

use std::collections::BTreeSet;
use std::fs;

use granary_tests::cli::granary_in;
use granary_tests::mounts::{self, APP};
use granary_tests::{Client, Host, Request, built, wait};
use serde_json::{Value, json};

const SETTINGS: &str = r#"
build = "true"
module = "site.wasm"

[app]
name = "shop"
mounts = { "/notes/{key}" = "site/{key} show" }
files = { from = "web" }
"#;

#[test]
fn smoke_routes_and_files_are_deployed_rolled_back_and_survive_a_kill() {
    let (mut host, project) = (Host::start_with(&APP), tempfile::tempdir().unwrap());
    let root = project.path();
    fs::write(root.join("grain.toml"), SETTINGS).unwrap();
    fs::copy(built::module("site"), root.join("site.wasm")).unwrap();
    fs::create_dir(root.join("web")).unwrap();
    let run = |host: &Host, words: &[&str]| _ = granary_in(root, host, words, &[]).ok();
    let serves = |host: &Host, page: &str| {
        let mut app = Client::new(mounts::address(host));
        wait::until_equal("the page", page.to_owned(), || app.fetch("/").text());
        assert_eq!(app.fetch("/notes/a").value()["key"], "a");
    };
    fs::write(root.join("web/index.html"), "first").unwrap();
    run(&host, &["grant", "--yes"]);
    run(&host, &["deploy"]);
    serves(&host, "first");

    fs::write(root.join("web/index.html"), "second").unwrap();
    run(&host, &["deploy"]);
    host.kill();
    host.start_again();
    serves(&host, "second");
    run(&host, &["rollback"]);
    serves(&host, "first");
}

fn host() -> Host {
    let host = Host::start();
    host.deploy("invoice");
    host
}

fn ids(host: &Host, grain: &str, key: Option<&str>) -> Vec<String> {
    let mut request = Request::new("POST", format!("/v1/grains/invoice/{grain}/ids")).body(r#"[["x", "y"]]"#);
    if let Some(key) = key {
        request = request.header("idempotency-key", key);
    }
    // Every request has the same request ID.
    let request = request.header("traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00");
    serde_json::from_value(host.client().send(&request).value()).unwrap()
}

#[test]
fn ids_repeat_with_the_idempotency_key_and_differ_otherwise() {
    let mut host = host();
    let first = ids(&host, "a", Some("k"));
    assert_eq!(ids(&host, "a", Some("k")), first, "whether or not `activate` runs");
    host.kill();
    host.start_again();
    assert_eq!(ids(&host, "a", Some("k")), first);
    let others = [("a", Some("l")), ("b", Some("k")), ("a", None), ("a", None)];
    let others = others.iter().flat_map(|(grain, key)| ids(&host, grain, *key));
    let all: BTreeSet<String> = others.chain(first).collect();
    assert_eq!(all.len(), 30);
    for id in all {
        let groups: Vec<&str> = id.split('-').collect();
        assert_eq!(
            groups.iter().map(|group| group.len()).collect::<Vec<_>>(),
            [8, 4, 4, 4, 12]
        );
        assert!(
            groups[2].starts_with('8') && groups[3].starts_with(['8', '9', 'a', 'b']),
            "{id}"
        );
    }
}

#[test]
fn slow_a_retry_that_passes_a_new_id_to_another_grain_takes_effect_once() {
    let host = host();
    let mut client = host.client();
    let bill = Request::new("POST", "/v1/grains/invoice/a/bill_and_trap").body(r#"["b"]"#);
    let bill = bill.header("idempotency-key", "k");
    for _ in 0..2 {
        client.send(&bill).problem(500, "trap");
    }
    let lines = client.call("invoice/b/lines", "[]").value();
    assert_eq!(lines.as_object().unwrap().len(), 1, "{lines}");
}

#[test]
fn a_module_imports_ids_only_if_it_uses_them() {
    let name = b"granary:grain/ids@0.1.0\x03get";
    let imports = |guest| built::module_bytes(guest).windows(name.len()).any(|part| part == name);
    assert!(imports("invoice"));
    assert!(!imports("counter") && !imports("bank"));
}

#[test]
fn a_callees_status_survives_being_passed_on() {
    let host = host();
    let mut client = host.client();
    for method in ["refuse", "wrap", "wrap_twice", "forward", "forward_untyped"] {
        let refused = client.call(&format!("invoice/a/{method}"), "[]");
        assert_eq!(refused.status, 409, "{method}: {}", refused.text());
    }
    for (method, error) in [("convert", "Refused"), ("replace", "SameMessage")] {
        let own = client.call(&format!("invoice/a/{method}"), "[]");
        assert_eq!(own.problem(422, "guest_error")["error"], error);
    }
}

#[test]
fn uuids_decimals_and_times_work_as_arguments_and_results() {
    let host = host();
    let mut client = host.client();
    let (ordered, due) = ("2026-03-01T12:00:00.500Z", "2026-04-01T00:00:00Z");
    let id = |n: u8| format!("67e55044-10b1-426f-9247-bb680e5fe0c{n}");
    let mut add =
        |id: String, price: Value| client.call("invoice/a/add", &json!([id, price, ordered, due]).to_string());
    assert_eq!(add(id(1), json!("0.10")).value(), "0.10");
    assert_eq!(add(id(2), json!(0.2)).value(), "0.30");
    add("no uuid".to_owned(), json!("1")).problem(400, "bad_arguments");
    let lines = client.call("invoice/a/lines", "[]").value();
    assert_eq!(lines[id(1)], json!({ "price": "0.10", "ordered": ordered, "due": due }));
    let long = "1234567890.123456789010";
    let unquoted = format!(r#"["{}", {long}, "{ordered}", "{due}"]"#, id(3));
    assert_eq!(client.call("invoice/b/add", &unquoted).value(), long);
}

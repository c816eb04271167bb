//! Requests with a callback, and responses that the host publishes to a topic. No SDK makes them, but stored modules do.
//!
//! **Not here:** their retries and dead letters (the unit tests of `granary_grain`), and upgrades (the fixture `editions`).

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use granary_tests::streams::Events;
use granary_tests::web_server::WebServer;
use granary_tests::{Host, Request, built, wait};
use serde_json::{Value, json};

/// `fetch` passes its argument to `http.fetch`, and returns the request's ID, which must have one digit. `fetched` keeps
/// its arguments, and `result` returns them. The methods are told apart by the length of their names.
const GUEST: &str = r#"(module
  (import "granary:grain/http@0.1.0" "fetch" (func $fetch (param i32 i32 i32 i32 i32 i32 i32 i32 i32)))
  (memory (export "memory") 16)
  (global $__stack_pointer (mut i32) (i32.const 65536))
  (global $heap (mut i32) (i32.const 80000))
  (data (i32.const 66000) "nullfetched[]")
  (data (i32.const 66100) "\02\00\00\00")
  (data (i32.const 67000) "{description}")
  (data (i32.const 500000) "[]")
  (func $ok (param $ptr i32) (param $len i32) (result i32)
    (i32.store (i32.const 65536) (i32.const 0))
    (i32.store (i32.const 65540) (local.get $ptr))
    (i32.store (i32.const 65544) (local.get $len))
    (i32.const 65536))
  (func $null (result i32) (call $ok (i32.const 66000) (i32.const 4)))
  (func (export "cabi_realloc") (param i32 i32 i32) (param $size i32) (result i32)
    (global.get $heap)
    (global.set $heap (i32.and (i32.add (i32.add (global.get $heap) (local.get $size)) (i32.const 7)) (i32.const -8))))
  (func (export "{handler}#describe") (result i32)
    (i32.store (i32.const 65536) (i32.const 67000))
    (i32.store (i32.const 65540) (i32.const {described}))
    (i32.const 65536))
  (func (export "{handler}#call")
    (param i32 i32 i32 i32 i32) (param $name_len i32) (param $args i32) (param $args_len i32) (result i32)
    (if (i32.eq (local.get $name_len) (i32.const 5)) (then
      (call $fetch
        (i32.add (local.get $args) (i32.const 1)) (i32.sub (local.get $args_len) (i32.const 2))
        (i32.const 66000) (i32.const 0)
        (i32.const 66004) (i32.const 7)
        (i32.const 66011) (i32.const 2)
        (i32.const 66200))
      (if (i32.load8_u (i32.const 66200)) (then unreachable))
      (i32.store8 (i32.const 66300) (i32.add (i32.const 48) (i32.load8_u (i32.const 66208))))
      (return (call $ok (i32.const 66300) (i32.const 1)))))
    (if (i32.eq (local.get $name_len) (i32.const 6)) (then
      (return (call $ok (i32.const 500000) (i32.load (i32.const 66100))))))
    (if (i32.eq (local.get $name_len) (i32.const 7)) (then
      (memory.copy (i32.const 500000) (local.get $args) (local.get $args_len))
      (i32.store (i32.const 66100) (local.get $args_len))))
    (call $null))
  (func (export "{handler}#save") (result i32) (call $null))
  (func (export "{handler}#load") (param i32 i32 i32 i32 i32 i32 i32) (result i32) (call $ok (i32.const 0) (i32.const 0)))
  (func (export "{handler}#check") (param i32 i32 i32 i32) (result i32) (call $ok (i32.const 0) (i32.const 0)))
  (func $post (param i32) (global.set $heap (i32.const 80000)))
  (export "cabi_post_{handler}#describe" (func $post))
  (export "cabi_post_{handler}#call" (func $post))
  (export "cabi_post_{handler}#save" (func $post))
  (export "cabi_post_{handler}#load" (func $post))
  (export "cabi_post_{handler}#check" (func $post))
)"#;

#[test]
fn slow_a_callback_gets_its_response_and_a_deploy_counts_it() {
    let host = Host::start();
    let server = WebServer::start(|_, earlier| match earlier {
        0 => (503, b"busy".into()),
        _ => (200, "🌾".repeat(20_000).into()),
    });
    host.client().deploy("caller", &module()).expect(201);
    server.allow(&host, "caller");
    a_published_response_reaches_subscribers_and_the_callback(&host, &server);
    a_dry_run_counts_the_callbacks_that_a_module_lacks(&host, &server);
}

fn a_published_response_reaches_subscribers_and_the_callback(host: &Host, server: &WebServer) {
    let mut chunks = Events::open(host, "/v1/events/caller/a/chunks");
    chunks.expect("ready");
    let id = fetch(
        host,
        json!({"method": "GET", "url": server.url("/"), "headers": [], "stream_to": "chunks"}),
    );
    let mut text = String::new();
    for index in 0.. {
        let chunk = chunks.expect("");
        assert_eq!((&chunk["request"], &chunk["index"]), (&id, &json!(index)));
        let attempt = chunk["attempt"].as_str().unwrap();
        assert!(attempt.ends_with("-2"), "{attempt}");
        text += chunk["text"].as_str().unwrap();
        if text.len() >= 80_000 {
            break;
        }
    }
    assert_eq!(text, "🌾".repeat(20_000));

    let result = wait::until("the callback has run", || {
        host.client().call("caller/a/result", "[]").value().get(0).cloned()
    });
    assert_eq!(result["Ok"]["status"], 200);
    let body = BASE64_STANDARD.decode(result["Ok"]["body"].as_str().unwrap());
    assert!(body.unwrap() == text.as_bytes());
}

fn a_dry_run_counts_the_callbacks_that_a_module_lacks(host: &Host, server: &WebServer) {
    server.hold(true);
    fetch(
        host,
        json!({"method": "GET", "url": server.url("/slow"), "headers": [], "timeout_ms": 300_000}),
    );
    let dry_run = Request::dry_run("caller", &built::module_bytes("counter"), "&allow_breaking=true");
    let report = host.client().send(&dry_run).value();
    let pending = json!([{ "method": "fetched", "messages": 0, "schedules": 0, "callbacks": 1, "example": "a" }]);
    assert_eq!(report["types"][0]["check"]["pending"], pending);
}

/// Has `caller/a` make a request, and returns its ID.
fn fetch(host: &Host, request: Value) -> Value {
    host.client()
        .call("caller/a/fetch", &json!([request]).to_string())
        .value()
}

fn module() -> Vec<u8> {
    let description = json!({
        "name": "caller",
        "edition": 3,
        "durability": "committed",
        "topics": [{"name": "chunks"}],
        "methods": [
            {"name": "fetch", "kind": "write", "params": [{"name": "request"}]},
            {"name": "fetched", "kind": "write", "visibility": "internal", "params": [{"name": "result"}]},
            {"name": "result", "kind": "read", "params": []},
        ],
    });
    let description = description.to_string();
    let text = GUEST
        .replace("{handler}", "granary:grain/handler@0.1.0")
        .replace("{described}", &description.len().to_string())
        .replace("{description}", &description.replace('"', "\\\""));
    wat::parse_str(text).unwrap()
}

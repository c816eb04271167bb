//! Everything but calls: grains, modules, the host itself.

use serde_json::json;

use super::script::Served;
use crate::HttpConfig;

#[tokio::test]
async fn a_grains_status_is_read_and_a_grain_deleted() {
    let served = Served::start().await;
    let mut wire = served.connect().await;
    let status = wire.ask("GET", "/v1/grains/counter/a%2Fb", "", "").await.json();
    let expect = json!({
        "type": "counter", "key": "a/b", "exists": true, "resident": true, "host": "cdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcd", "replicas": [],
        "revision": 3, "current_revision": 3, "ballot": 1, "seq": 7, "memory_bytes": 131_072, "idle_ms": 5, "queued": 0,
        "parked_bytes": 512, "durability": "relaxed", "last_error": null,
        "upgrade_failure": {"key": "a/1", "revision": 2, "code": "trap", "reason": "it trapped"},
    });
    assert_eq!(status, expect);
    let got = wire.ask("DELETE", "/v1/grains/counter/a%2Fb", "", "").await;
    assert_eq!((got.status, got.header("granary-seq")), (204, Some("7")));
    let got = wire.ask("POST", "/v1/grains/counter/a", "", "").await;
    got.problem(405, "read_only_verb");
    assert_eq!(got.header("allow"), Some("GET, HEAD, DELETE"));
    wire.ask("GET", "/v1/grains/counter/a?x=1", "", "")
        .await
        .problem(400, "bad_arguments");
}

#[tokio::test]
async fn a_status_has_the_last_turns_and_the_whole_state_for_those_who_ask() {
    let served = Served::start().await;
    let mut wire = served.connect().await;
    let got = wire
        .ask("GET", "/v1/grains/counter/a?turns=true&state=true", "", "")
        .await;
    let turn = json!({
        "ago_ms": 5, "method": "add", "took_us": 30, "seq": 7, "commit_bytes": 100, "failure": null,
    });
    assert_eq!(got.json()["turns"], json!([turn]));
    // The digits are those of the guest.
    let state = r#""state":{"n": 340282366920938463463374607431768211455}}"#;
    assert!(got.body.ends_with(state), "{}", got.body);
    let status = wire
        .ask("GET", "/v1/grains/counter/bytes?state=true", "", "")
        .await
        .json();
    assert_eq!(
        (&status["turns"], &status["state"]),
        (&json!(null), &json!("5 bytes that are not JSON"))
    );
    let twice = wire
        .ask("GET", "/v1/grains/counter/a?state=true&state=true", "", "")
        .await;
    twice.problem(400, "bad_arguments");
}

#[tokio::test]
async fn the_dashboard_is_there_unless_it_is_turned_off() {
    let served = Served::start().await;
    let mut wire = served.connect().await;
    let page = wire.ask("GET", "/", "", "").await;
    assert_eq!(
        (page.status, page.header("content-type")),
        (200, Some("text/html; charset=utf-8"))
    );
    assert!(
        page.header("content-security-policy")
            .unwrap()
            .starts_with("default-src 'none';")
    );
    let script = wire.ask("GET", "/dashboard/main.js", "", "").await;
    assert_eq!(script.header("content-type"), Some("text/javascript; charset=utf-8"));
    for nothing in ["/dashboard/main.rs", "/dashboard/..%2Fmain.js"] {
        wire.ask("GET", nothing, "", "").await.problem(404, "not_found");
    }
    let without = Served::with(HttpConfig {
        dashboard: false,
        ..HttpConfig::default()
    })
    .await;
    let mut wire = without.connect().await;
    for path in ["/", "/dashboard/main.js"] {
        wire.ask("GET", path, "", "").await.problem(404, "not_found");
    }
}

#[tokio::test]
async fn keys_are_listed_page_by_page() {
    let served = Served::start().await;
    let mut wire = served.connect().await;
    let all = wire.ask("GET", "/v1/grains/counter", "", "").await.json();
    assert_eq!(all, json!({"keys": ["a/1", "a/2", "a/3", "b"], "next": null}));
    let page = wire
        .ask("GET", "/v1/grains/counter?prefix=a%2F&limit=2", "", "")
        .await
        .json();
    assert_eq!(page["keys"], json!(["a/1", "a/2"]));
    let next = page["next"].as_str().unwrap();
    let page = wire
        .ask(
            "GET",
            &format!("/v1/grains/counter?prefix=a%2F&limit=2&cursor={next}"),
            "",
            "",
        )
        .await
        .json();
    assert_eq!(page, json!({"keys": ["a/3"], "next": null}));
    wire.ask("GET", "/v1/grains/counter?limit=1001", "", "")
        .await
        .problem(400, "bad_arguments");
    wire.ask("DELETE", "/v1/grains/counter", "", "")
        .await
        .problem(405, "read_only_verb");
}

#[tokio::test]
async fn modules_are_deployed_and_shown() {
    let served = Served::with(HttpConfig {
        module_limit: 100,
        ..HttpConfig::default()
    })
    .await;
    let mut wire = served.connect().await;
    let got = wire.ask("PUT", "/v1/modules/clicks", "", "\0asm").await;
    assert_eq!(got.status, 201);
    let deployed = got.json();
    assert_eq!(
        (&deployed["type"], &deployed["revision"]),
        (&json!("clicks"), &json!(3))
    );
    assert_eq!(deployed["blake3"], "ee".repeat(32));
    assert_eq!(
        deployed["methods"][0],
        json!({"name": "add", "kind": "write", "params": ["n"]})
    );
    assert_eq!(wire.ask("PUT", "/v1/modules/clicks", "", "\0asm").await.status, 200);
    wire.ask("PUT", "/v1/modules/clicks", "", "bad")
        .await
        .problem(422, "bad_module");
    wire.ask("PUT", "/v1/modules/clicks", "", "")
        .await
        .problem(422, "bad_module");
    wire.ask("PUT", "/v1/modules/Clicks", "", "\0asm")
        .await
        .problem(400, "bad_arguments");
    let problem = wire
        .ask("PUT", "/v1/modules/clicks", "", &"x".repeat(101))
        .await
        .problem(413, "too_large");
    let detail = problem["detail"].as_str().unwrap();
    assert!(
        detail.starts_with("the module is larger than the limit of 100 bytes"),
        "{detail}"
    );
    assert!(detail.contains("debug information"), "{detail}");

    let list = wire.ask("GET", "/v1/modules", "", "").await.json();
    assert_eq!(list["modules"][0]["type"], "counter");
    let one = wire.ask("GET", "/v1/modules/counter", "", "").await.json();
    assert_eq!(
        (&one["doc"], &one["methods"][0]["doc"]),
        (&json!("Counts."), &json!("Adds."))
    );
    assert_eq!(one["methods"][0]["params"][0]["schema"]["type"], "integer");
    wire.ask("GET", "/v1/modules/nothing", "", "")
        .await
        .problem(404, "unknown_type");
    let got = wire.ask("PATCH", "/v1/modules/counter", "", "").await;
    got.problem(405, "read_only_verb");
    let allow = got.header("allow").unwrap();
    assert!(allow.contains("GET") && allow.contains("PUT"), "{allow}");
}

#[tokio::test]
async fn an_openapi_document_has_all_types_or_one() {
    let served = Served::start().await;
    let mut wire = served.connect().await;
    let all = wire.ask("GET", "/v1/openapi.json", "", "").await.json();
    assert_eq!(
        wire.ask("GET", "/v1/modules/counter/openapi.json", "", "").await.json(),
        all
    );
    wire.ask("GET", "/v1/modules/nothing/openapi.json", "", "")
        .await
        .problem(404, "unknown_type");
    let add = &all["paths"]["/v1/grains/counter/{key}/add"];
    let arguments = &add["post"]["requestBody"]["content"]["application/json"]["schema"];
    assert_eq!(arguments["properties"]["n"]["type"], "integer");
    assert!(add["get"].is_null(), "it writes");
    assert!(all["paths"]["/v1/grains/counter/{key}/get"]["get"].is_object());
    assert!(all["security"].is_null(), "nobody needs a token here");
}

#[tokio::test]
async fn the_host_tells_of_itself() {
    let served = Served::start().await;
    let mut wire = served.connect().await;
    let view = wire.ask("GET", "/v1/cluster", "", "").await.json();
    assert_eq!(view["dirty_tracking"], "compare");
    assert_eq!(view["dirty_tracking_reason"], "the kernel is too old");
    assert_eq!(view["host"], "cdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcd");
    assert_eq!(view["address"], served.address.to_string());
    assert_eq!(view["members"][0]["host"], view["host"]);
    for probe in ["/healthz", "/readyz"] {
        assert_eq!(wire.ask("GET", probe, "", "").await.status, 200);
        assert_eq!(wire.ask("HEAD", probe, "", "").await.status, 200);
    }
    wire.ask("POST", "/v1/grains/counter/a/full", "", "")
        .await
        .problem(429, "mailbox_full");
    wire.ask("GET", "/v2", "", "").await.problem(404, "not_found");
    let metrics = wire.ask("GET", "/metrics", "", "").await.body;
    for line in [
        "granary_http_requests_total{code=\"ok\"} 5",
        "granary_http_requests_total{code=\"mailbox_full\"} 1",
        "granary_http_requests_total{code=\"not_found\"} 1",
        "granary_http_requests_in_flight 1",
        "granary_http_connections 1",
        "granary_http_request_seconds_count 7",
    ] {
        assert!(metrics.lines().any(|found| found == line), "{line}: {metrics}");
    }
}

#[tokio::test]
async fn a_path_says_which_verbs_it_takes() {
    let served = Served::start().await;
    let mut wire = served.connect().await;
    let got = wire.ask("POST", "/v1/cluster", "", "").await;
    got.problem(405, "read_only_verb");
    assert!(got.header("allow").unwrap().contains("GET"));
}

#[tokio::test]
async fn migrations_for_balance_are_shown_with_their_reason() {
    let served = Served::start().await;
    let mut wire = served.connect().await;
    let id = |number: u8| format!("{number:02x}").repeat(16);
    let shown = |ago_ms: Option<u64>| {
        let grain = json!({
            "type": "counter", "key": "alice", "from": id(1), "to": id(2), "why": "cpu", "ago_ms": ago_ms,
        });
        json!({ "grains": [grain], "silent": [id(3)] })
    };
    for (query, ago_ms) in [
        ("", Some(1500)),
        ("?planned=false", Some(1500)),
        ("?planned=true", None),
    ] {
        let found = wire.ask("GET", &format!("/v1/cluster/balance{query}"), "", "").await;
        assert_eq!(found.json(), shown(ago_ms));
    }
    let wrong = wire.ask("GET", "/v1/cluster/balance?dry=true", "", "").await;
    wrong.problem(400, "bad_arguments");
}

#[tokio::test]
async fn what_an_operator_does_with_a_cluster_is_checked_before_it_is_done() {
    let served = Served::for_owner(HttpConfig::default()).await;
    let mut wire = served.connect().await;
    let token = wire.ask("POST", "/v1/cluster/token", "", "").await.json();
    assert_eq!(token, json!({"token": "granary-join-for-3600", "valid_s": 3600}));
    let token = wire
        .ask("POST", "/v1/cluster/token", "", "{\"valid_s\": 60}")
        .await
        .json();
    assert_eq!(token["token"], "granary-join-for-60");
    for body in ["{\"valid_s\": 0}", "{\"valid_s\": 99999999}", "{\"valid\": 5}", "5"] {
        let got = wire.ask("POST", "/v1/cluster/token", "", body).await;
        got.problem(400, "bad_arguments");
    }
    let host = "cd".repeat(16);
    let body = json!({"type": "counter", "key": "a/b", "host": host}).to_string();
    for path in ["/v1/cluster/migrate", "/v1/cluster/move"] {
        let moved = wire.ask("POST", path, "", &body).await.json();
        assert_eq!(moved, json!({"moved": true, "pause_us": 1234}));
    }
    for body in ["", "{}", "{\"type\": \"counter\", \"key\": \"a\", \"host\": \"cd\"}"] {
        let got = wire.ask("POST", "/v1/cluster/migrate", "", body).await;
        got.problem(400, "bad_arguments");
    }
    let rotated = wire.ask("POST", "/v1/cluster/rotate", "", "").await.json();
    assert_eq!(rotated, json!({"rotated": true, "hosts": 3}));
    wire.ask("POST", "/v1/cluster/drain", "", "")
        .await
        .problem(400, "bad_arguments");
    wire.ask("GET", "/v1/cluster/drain", "", "")
        .await
        .problem(405, "read_only_verb");
}

//! Queries over HTTP: a line for each value, the last one for what is missing.

use serde_json::{Value, json};

use super::script::Served;

#[tokio::test(start_paused = true)]
async fn a_query_s_answer_is_lines_and_the_last_says_how_complete_it_is() {
    let served = Served::start().await;
    let mut wire = served.connect().await;
    wire.send("POST", "/v1/query/counter/find", "", r#"{"name": "x"}"#)
        .await;
    let got = wire.reply(false).await;
    let form = (got.status, got.header("content-type"), got.header("cache-control"));
    assert_eq!(form, (200, Some("application/x-ndjson"), Some("no-store")));
    let text = wire.until("completeness").await;
    let lines = text.lines().filter(|line| line.starts_with('{'));
    let lines: Vec<Value> = lines.map(|line| serde_json::from_str(line).unwrap()).collect();
    let completeness = json!({
        "per_cent": 33.33, "cut": null, "oldest_ms": 1, "warnings": [],
        "grains": {"expected": 3, "answered": 1, "failed": 1},
        "hosts": {"expected": 2, "answered": 1, "silent": ["ab".repeat(16)]},
        "failures": [{"key": "b", "code": "trap", "detail": "it trapped"}],
    });
    let expected = [
        json!({"key": "a/\"1\"", "value": ["x", null]}),
        json!({ "completeness": completeness }),
    ];
    assert_eq!(lines, expected);
    let mut wire = served.connect().await;
    for (path, body, status, code) in [
        ("counter/add", "", 404, "unknown_method"),
        ("counter/none", "", 404, "unknown_method"),
        ("nobody/get", "", 404, "unknown_type"),
        ("counter/find", "", 400, "bad_arguments"),
        ("counter/get?reduce=mean", "", 400, "bad_arguments"),
        ("counter/get?deadline=2m", "", 400, "bad_arguments"),
    ] {
        wire.ask("POST", &format!("/v1/query/{path}"), "", body)
            .await
            .problem(status, code);
    }
    wire.ask("GET", "/v1/query/counter/get", "", "")
        .await
        .problem(405, "read_only_verb");
}

//! The OpenAPI document against a host, without external tools. `cargo xtask openapi` runs real client generators.

use granary_tests::Host;
use granary_tests::streams::Events;
use serde_json::{Value, json};

/// Calls of every method of the guest `signatures`, with their results.
const CALLS: &str = include_str!("../openapi/calls.json");

fn start() -> (Host, Value) {
    let host = Host::start();
    host.deploy("signatures");
    let document = host.client().fetch("/v1/openapi.json").value();
    (host, document)
}

/// Writes a query string as OpenAPI prescribes for these parameters.
fn query(parameters: &Value, arguments: &Value) -> String {
    let mut pairs = Vec::new();
    let parameters = parameters.as_array().unwrap().iter();
    for parameter in parameters.filter(|parameter| parameter["in"] == "query") {
        let name = parameter["name"].as_str().unwrap();
        let plain = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let texts = match arguments.get(name.trim_end_matches(".json")) {
            None => Vec::new(),
            Some(value) if parameter["schema"]["contentMediaType"] == "application/json" => vec![value.to_string()],
            Some(Value::Array(items)) => items.iter().map(plain).collect(),
            Some(value) => vec![plain(value)],
        };
        assert!(!texts.is_empty() || parameter["required"] == false, "{parameter}");
        for text in texts {
            let escaped: String = text.bytes().map(|byte| format!("%{byte:02X}")).collect();
            pairs.push(format!("{name}={escaped}"));
        }
    }
    pairs.join("&")
}

#[test]
fn requests_written_as_documented_deliver_their_values() {
    let (host, document) = start();
    check_for_generators(&document, &document);
    check_that_every_method_is_called(&document);
    let mut client = host.client();
    for call in serde_json::from_str::<Vec<Value>>(CALLS).unwrap() {
        let method = call["method"].as_str().unwrap();
        let posted = client.call(&format!("signatures/a/{method}"), &call["arguments"].to_string());
        assert_eq!(posted.value(), call["result"], "POST {call}");
        if let Some(get) = document["paths"][format!("/v1/grains/signatures/{{key}}/{method}")].get("get") {
            let query = query(&get["parameters"], &call["arguments"]);
            let fetched = client.fetch(&format!("/v1/grains/signatures/a/{method}?{query}"));
            assert_eq!(fetched.value(), call["result"], "GET {call}");
        }
    }
    for (released, result) in [
        ("pair?value=7&value=%22x%22", r#"[7,"x"]"#),
        ("rows?value=[1,2]&value=[]", "[[1,2],[]]"),
        ("first?words=[%22a%22]", r#""[\"a\"]""#),
    ] {
        assert_eq!(
            client.fetch(&format!("/v1/grains/signatures/a/{released}")).text(),
            result
        );
    }
}

#[test]
fn slow_streams_are_described_and_open_as_documented() {
    let (host, _) = start();
    host.deploy("courier");
    let document = host.client().fetch("/v1/openapi.json").value();
    check_for_generators(&document, &document);
    let get = |path: &str| &document["paths"][path]["get"];
    for call in serde_json::from_str::<Vec<Value>>(CALLS).unwrap() {
        let method = call["method"].as_str().unwrap();
        let watch = get(&format!("/v1/watch/signatures/{{key}}/{method}"));
        assert_eq!(
            watch.is_null(),
            get(&format!("/v1/grains/signatures/{{key}}/{method}")).is_null()
        );
        if watch.is_object() {
            let query = query(&watch["parameters"], &call["arguments"]);
            let mut values = Events::open(&host, &format!("/v1/watch/signatures/a/{method}?{query}"));
            let read = host
                .client()
                .fetch(&format!("/v1/grains/signatures/a/{method}?{query}"));
            assert_eq!(values.expect(""), read.value(), "{call}");
        }
    }
    let news = get("/v1/events/courier/{key}/news");
    assert_eq!(news["x-granary-users"], json!({ "hook": "admits" }));
    host.client().call("courier/a/announce", "[1]").expect(200);
    let mut events = Events::open(&host, "/v1/events/courier/a/news?cursor=start");
    events.expect("ready");
    assert_eq!(events.expect(""), 1);
    assert!(get("/v1/watch/courier/{key}/admits").is_null(), "it is internal");
}

fn check_for_generators(document: &Value, part: &Value) {
    if let Some(reference) = part["$ref"].as_str() {
        assert_eq!(reference.split('/').count(), 4, "{reference} is not a component");
        assert!(document.pointer(&reference[1..]).is_some(), "{reference} is missing");
    }
    assert!(
        part["type"] != "array" || part["items"].is_object(),
        "no items in {part}"
    );
    assert!(part["schema"]["type"] != "null", "the type null in {part}");
    assert!(part.get("patternProperties").is_none(), "{part}");
    assert!(part.get("in").is_none() || part.get("content").is_none(), "{part}");
    let members = part.as_object().into_iter().flat_map(|members| members.values());
    for inner in members.chain(part.as_array().into_iter().flatten()) {
        check_for_generators(document, inner);
    }
}

fn check_that_every_method_is_called(document: &Value) {
    for (path, operations) in document["paths"].as_object().unwrap() {
        let method = path.rsplit('/').next().unwrap();
        let is_called = CALLS.contains(&format!(r#""method": "{method}""#));
        assert!(
            is_called || operations.get("post").is_none(),
            "calls.json lacks {method}"
        );
    }
}

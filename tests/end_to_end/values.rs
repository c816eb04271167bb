//! Values of a state that pass to another revision: every bit of them arrives, or the grain stays.

use granary_tests::{Client, Host, Request, built};
use serde_json::Value;

/// The guest as it was built.
fn first() -> Vec<u8> {
    built::module_bytes("values")
}

/// The same code as another module. xtask precompiles exactly these bytes.
fn second() -> Vec<u8> {
    let custom_section = [0, 3, 1, b'x', 0];
    [&first()[..], &custom_section].concat()
}

/// The same module as from an older SDK, which knows no form but JSON.
fn older() -> Vec<u8> {
    let mut module = first();
    let (name, other) = (b"granary:grain/exact@0.1.0#save", b"granary:grain/older@0.1.0#save");
    let places: Vec<usize> = (0..module.len() - name.len())
        .filter(|&at| module[at..].starts_with(name))
        .collect();
    assert!(!places.is_empty(), "the SDK exports `exact`");
    for at in places {
        module[at..at + name.len()].copy_from_slice(other);
    }
    module
}

/// A host with one revision of the type, and one grain for each method, called with its arguments.
fn start(module: &[u8], methods: &[(&str, &str)]) -> Host {
    let host = Host::start();
    let mut client = host.client();
    client.deploy("values", module).expect(201);
    for (method, args) in methods {
        client.call(&format!("values/{method}/{method}"), args).expect(200);
    }
    host
}

fn fetch(client: &mut Client, key: &str, method: &str) -> (Value, u32) {
    let reply = client.fetch(&format!("/v1/grains/values/{key}/{method}"));
    let revision = reply.header("granary-revision").unwrap().parse().unwrap();
    (reply.value(), revision)
}

fn back(client: &mut Client) {
    client
        .send(&Request::new("POST", "/v1/modules/values/rollback".to_owned()))
        .expect(200);
}

/// Writes, so that a later rollback doesn't return to the state from before.
fn touch(client: &mut Client, key: &str) {
    client.call(&format!("values/{key}/touch"), "[]").expect(200);
}

fn reason(client: &mut Client, key: &str) -> String {
    let status = client.fetch(&format!("/v1/grains/values/{key}")).value();
    status["upgrade_failure"]["reason"]
        .as_str()
        .unwrap_or_default()
        .to_owned()
}

#[test]
fn every_bit_of_a_state_is_there_after_a_deploy_and_a_rollback() {
    let host = start(&first(), &[("put_odd", "[]"), ("put_plain", "[]")]);
    let mut client = host.client();
    let keys = ["put_odd", "put_plain"];
    let before = keys.map(|key| fetch(&mut client, key, "look").0);
    client.deploy("values", &second()).expect(201);
    for (key, before) in keys.iter().zip(&before) {
        assert_eq!(fetch(&mut client, key, "look"), (before.clone(), 2));
        touch(&mut client, key);
    }
    back(&mut client);
    for (key, before) in keys.iter().zip(&before) {
        assert_eq!(fetch(&mut client, key, "look"), (before.clone(), 1));
    }
}

#[test]
fn a_state_longer_than_a_reply_is_upgraded() {
    const COUNT: u32 = 8 << 20;
    let host = start(&first(), &[("put_bytes", &format!("[{COUNT}]"))]);
    let mut client = host.client();
    client.deploy("values", &second()).expect(201);
    let (found, revision) = fetch(&mut client, "put_bytes", "bytes");
    assert_eq!(
        (found, revision),
        (COUNT.into(), 2),
        "{}",
        reason(&mut client, "put_bytes")
    );
    touch(&mut client, "put_bytes");
    back(&mut client);
    let (found, revision) = fetch(&mut client, "put_bytes", "bytes");
    assert_eq!(
        (found, revision),
        (COUNT.into(), 1),
        "{}",
        reason(&mut client, "put_bytes")
    );
}

#[test]
fn a_revision_of_an_older_sdk_gets_json_or_nothing() {
    let host = start(&older(), &[("put_plain", "[]")]);
    let mut client = host.client();
    let (before, _) = fetch(&mut client, "put_plain", "look");
    client.deploy("values", &second()).expect(201);
    assert_eq!(
        fetch(&mut client, "put_plain", "look"),
        (before.clone(), 2),
        "it wrote JSON"
    );

    touch(&mut client, "put_plain");
    client.call("values/put_odd/put_odd", "[]").expect(200);
    let (odd, _) = fetch(&mut client, "put_odd", "look");
    back(&mut client);
    assert_eq!(fetch(&mut client, "put_plain", "look"), (before, 1), "JSON can say it");
    assert_eq!(fetch(&mut client, "put_odd", "look"), (odd, 2), "JSON can't");
    let reason = reason(&mut client, "put_odd");
    assert!(
        reason.contains("`save` of revision 2 returned an error") && reason.contains("JSON"),
        "{reason}"
    );
}

#[test]
fn a_type_that_reads_other_values_than_it_writes_keeps_its_grain_where_it_is() {
    let host = start(&first(), &[("put_amount", "[2.5]")]);
    let mut client = host.client();
    let (before, _) = fetch(&mut client, "put_amount", "look");
    client.deploy("values", &second()).expect(201);
    assert_eq!(fetch(&mut client, "put_amount", "look"), (before, 1));
    let reason = reason(&mut client, "put_amount");
    assert!(
        reason.contains("`amount` in the state of `values` would change"),
        "{reason}"
    );

    client.call("values/put_amount/put_amount", "[3.0]").expect(200);
    client
        .deploy("values", &[&second()[..], &[0, 3, 1, b'y', 0]].concat())
        .expect(201);
    assert_eq!(fetch(&mut client, "put_amount", "look").1, 3, "{reason}");
}

#[test]
fn a_raw_value_survives_repeated_upgrades() {
    let text = Value::from(r#"{ "b": 1.10, "a": [] }"#);
    let args = format!("[{text}]");
    let host = start(&older(), &[("put_raw", &args)]);
    let mut client = host.client();
    for revision in 2..=4_u8 {
        let module = [&first()[..], &[0, 3, 1, b'x', revision]].concat();
        client.deploy("values", &module).expect(201);
        assert_eq!(fetch(&mut client, "put_raw", "raw"), (text.clone(), revision.into()));
        if revision == 3 {
            // Forces the last upgrade to use the binary format.
            client.call("values/put_raw/put_odd", "[]").expect(200);
        }
    }
}

#[test]
fn a_rollback_that_would_round_a_float_is_refused() {
    let mut lossy = older();
    let marker = b"exact float parser";
    let at = lossy.windows(marker.len()).position(|bytes| bytes == marker).unwrap();
    lossy[at..at + 5].copy_from_slice(b"lossy");
    let host = start(&lossy, &[]);
    let mut client = host.client();
    client.deploy("values", &second()).expect(201);
    client.call("values/exact/put_ratio", "[0.5]").expect(200);
    client.call("values/rounded/put_ratio", "[0.3]").expect(200);
    back(&mut client);
    assert_eq!(fetch(&mut client, "exact", "ratio"), (0.5.into(), 1));
    assert_eq!(fetch(&mut client, "rounded", "ratio"), (0.3.into(), 2));
    let reason = reason(&mut client, "rounded");
    assert!(reason.contains("revision 1 would change a float"), "{reason}");
}

/// Replaces every occurrence of a text in a module, padded with spaces.
fn replaced(mut module: Vec<u8>, text: &str, by: &str) -> Vec<u8> {
    let by = format!("{by:<0$}", text.len());
    let find = |module: &[u8]| module.windows(text.len()).position(|bytes| bytes == text.as_bytes());
    assert!(find(&module).is_some(), "the module contains {text:?}");
    while let Some(at) = find(&module) {
        module[at..at + text.len()].copy_from_slice(by.as_bytes());
    }
    module
}

fn state(client: &mut Client, key: &str) -> Value {
    let status = client.fetch(&format!("/v1/grains/values/{key}?state=true"));
    status.value()["state"].clone()
}

#[test]
fn a_state_with_several_encodings_is_upgraded_and_shown() {
    let host = start(&first(), &[]);
    let mut client = host.client();
    // Two entries keep their order half of the time, and two hundred never do.
    let keys: Vec<(String, u8)> = (0..20)
        .map(|key| (key.to_string(), if key < 2 { 200 } else { 2 }))
        .collect();
    let mut documents = Vec::new();
    for (key, count) in &keys {
        client
            .call(&format!("values/{key}/put_document"), &format!("[{count}]"))
            .expect(200);
        assert!(state(&mut client, key)["document"].is_string());
        documents.push(fetch(&mut client, key, "document").0);
    }
    client.deploy("values", &second()).expect(201);
    for ((key, _), document) in keys.iter().zip(documents) {
        assert_eq!(fetch(&mut client, key, "document"), (document, 2));
    }
}

#[test]
fn a_grain_that_fails_its_save_check_is_shown_and_moves_to_a_revision_that_skips_it() {
    // Like the SDK of 8bdc53f, this one has that release's message and does not hand out a state that fails.
    let released = replaced(first(), "unverified_state", "none");
    let released = replaced(
        released,
        " would change when deserialized from ",
        " would be another when read from ",
    );
    for module in [first(), released] {
        let host = start(&module, &[("put_amount", "[2.5]")]);
        let mut client = host.client();
        assert_eq!(state(&mut client, "put_amount")["amount"], 2.5);
        client.deploy("values", &second()).expect(201);
        assert_eq!(fetch(&mut client, "put_amount", "look").1, 1);
        let reason = reason(&mut client, "put_amount");
        assert!(
            reason.contains("skip_save_check") && !reason.contains("NaN"),
            "{reason}"
        );

        let lenient = built::module_bytes("values-2");
        let deploy = Request::new("PUT", "/v1/modules/values?allow_breaking=true").body(lenient);
        client.send(&deploy).expect(201);
        assert_eq!(fetch(&mut client, "put_amount", "amount"), (2.5.into(), 3));
    }
}

#[test]
fn a_grain_that_fills_its_memory_is_upgraded_again_and_again() {
    let mut host = Host::start_with(&["--memory-limit", "4MiB"]);
    let put = |host: &Host, count: u32| host.client().call("values/a/put_messages", &format!("[{count}]"));
    host.client().deploy("values", &first()).expect(201);
    let mut count = 0;
    while put(&host, 1000).status == 200 {
        count += 1000;
    }
    put(&host, 1000).problem(500, "memory_limit");
    assert!(count > 10_000, "{count}");
    for revision in 2..=3_u8 {
        let module = [&first()[..], &[0, 3, 1, b'x', revision]].concat();
        host.client().deploy("values", &module).expect(201);
        let reply = put(&host, 1);
        count += 1;
        assert_eq!(reply.integer(), count);
        let why = reason(&mut host.client(), "a");
        assert_eq!(reply.header("granary-revision"), Some(&*revision.to_string()), "{why}");
    }
    host.kill();
    host.start_again();
    assert_eq!(put(&host, 0).integer(), count);
    put(&host, 100_000).problem(500, "memory_limit");
}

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
    client.roll_back("values").expect(200);
    for (key, before) in keys.iter().zip(&before) {
        assert_eq!(fetch(&mut client, key, "look"), (before.clone(), 1));
    }
}

#[test]
fn slow_a_rollback_that_would_round_a_float_is_refused() {
    let mut lossy = older();
    let marker = b"exact float parser";
    let at = lossy.windows(marker.len()).position(|bytes| bytes == marker).unwrap();
    lossy[at..at + 5].copy_from_slice(b"lossy");
    let host = start(&lossy, &[]);
    let mut client = host.client();
    client.deploy("values", &second()).expect(201);
    client.call("values/exact/put_ratio", "[0.5]").expect(200);
    client.call("values/rounded/put_ratio", "[0.3]").expect(200);
    client.roll_back("values").expect(200);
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
fn slow_a_grain_that_fills_its_memory_is_upgraded_again_and_again() {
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

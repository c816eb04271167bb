//! A guest that cargo has built for `wasm32-wasip2`, against the same guest as a core module.

use std::time::SystemTime;

use granary_tests::cli::granary;
use granary_tests::{Host, built, wait};
use serde_json::json;

fn deploy(host: &Host, file: &std::path::Path) {
    granary(host, &["deploy", file.to_str().unwrap()]).ok();
}

fn print(host: &Host, text: &str) -> i64 {
    host.client()
        .call("system/a/print", &json!([text]).to_string())
        .integer()
}

#[test]
fn smoke_a_component_behaves_like_the_core_module_and_each_upgrades_to_the_other() {
    let host = Host::start();
    let files = [
        built::module("system"),
        built::component("system"),
        built::module("system"),
    ];
    for (round, file) in (1..).zip(files) {
        deploy(&host, &file);
        let call = |path: &str, args: &str| host.client().call(&format!("system/{path}"), args);
        assert_eq!(print(&host, "hello"), round);
        let expected = json!([
            r#"variables [("NO_COLOR", "1")]"#,
            "arguments 0",
            "input Some(0)",
            // Preview 1 describes the streams as character devices, which its libc takes for terminals.
            format!("terminal {}", round != 2),
            "file false",
            "tcp false",
            "name false",
            "udp false",
        ]);
        assert_eq!(call("a/surroundings", "[]").value(), expected);
        assert_eq!(call("a/square", "[12]").integer(), 144);

        let now = || SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
        let (before, slept, after) = (now(), call("a/sleep", "[30]").value(), now());
        assert!(slept[0].as_u64().unwrap() >= 30, "{slept}");
        assert!((before..=after).contains(&slept[1].as_u64().unwrap()), "{slept}");
        assert_ne!(slept[2], call("b/sleep", "[0]").value()[2]);

        assert_eq!(call("a/relay", r#"["b"]"#).integer(), round);
        wait::until_equal("the message has run", round, || {
            call("b/count", r#"["sent"]"#).integer()
        });

        let trap = call("a/fail", "[false]").problem(500, "trap");
        assert!(trap["detail"].as_str().unwrap().contains("asked to fail"), "{trap}");
        call("a/fail", "[true]").problem(500, "trap");
        assert_eq!(call("a/count", r#"["hello"]"#).integer(), round);
    }
}

/// The guest's memory holds the handles of both streams, which a new instance has never handed out.
#[test]
fn a_component_that_has_printed_goes_on_printing_after_a_crash() {
    let mut host = Host::start();
    let component = std::fs::read(built::component("system")).unwrap();
    let first = host.client().deploy("system", &component).expect(201).json();
    let again = host.client().deploy("system", &component).expect(200).json();
    assert_eq!(first["blake3"], again["blake3"]);
    assert_eq!(print(&host, "hello"), 1);
    host.kill();
    host.start_again();
    assert_eq!(print(&host, "hello"), 2);
    for (text, level) in [("out hello 2", "INFO"), ("err hello 2", "WARN")] {
        host.has_logged(text);
        let log = host.log();
        assert!(
            log.lines().any(|line| line.contains(text) && line.contains(level)),
            "{log}"
        );
    }
}

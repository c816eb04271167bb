//! Data directories, modules and public names of every release still work. See docs/compatibility.md.

use granary_tests::collector::Collector;
use granary_tests::releases::{self, surface};
use granary_tests::{Host, Request, built, wait};

mod effects;
mod guides;
mod schema;
mod stores;
mod tasks;

#[test]
fn released_directories_open_whole() {
    for release in releases::all().iter().rev() {
        for name in ["killed", "stopped"] {
            let mut fixture = release.unpack(name);
            let mut host = Host::prepared(&[]);
            fixture.install("data", &host);
            host.start_again();
            fixture.check(&host);
            fixture.write(&host);

            host.kill();
            host.start_again();
            fixture.check(&host);

            assert!(host.stop().success());
            host.start_again();
            fixture.roll_back(&host);
            fixture.check(&host);
            fixture.check_repeats(&host);
        }
    }
}

#[test]
fn released_modules_run_upgrade_and_roll_back() {
    for release in releases::all() {
        let fixture = release.unpack("stopped");
        let host = Host::start();
        for (kind, write, read) in [
            ("counter", "add", "get"),
            ("bank", "deposit", "balance"),
            ("probe", "add", "get"),
        ] {
            // A grain whose upgrade fails keeps serving, so the value alone would prove nothing.
            let check = |key: &str, method: &str, body: &str, value: i64, revision: &str| {
                let path = format!("{kind}/{key}/{method}");
                let reply = host.client().call(&path, body);
                assert_eq!(reply.integer(), value, "{path}");
                assert_eq!(reply.header("granary-revision"), Some(revision), "{path}");
            };
            releases::deploy(&host, kind, &fixture.module(kind)).expect(201);
            check("written", write, "[5]", 5, "1");
            check("read", write, "[7]", 7, "1");

            // Today's `probe.chain` only reads.
            let deploy = Request::new("PUT", format!("/v1/modules/{kind}?allow={kind}.edition,probe.chain"));
            host.client().send(&deploy.body(built::module_bytes(kind))).expect(201);
            check("written", write, "[5]", 10, "2");
            check("read", read, "", 7, "2");

            // `written` goes through the old module's `load`; `read` gets its old memory back.
            assert_eq!(releases::roll_back(&host, kind), 1);
            check("written", write, "[5]", 15, "1");
            check("read", read, "", 7, "1");
        }
        // Calls between grains, guest errors and host errors cross the released ABI.
        let mut client = host.client();
        assert_eq!(client.call("counter/written/mirror", r#"["read"]"#).integer(), 22);
        client.call("bank/read/withdraw", "[8]").problem(409, "guest_error");
        client
            .call("counter/read/mirror", r#"["read"]"#)
            .problem(508, "deadlock");
    }
}

#[test]
fn no_released_name_is_missing_unless_the_changelog_names_it() {
    let mut released = surface::recorded();
    // Names that never existed show that the check can fail.
    let controls = [
        ("granary absent", "--help"),
        ("granary up", "--absent"),
        ("granary.toml", "absent"),
        ("granary.toml [http]", "zone"),
    ];
    for (place, name) in controls {
        released.entry(place.to_owned()).or_default().insert(name.to_owned());
    }
    let changelog = std::fs::read_to_string(built::repository().join("CHANGELOG.md")).unwrap();
    let missing = surface::missing(&released, &surface::observe(&released), &changelog);
    assert_eq!(missing, controls.map(|(place, name)| format!("{place}: {name}")));
}

/// These have no flag, so `surface.json` does not list them.
#[test]
fn variables_without_a_flag_take_effect() {
    let collector = Collector::start();
    let mut host = Host::prepared(&["--otlp", collector.url(), "--log-format", "json"]);
    host.set_variable("OTEL_SERVICE_NAME", "shop");
    host.set_variable("GRANARY_LOG", "error");
    host.start_again();
    let sampled = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    host.deploy("counter");
    let request = Request::new("GET", "/v1/grains/counter/a/get").header("traceparent", sampled);
    host.client().send(&request).expect(200);
    assert_eq!(wait::until("a span arrives", || collector.service_name()), "shop");
    assert!(host.stop().success());
    let logs_info = |host: &Host| host.log().to_lowercase().contains(r#""level":"info""#);
    assert!(!logs_info(&host));

    host.set_variable("GRANARY_LOG", "info");
    host.start_again();
    wait::until_equal("the host logs at level info", true, || logs_info(&host));
}

//! `granary deploy --dry-run`, and the sample of a plain deploy.

use granary_tests::cli::granary;
use granary_tests::{Host, Reply, Request, built};
use serde_json::{Value, json};

/// `values-2` refuses the first grain, drops an undeclared field of the next two, and a declared one of the last.
fn start() -> Host {
    let host = Host::start();
    let mut client = host.client();
    client.deploy("values", &built::module_bytes("values")).expect(201);
    client.call("values/owing/put_amount", "[-3]").expect(200);
    client.call("values/chat/put_messages", "[2]").expect(200);
    client.call("values/talk/put_messages", "[1]").expect(200);
    client.call("values/text/put_document", "[9]").expect(200);
    host
}

fn dry_run(host: &Host, kind: &str, query: &str, module: &[u8]) -> Reply {
    host.client().send(&Request::dry_run(kind, module, query))
}

fn check(host: &Host, kind: &str, query: &str, module: &[u8]) -> Value {
    dry_run(host, kind, query, module).value()["types"][0]["check"].take()
}

fn logs(host: &Host) -> String {
    host.client().fetch("/v1/logs").value().to_string()
}

#[test]
fn a_dry_run_reports_failures_and_dropped_fields_and_changes_nothing() {
    let (host, module) = (start(), built::module_bytes("values-2"));
    let observe = || {
        let digest = host.client().fetch("/v1/grains/values/chat?digest=true").value()["digest"].clone();
        assert!(digest.is_string());
        (digest, host.client().fetch("/v1/modules/values").value())
    };
    let before = observe();
    let expected = json!({
        "type": "values", "checked": 4, "complete": true, "skipped": [], "failed": 1,
        "failures": [{
            "key": "owing", "revision": 1, "code": "guest_error",
            "reason": "`check` of revision 2 returned an error: the amount is -3",
        }],
        "drops": [
            { "field": "document", "declared": true, "grains": 1, "example": "text" },
            { "field": "messages", "declared": false, "grains": 2, "example": "chat" },
        ],
        "pending": [], "pending_skipped": [],
    });
    let mut report = check(&host, "values", "&allow_breaking=true", &module);
    let breaking = report.as_object_mut().unwrap().remove("breaking").unwrap();
    assert_eq!(breaking[0]["allowed"], true);
    assert_eq!(report, expected);
    assert_eq!(observe(), before);
    assert!(!logs(&host).contains("checking"));

    let sample = check(&host, "values", "&allow_breaking=true&sample=2", &module);
    assert_eq!((&sample["checked"], &sample["complete"]), (&json!(2), &json!(false)));
    assert_eq!(check(&host, "values", "", &module)["breaking"][0]["allowed"], false);
    dry_run(&host, "values", "&sample=0", &module).problem(400, "bad_arguments");
    dry_run(&host, "values", "", b"no module").problem(422, "bad_module");
    assert_eq!(check(&host, "new", "", &module)["checked"], 0);
    host.client().fetch("/v1/modules/new").expect(404);
}

#[test]
fn the_command_fails_for_a_stuck_grain_unless_that_is_allowed() {
    let (host, module) = (start(), built::module("values-2"));
    let deploy = ["deploy", module.to_str().unwrap(), "--type=values", "--allow-breaking"];
    let dropped = "the data in `messages` would be dropped from 2 of 4, such as values/chat";
    let tried = granary(&host, &[&deploy[..], &["--dry-run"]].concat());
    let report = &tried.expect(1).stdout;
    assert!(
        report.contains(dropped) && report.contains("values/owing would stay on revision 1"),
        "{report}"
    );

    let refused = granary(&host, &deploy);
    let said = &refused.expect(1).stderr;
    assert!(
        said.contains("values/owing would stay") && said.contains("--allow-stuck"),
        "{said}"
    );

    let deployed = granary(&host, &[&deploy[..], &["--allow-stuck"]].concat());
    assert!(deployed.ok().starts_with("values revision 2 deployed"));
    assert!(deployed.stderr.contains(dropped), "{}", deployed.stderr);
    host.client().fetch("/v1/grains/values/chat/amount").expect(200);
    assert!(logs(&host).contains("the upgrade dropped the data in `messages`"));
}

#[test]
fn slow_a_dry_run_sees_grains_that_are_only_in_memory() {
    let host = Host::start();
    let module = built::module_bytes("probe-volatile");
    host.client().deploy("probe", &module).expect(201);
    host.client().call("probe/a/add", "[1]").expect(200);
    let report = check(&host, "probe", "", &granary_tests::releases::revised(&module, 1));
    assert_eq!(
        (&report["checked"], &report["failed"]),
        (&json!(1), &json!(0)),
        "{report}"
    );
}

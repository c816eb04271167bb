//! Exporting, importing and forking grains on one host.

use std::fs;

use granary_tests::cli::{Ended, granary};
use granary_tests::{Host, Request, built, courier};
use serde_json::{Value, json};

fn import(host: &Host, kind: &str, text: &str, flags: &[&str]) -> Ended {
    let file = host.scratch().join("import.jsonl");
    fs::write(&file, text).unwrap();
    granary(host, &[&["import", kind, file.to_str().unwrap()], flags].concat())
}

fn call(host: &Host, path: &str, args: &str) -> Value {
    host.client().call(path, args).value()
}

fn deploy_as(host: &Host, kind: &str, guest: &str) {
    host.client().deploy(kind, &built::module_bytes(guest)).expect(201);
}

#[test]
fn an_export_is_imported_once_and_overwrites_only_on_request() {
    let mut host = Host::start();
    host.deploy("probe");
    deploy_as(&host, "copy", "probe-volatile");
    deploy_as(&host, "twin", "probe");
    assert_eq!(granary(&host, &["export", "probe"]).ok(), "");
    let keys = ["a", "a%2Fb%20%22%0A%00%C3%BC", "%2E%2E"].map(str::to_owned);
    let keys: Vec<String> = keys.into_iter().chain((0..140).map(|n| n.to_string())).collect();
    for (n, key) in (0..).zip(&keys) {
        call(&host, &format!("probe/{key}/add"), &format!("[{}]", i64::MAX - n));
    }
    let export = granary(&host, &["export", "probe"]).ok().to_owned();
    assert_eq!(export.lines().count(), keys.len());

    let cut = &export[..export.rfind('\n').unwrap()];
    let refused = import(&host, "twin", cut, &[]);
    assert!(refused.expect(1).stderr.contains("is incomplete"), "{refused:?}");
    let refused = import(&host, "twin", &format!("{export}\r\n\r\n{{\"key\":\"x\"}}"), &[]);
    assert!(
        refused.expect(1).stderr.contains("line 145: `state` is missing"),
        "{refused:?}"
    );
    import(&host, "twin", &export, &["--dry-run"]).ok();
    assert_eq!(granary(&host, &["ls", "twin"]).ok(), "");

    let windows = format!("\u{feff}{}\r\n\r\n", export.replace('\n', "\r\n"));
    assert_eq!(import(&host, "twin", &windows, &[]).ok(), "imported 143 of 143 grains");
    assert_eq!(granary(&host, &["export", "twin"]).ok(), export);
    call(&host, "twin/a/add", "[-1]");
    assert!(import(&host, "twin", &export, &[]).ok().contains("skipped 143"));
    assert_eq!(call(&host, "twin/a/get", ""), json!(i64::MAX - 1));

    // The grain has grown since, so the imported memory is shorter. `0` keeps its length.
    call(&host, "twin/a/fill", "[300000, 7]");
    call(&host, "twin/0/fill", "[5000, 7]");
    import(&host, "twin", &export, &["--overwrite"]).ok();
    call(&host, "copy/v/add", "[5]");
    let one = granary(&host, &["export", "copy"]);
    assert!(
        one.ok().contains(r#""value":5"#) && one.stderr.contains("exported 1 grain of copy"),
        "{one:?}"
    );
    import(&host, "copy", r#"{"key":"v","state":{"value":9}}"#, &["--overwrite"]).ok();
    host.kill();
    host.start_again();
    assert_eq!(granary(&host, &["export", "twin"]).ok(), export);
    assert_eq!(
        call(&host, "copy/v/get", ""),
        json!(9),
        "an import is durable even for a volatile type"
    );

    let lines = "{\"key\":\"ok\",\"state\":{\"value\":1}}\n\n{\"key\":\"b\",\"state\":{\"value\":\"1\"}}";
    let failed = import(&host, "copy", lines, &[]);
    let said = &failed.expect(1).stderr;
    let typo = "line 3, key \"b\": the state does not fit `copy`: ";
    assert!(
        said.contains(typo) && said.contains("invalid type") && !said.contains("#["),
        "{said}"
    );
    let failed = import(&host, "copy", r#"{"key":"c","state":{"value":1,"vlaue":2}}"#, &[]);
    assert!(
        failed.expect(1).stderr.contains("drop the data in `vlaue`"),
        "{failed:?}"
    );
    assert_eq!(granary(&host, &["ls", "copy"]).ok(), "ok\nv");
    let audit = fs::read_to_string(host.data().join("audit.log")).unwrap();
    assert!(
        audit.contains("POST /v1/states/twin") && audit.contains(r#""imported":128"#),
        "{audit}"
    );
}

#[test]
fn slow_a_round_trip_changes_no_value_or_is_refused() {
    let host = Host::start();
    host.deploy("values");
    deploy_as(&host, "twin", "values");
    call(&host, "values/plain/put_plain", "");
    call(&host, "values/large/put_messages", "[80000]");
    let file = host.scratch().join("values.jsonl");
    let export = |flags: &[&str]| {
        granary(
            &host,
            &[&["export", "values", "-o", file.to_str().unwrap()], flags].concat(),
        )
    };
    let import = |flags: &[&str]| granary(&host, &[&["import", "twin", file.to_str().unwrap()], flags].concat());
    let looks_the_same = |key: &str| {
        let look = |kind: &str| call(&host, &format!("{kind}/{key}/look"), "");
        assert_eq!(look("twin"), look("values"), "{key}");
    };
    export(&[]).ok();
    let whole = fs::metadata(&file).unwrap().len();
    assert!(whole > 8 << 20, "above the limits of arguments and replies");
    import(&[]).ok();
    looks_the_same("plain");
    assert_eq!(call(&host, "twin/large/put_messages", "[0]"), json!(80_000));

    granary(&host, &["rm", "values/large"]).ok();
    call(&host, "values/odd/put_odd", "");
    call(&host, "values/rounded/put_amount", "[0.5]");
    let refused = export(&[]);
    for named in [
        "key \"odd\"",
        "`/one`",
        "key \"rounded\": `amount`",
        "1 grain written and 2 refused",
    ] {
        assert!(refused.expect(1).stderr.contains(named), "{named}: {refused:?}");
    }
    assert_eq!(
        fs::metadata(&file).unwrap().len(),
        whole,
        "the last complete export stays"
    );
    let partial = format!("{}.partial", file.display());
    granary(&host, &["import", "twin", &partial]).expect(1);
    granary(&host, &["import", "twin", &partial, "--partial"]).ok();

    export(&["--binary", "--prefix", "o"]).ok();
    import(&[]).ok();
    looks_the_same("odd");
}

#[test]
fn slow_imports_migrate_older_states_and_survive_a_rollback() {
    let host = Host::start();
    deploy_as(&host, "shape", "shape-1");
    call(&host, "shape/a/add", "[5]");
    call(&host, "shape/b-error/add", "[6]");
    deploy_as(&host, "shape", "shape-2");
    let export = granary(&host, &["export", "shape"]).ok().to_owned();
    assert!(
        export.starts_with(r#"{"key":"a","version":1,"state":{"value":5}"#),
        "{export}"
    );
    call(&host, "shape/a/add", "[1]");
    let failed = import(&host, "shape", &export, &["--overwrite"]);
    assert!(failed.expect(1).stderr.contains("asks for an error"), "{failed:?}");
    assert_eq!(call(&host, "shape/a/get", ""), json!(5));

    // This grain cannot be upgraded, so the import itself takes it to the new module.
    let line = r#"{"key":"b-error","state":{"total":70,"adds":0}}"#;
    import(&host, "shape", line, &["--overwrite"]).ok();
    assert_eq!(call(&host, "shape/b-error/shape", ""), json!(2));
    granary(&host, &["rollback", "shape", "--allow=shape.version"]).ok();
    assert_eq!(call(&host, "shape/b-error/get", ""), json!(70));
}

#[test]
fn smoke_an_import_keeps_schedules_and_stored_replies_and_a_fork_has_none() {
    let host = courier::start(&[]);
    let keyed = Request::new("POST", "/v1/grains/courier/a/record").header("idempotency-key", "k");
    let keyed = keyed.body("[2]");
    courier::call(&host, "a", "record", json!([1])).expect(200);
    let export = granary(&host, &["export", "courier"]).ok().to_owned();
    host.client().send(&keyed).expect(200);
    courier::call(&host, "a", "expire_after", json!([3_600_000])).expect(200);
    let schedules = |grain: &str| courier::effects(&host, grain)["schedules"].as_array().unwrap().len();

    granary(&host, &["fork", "courier/a", "b"]).ok();
    assert_eq!(
        (call(&host, "courier/b/received", ""), schedules("courier/b")),
        (json!([1, 2]), 0)
    );
    let refused = granary(&host, &["fork", "courier/a", "b"]);
    assert!(refused.expect(1).stderr.contains("--overwrite"), "{refused:?}");
    granary(&host, &["fork", "courier/none", "c"]).expect(1);

    import(&host, "courier", &export, &["--overwrite"]).ok();
    host.client().send(&keyed).expect(200);
    assert_eq!(
        (call(&host, "courier/a/received", ""), schedules("courier/a")),
        (json!([1]), 1)
    );
}

//! Rollbacks of revisions that added fields, to modules that refuse unknown ones, and exports of TypeScript grains.

use std::fs;
use std::path::Path;
use std::process::Command;

use granary_tests::cli::{granary, run};
use granary_tests::rows::{call, deploy, failure, module};
use granary_tests::{Host, Request, built};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::own_crate::new_script;
use crate::typescript::{has_tools, link_packages};

const GRAIN: &str = "rows/a";

fn roll_back(host: &Host, kind: &str) {
    host.client().roll_back(kind).expect(200);
}

fn state(host: &Host, grain: &str) -> Value {
    host.client().fetch(&format!("/v1/grains/{grain}?state=true")).value()["state"].clone()
}

/// A host whose grain has written a row and these fields under the second schema, which was then rolled back.
fn undone(schemas: [&str; 2], fields: &[&str]) -> Host {
    let host = written(schemas, fields);
    roll_back(&host, "rows");
    host
}

fn written(schemas: [&str; 2], fields: &[&str]) -> Host {
    let host = Host::start();
    schemas.iter().for_each(|schema| deploy(&host, schema));
    call(&host, GRAIN, "append", json!([1]));
    for field in fields {
        call(&host, GRAIN, "set", json!([field, 5]));
    }
    host
}

/// Calls the grain, and returns the revision that it is on then.
fn touch(host: &Host) -> u32 {
    call(host, GRAIN, "append", json!([0]))
}

#[test]
fn a_rollback_strips_and_logs_the_fields_that_were_added() {
    let host = written(["title note?|id|", "visits title note?|id tax|"], &["title", "visits"]);
    let tried = granary(&host, &["rollback", "rows", "--dry-run"]);
    assert!(
        tried.ok().contains("`head.visits`") && tried.ok().contains("`rows.tax`"),
        "{tried:?}"
    );
    granary(&host, &["rollback", "rows"]).ok();
    assert_eq!(touch(&host), 1, "{}", failure(&host, GRAIN));
    assert_eq!(state(&host, GRAIN), json!({"head": {"title": 5}, "rows": [{"id": 1}]}));
    let logs = host.client().fetch("/v1/logs").text();
    assert!(
        logs.contains("undoing revision 2 dropped the data in `head.visits`, `rows.tax`"),
        "{logs}"
    );
}

#[test]
fn a_renamed_field_is_not_taken_for_an_added_one() {
    for first in ["title|id|", "title?|id|"] {
        let host = undone([first, "label|id|"], &["label"]);
        assert_eq!(touch(&host), 2, "{first}");
        let reason = failure(&host, GRAIN);
        assert!(
            reason.contains("lacks `title` of revision 1, which may have been renamed"),
            "{reason}"
        );
        assert_eq!(state(&host, GRAIN)["head"], json!({"label": 5}));
    }
}

#[test]
fn slow_a_deploy_after_a_rollback_strips_only_what_the_undone_revision_added() {
    let host = undone(["title|id|", "title visits|id tax|"], &["title", "visits"]);
    deploy(&host, "guests|id tax|");
    assert_eq!(touch(&host), 2);
    let reason = failure(&host, GRAIN);
    assert!(reason.contains("revision 1 has `head.title` too"), "{reason}");

    let fix = "title guests|id tax|";
    let dry_run = Request::dry_run("rows", &module(fix), "");
    let drops = json!([{"field": "head.visits", "declared": true, "grains": 1, "example": "a"}]);
    assert_eq!(
        host.client().send(&dry_run).value()["types"][0]["check"]["drops"],
        drops
    );
    deploy(&host, fix);
    assert_eq!(touch(&host), 4, "{}", failure(&host, GRAIN));
    let expected = json!({"head": {"title": 5, "guests": 0}, "rows": [{"id": 1, "tax": 2}]});
    assert_eq!(state(&host, GRAIN), expected);
}

#[test]
fn a_deploy_without_a_rollback_strips_nothing() {
    let host = Host::start();
    deploy(&host, "title|id|");
    deploy(&host, "title visits|id|");
    call(&host, GRAIN, "set", json!(["visits", 5]));
    deploy(&host, "title|id| ;");
    assert_eq!(touch(&host), 2);
    assert!(failure(&host, GRAIN).contains("`head.visits` would be dropped"));
}

/// The comments hold what the second revision adds.
const SCRIPT: &str = "
import { grain } from 'granary-sdk';
/* class Tax { rate = 19; } */
class Line {
  cents = 1;
  /* tax = new Tax(); #seen = 2; seen() { return this.#seen; } */
}
@grain
export class Cart {
  lines: Line[] = [];
  /* visits = 3; */
  add(): void { this.lines.push(new Line()); }
}
@grain
export class Note {
  TEXT?: unknown;
  add(): void { this.TEXT = 'kept'; }
  spoil(): void { this.TEXT = { inner: () => 1 }; }
}";

fn deploy_script(host: &Host, project: &Path, script: &str) {
    fs::write(project.join("src/index.ts"), script).unwrap();
    run(Command::new(built::granary()).arg("build").current_dir(project)).ok();
    for kind in ["cart", "note"] {
        let module = fs::read(project.join(format!(".granary/modules/{kind}.wasm"))).unwrap();
        host.client().deploy(kind, &module).expect(201);
    }
}

/// One test, because each build and each host that compiles the engine takes seconds.
#[test]
fn slow_typescript_grains_are_rolled_back_and_export_only_what_imports() {
    if !has_tools("undone_fields::slow_typescript") {
        return;
    }
    let (host, directory) = (Host::start(), TempDir::new().unwrap());
    let project = new_script(directory.path(), "tally");
    link_packages(&project, "project", &["package.json"]);
    for entry in fs::read_dir(project.join("src")).unwrap() {
        fs::remove_file(entry.unwrap().path()).unwrap();
    }
    deploy_script(&host, &project, &SCRIPT.replace("TEXT", "text"));
    deploy_script(
        &host,
        &project,
        &SCRIPT.replace("TEXT", "body").replace("/*", "").replace("*/", ""),
    );
    for (kind, revision) in [("cart", 1), ("note", 2)] {
        let grain = format!("{kind}/a");
        assert_eq!(call(&host, &grain, "add", json!([])), 2);
        roll_back(&host, kind);
        assert_eq!(
            call(&host, &grain, "add", json!([])),
            revision,
            "{}",
            failure(&host, &grain)
        );
    }
    let line = json!({"$class": "Line", "cents": 1});
    assert_eq!(state(&host, "cart/a"), json!({"lines": [line, line]}));
    assert!(failure(&host, "note/a").contains("lacks `text` of revision 1"));

    granary(&host, &["export", "note"]).ok();
    call(&host, "note/b", "spoil", json!([]));
    let export = granary(&host, &["export", "note"]);
    let said = &export.expect(1).stderr;
    assert!(
        said.contains(r#"key "b""#) && said.contains("`text.inner`, which is a function"),
        "{said}"
    );
    assert!(
        !said.contains("--binary") && export.stdout.contains(r#""key":"a""#),
        "{export:?}"
    );
}

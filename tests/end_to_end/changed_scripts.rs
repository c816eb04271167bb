//! A TypeScript application of two types, changed with `granary deploy` and `granary rollback`.

use std::fs;
use std::path::Path;

use granary_tests::cli::{Ended, granary, granary_in};
use granary_tests::{Host, Request, wait};
use serde_json::json;
use tempfile::TempDir;

use crate::own_crate::new_script;
use crate::typescript::{has_tools, link_packages};

const SCRIPT: &str = "
import { formerly, grain } from 'granary-sdk';
interface Leg { km: number; }
@grain
export class Trip {
  legs: Leg[] = [];
  booked = new Date(0);
  pay(): number { return this.legs.push({ km: 1 }); }
}
@grain
export class Card {
  charge(): number { return 1; }
}
export const used = formerly;";

fn deploy(host: &Host, project: &Path, script: &str, flags: &[&str]) -> Ended {
    fs::write(project.join("src/index.ts"), script).unwrap();
    granary_in(project, host, &[&["deploy"], flags].concat(), &[])
}

/// One test, because each build and each host that compiles the engine takes seconds.
#[test]
fn slow_a_script_is_checked_against_its_pending_work_and_its_states() {
    if !has_tools("changed_scripts::") {
        return;
    }
    let (host, directory) = (Host::start(), TempDir::new().unwrap());
    let project = new_script(directory.path(), "trips");
    link_packages(&project, "project", &["package.json"]);
    deploy(&host, &project, SCRIPT, &[]).ok();
    let call = |path: &str| host.client().call(path, "[]");
    assert_eq!(call("trip/a/pay").integer(), 1);
    granary(&host, &["deliveries", "pause", "trip/a"]).ok();
    let send = |method: &str| {
        host.client()
            .send(&Request::new("POST", format!("/v1/send/trip/a/{method}")).body("[]"))
    };
    assert!(send("pay").status < 300);

    let broken = SCRIPT
        .replace("pay()", "settle()")
        .replace("km: number;", "km: number; toll: number;");
    let refused = deploy(
        &host,
        &project,
        &broken.replace("km: 1", "km: 1, toll: 0"),
        &["--allow=trip.pay"],
    );
    let said = &refused.expect(1).stderr;
    assert!(
        said.contains("pending work for `pay` would no longer fit: 1 message"),
        "{said}"
    );
    assert!(
        said.contains("trip/a would stay on revision 1") && said.contains("legs[0].toll"),
        "{said}"
    );

    // So that a sample would miss the only grain that is written after the migration.
    (0..200).for_each(|key| assert_eq!(call(&format!("trip/idle-{key}/pay")).integer(), 1));
    let renamed = SCRIPT.replace("pay()", "@formerly('pay') settle()");
    let renamed = deploy(
        &host,
        &project,
        &renamed.replacen("@grain", "@grain({ version: 2 })", 1),
        &[],
    );
    assert!(renamed.ok().contains("trip revision 2 deployed"), "{renamed:?}");
    assert_eq!((call("trip/a/pay").integer(), call("trip/a/settle").integer()), (2, 3));
    assert!(send("settle").status < 300);

    let refused = granary(&host, &["rollback"]);
    assert!(
        refused
            .expect(1)
            .stderr
            .contains("the state version goes back from 2 to 1"),
        "{refused:?}"
    );
    // Both messages run on the revision from before the rename.
    granary(&host, &["rollback", "--allow=trip.version"]).ok();
    work_under_the_undone_name_is_counted(&host, &project);
    granary(&host, &["deliveries", "resume", "trip/a"]).ok();
    let legs = || {
        let state = host.client().fetch("/v1/grains/trip/a?state=true").value();
        state["state"]["legs"].as_array().unwrap().len()
    };
    wait::until_equal("both messages have run", 5, legs);
    assert_eq!(
        host.client().fetch("/v1/dead-letters").value()["dead_letters"],
        json!([])
    );
    imports_are_checked(&host);
}

fn imports_are_checked(host: &Host) {
    let import = |state: &str| {
        let file = host.scratch().join("trips.jsonl");
        fs::write(&file, format!(r#"{{"key":"b","state":{state}}}"#)).unwrap();
        granary(host, &["import", "trip", file.to_str().unwrap()])
    };
    let refused = import(r#"{"legs":[{"km":"1"}],"booked":"2026-01-01T00:00:00Z"}"#);
    assert!(format!("{:?}", refused.expect(1)).contains("legs[0].km"), "{refused:?}");
    import("null").expect(1);
    import(r#"{"legs":[{"km":1}],"booked":"2026-01-01T00:00:00Z"}"#).ok();
}

fn work_under_the_undone_name_is_counted(host: &Host, project: &Path) {
    let again = deploy(
        host,
        project,
        &SCRIPT.replace("pay()", "gone()").replace("return 1;", "return 2;"),
        &["--type=trip", "--allow=trip.pay,trip.typo", "--dry-run"],
    );
    assert!(
        again
            .expect(1)
            .stdout
            .contains("pending work for `settle` would no longer fit"),
        "{again:?}"
    );
    for warning in ["`card` has changed too", "--allow trip.typo matches no"] {
        assert!(again.stderr.contains(warning), "{again:?}");
    }
}

const STARTS: &str = "
import { ctx, GrainError, grain } from 'granary-sdk';
@grain export class Trapping { timer = (globalThis as any).setInterval(() => {}, 1); ping(): void {} }
@grain export class Refusing { activate(): void { throw new GrainError('no seats'); } ping(): void {} }
@grain export class Calling { async activate() { await ctx.grain(Club, 'a').join(); } ping(): void {} }
@grain export class Club {
  members: { nick?: string }[] = [];
  activate(): void { ctx.schedule(Club, 'join', { after: 1e9 }).join(); }
  join(): void { this.members.push({ nick: 'A' }); }
}";

#[test]
fn slow_a_deploy_tells_of_a_failed_start_and_a_renamed_property_and_succeeds() {
    if !has_tools("changed_scripts::") {
        return;
    }
    let (host, directory) = (Host::start(), TempDir::new().unwrap());
    let project = new_script(directory.path(), "starts");
    link_packages(&project, "project", &["package.json"]);
    let deployed = deploy(&host, &project, STARTS, &[]);
    for (kind, reason, verdict) in [
        ("trapping", "setInterval", "new grains fail in the same way"),
        ("refusing", "could not start: no seats", "Unless that is the cause"),
        ("calling", "lacks calls", "says nothing about real grains"),
        ("club", "a new grain's state takes", "base image"),
    ] {
        let lines = deployed.ok().lines().skip_while(|line| !line.starts_with(kind));
        let said: String = lines.skip(1).take_while(|line| line.starts_with(' ')).collect();
        assert!(said.contains(reason) && said.contains(verdict), "{deployed:?}");
    }

    for key in ["a", "b"] {
        host.client().call(&format!("club/{key}/join"), "[]").expect(200);
    }
    let tried = deploy(&host, &project, &STARTS.replace("nick", "alias"), &["--dry-run"]);
    assert!(tried.ok().contains("`members.nick` has data in 2 of 2"), "{tried:?}");
}

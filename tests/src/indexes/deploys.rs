//! Deploys that add, change and drop indexes, and the deletion of a type.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use serde_json::{Value, json};

use super::feed::{Rows, Table};
use super::{Members, items, keys, profile, texts};
use crate::cli::granary;
use crate::query::ask;
use crate::{Host, Request, built, releases, wait};

const IDLE: usize = 60;
const WRITERS: [&str; 2] = ["wes", "xia"];

/// Ends the load even if the test fails, which would otherwise wait for it forever.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn status(members: &Members<'_>, index: &str) -> Value {
    let all = members.fetch("indexes", "").value();
    let found = items(&all["indexes"]).iter().find(|it| it["name"] == index);
    found.unwrap_or_else(|| panic!("no `{index}` in {all}")).clone()
}

fn with_note(name: Option<&str>, note: &str) -> Value {
    let mut profile = profile(name, "noted", -1);
    profile["note"] = json!(note);
    profile
}

/// Indexes change while grains are written, and the host upgrades the idle grains by itself.
pub fn change_indexes_under_load(hosts: &[Host]) {
    let members = Members::deployed(hosts, "changing");
    (0..IDLE).for_each(|number| members.set(&format!("idle-{number}"), None, "idle", -1));
    WRITERS.iter().for_each(|key| members.set(key, Some(key), "busy", 0));
    // The note is too long for an entry of `by_note`, so this grain cannot be upgraded.
    members
        .try_set("stuck", &with_note(Some("sam"), &"n".repeat(2000)))
        .expect(200);
    let cursor = members.find("by_team", json!({"limit": 1})).value()["cursor"].take();
    let refusal = members.deploy("member-2", "").problem(409, "breaking_change")["error"].to_string();
    assert!(refusal.contains("`by_tag` was removed"), "{refusal}");
    assert!(refusal.contains("`by_team` has other fields"), "{refusal}");
    assert!(
        !refusal.contains("by_name") && !refusal.contains("by_score"),
        "{refusal}"
    );

    let (stop, writes) = (AtomicBool::new(false), AtomicU64::new(0));
    let write = |key: &str| {
        let mut score = 0;
        while !stop.load(Ordering::Relaxed) {
            score += 1;
            assert_eq!(members.call(key, "add", json!([1])).integer(), score);
            // An index that stays is never incomplete.
            let page = members.find("by_name", json!({"equals": [key]})).value();
            assert_eq!(page["rows"][0]["row"]["score"], score, "{page}");
            writes.fetch_add(1, Ordering::Relaxed);
        }
        score
    };
    let more_writes = || {
        let enough = writes.load(Ordering::Relaxed) + 10;
        wait::until("the writers go on", || {
            (writes.load(Ordering::Relaxed) > enough).then_some(())
        });
    };
    let scores = thread::scope(|scope| {
        let (writers, stop) = (WRITERS.map(|key| scope.spawn(move || write(key))), Stop(&stop));
        more_writes();
        members.deploy_second();
        wait::until_equal("only one grain is left", json!([2, IDLE + 3, 1]), || {
            let all = members.fetch("indexes", "").value();
            json!([all["revision"], all["rows"], all["outdated"]])
        });
        more_writes();
        drop(stop);
        writers.map(|writer| writer.join().unwrap())
    });
    for (key, score) in WRITERS.into_iter().zip(scores) {
        let found = members.rows("by_score", json!({"equals": [score]}));
        assert!(found.iter().any(|it| it["key"] == key), "{found:?}");
    }
    assert_eq!(members.rows("by_score", json!({"gte": 0})).len(), WRITERS.len());
    members.find("by_tag", json!({})).problem(404, "unknown_index");
    members
        .find("by_team", json!({"cursor": cursor}))
        .problem(400, "bad_cursor");
    assert_eq!(
        texts(
            &members.rows("by_team", json!({"equals": ["busy"], "prefix": "x"})),
            "key"
        ),
        ["xia"]
    );
    a_grain_that_is_left_behind_is_reported(&members);
}

fn a_grain_that_is_left_behind_is_reported(members: &Members<'_>) {
    let is_stuck = |missing: &Value| {
        let [only] = items(missing) else { return false };
        only["reason"] == "grains" && only["keys"] == json!(["stuck"])
    };
    let behind = wait::until("only the grain is missing", || {
        Some(status(members, "by_initial")).filter(|it| is_stuck(&it["missing"]))
    });
    let share = (IDLE + 2) as f64 / (IDLE + 3) as f64;
    assert!((behind["progress"].as_f64().unwrap() - share).abs() < 0.002, "{behind}");
    assert_eq!(behind["complete"], false);
    // Stored rows have all that this new index needs.
    let built = status(members, "by_score");
    assert_eq!(json!([built["complete"], built["progress"]]), json!([true, 1.0]));

    let impatient = members.lookup("by_initial", &json!({})).header("granary-timeout", "1s");
    let problem = members.send(&impatient).problem(503, "incomplete");
    assert!(is_stuck(&problem["error"]["missing"]), "{problem}");
    let page = members.find("by_initial", json!({"gte": "a", "partial": true})).value();
    assert_eq!(keys(&page), WRITERS);
    assert!(page["complete"] == false && is_stuck(&page["missing"]), "{page}");
    let (_, completeness) = ask(&mut members.host().client(), "changing/row?reduce=count&group=/initial");
    assert_eq!(texts(items(&completeness["failures"]), "key"), ["stuck"]);
    assert!(completeness["per_cent"].as_f64().unwrap() < 100.0, "{completeness}");

    // The grain may have any value of the new unique index, so nobody can be given one.
    let path = "/v1/grains/changing/sue/rename";
    let refusal = members.send(&Request::new("POST", path).body(r#"["Sue"]"#));
    assert!(
        refusal.problem(503, "incomplete")["detail"]
            .to_string()
            .contains("upgraded")
    );

    members.delete("stuck");
    members.until_complete();
    members.call("sue", "rename", json!(["Sue"])).expect(200);
    assert_eq!(status(members, "by_initial")["progress"], 1.0);
    assert_eq!(members.keys("by_initial", json!({"equals": [null]})).len(), IDLE);
}

/// A new unique index keeps the duplicates that it finds, lists them, and admits no more.
pub fn a_new_unique_index_lists_duplicates(hosts: &[Host]) {
    let members = Members::deployed(hosts, "doubled");
    // `by_note` is over a stored property, and `by_initial` over one that only the upgrade adds.
    for (key, name, note) in [
        ("a", "Ann", "same"),
        ("b", "abe", ""),
        ("c", "cy", "same"),
        ("d", "dee", ""),
    ] {
        members.try_set(key, &with_note(Some(name), note)).expect(200);
    }
    assert_eq!(
        members.try_second()["duplicates"],
        json!([{"index": "by_initial", "keys": ["a", "b"]}, {"index": "by_note", "keys": ["a", "c"]}])
    );
    members.deploy_second();
    for (index, value, holders) in [("by_initial", "a", ["a", "b"]), ("by_note", "same", ["a", "c"])] {
        wait::until_equal(
            "the duplicates are listed",
            json!([{"values": [value], "keys": holders}]),
            || status(&members, index)["duplicates"].take(),
        );
        assert_eq!(status(&members, index)["complete"], false);
        let page = members.find(index, json!({"equals": [value]})).value();
        assert_eq!(keys(&page), holders);
        assert_eq!(texts(items(&page["missing"]), "reason"), ["duplicates"]);
        assert_eq!(page["complete"], false);
    }
    let third = members.call("d", "rename", json!(["al"])).problem(409, "duplicate");
    assert_eq!(third["error"]["index"], "by_initial");
    // A grain that has a duplicate value can still change in other ways.
    assert_eq!(members.call("a", "add", json!([1])).integer(), 0);

    members.call("b", "rename", json!(["bea"])).expect(200);
    members.until_duplicate("by_note", &["a", "c"]);
    members.delete("c");
    assert_eq!(status(&members, "by_note")["duplicates"], json!([]));
    members.until_complete();
    assert_eq!(members.keys("by_initial", json!({})), ["a", "b", "d"]);
}

/// A deploy whose sample shows that names are now trimmed makes them a new property. Colliding ones become duplicates.
pub fn a_changed_computation_makes_a_new_property(hosts: &[Host]) {
    let members = Members::deployed(hosts, "trimmed");
    for (key, name) in [("holder", "ann"), ("spaced", "ann "), ("free", "bob ")] {
        members.try_set(key, &with_note(Some(name), key)).expect(200);
    }
    // A host tries its own replicas, which may lag for a moment.
    let duplicates = json!([{"index": "by_name", "keys": ["holder", "spaced"]}, {"index": "by_initial", "keys": ["holder", "spaced"]}]);
    wait::until_equal(
        "the dry run sees the change",
        json!([3, 0, ["name"], duplicates]),
        || {
            let report = members.try_second();
            json!([
                report["checked"],
                report["failed"],
                report["new_properties"],
                report["duplicates"]
            ])
        },
    );
    let module = built::module("member-2");
    let deploy = [
        "deploy",
        module.to_str().expect("a UTF-8 path"),
        "--type=trimmed",
        "--allow-breaking",
    ];
    let said = granary(&hosts[0], &deploy).expect(0).stderr.clone();
    assert!(
        said.contains("may compute `name` differently") && said.contains("raising the row's `version`"),
        "{said}"
    );
    members.until_current(&members.fetch("modules", ""));
    // However far the upgrades have come, a newcomer never gets an owner's name.
    members.call("late", "rename", json!(["bob"])).problem(409, "duplicate");
    members.until_duplicate("by_name", &["holder", "spaced"]);
    let found = members.rows("by_name", json!({"equals": ["bob"]}));
    assert_eq!(
        json!([found[0]["key"], found[0]["row"]["name"]]),
        json!(["free", "bob"])
    );
    assert_eq!(Table::default().catch_up(&members)["free"]["name"], "bob");
    let again = granary(&hosts[0], &deploy).expect(0).stdout.clone();
    assert!(again.contains("is already current"), "{again}");

    members.roll_back();
    members
        .call("late", "rename", json!(["bob "]))
        .problem(409, "duplicate");
    members.until_complete();
    assert_eq!(members.keys("by_name", json!({"prefix": "ann"})), ["holder", "spaced"]);
}

/// A deploy is refused if a stored row does not fit a new index, whatever its sample has.
pub fn a_deploy_names_the_rows_that_do_not_fit(hosts: &[Host]) {
    let members = Members::deployed(hosts, "wordy");
    members.try_set("brief", &with_note(None, "n")).expect(200);
    members.try_set("long", &with_note(None, &"n".repeat(2000))).expect(200);
    let module = built::module("member-2");
    let module = module.to_str().expect("a UTF-8 path");
    let ended = granary(
        &hosts[0],
        &["deploy", module, "--type=wordy", "--allow-breaking", "--sample=1"],
    );
    let said = &ended.expect(1).stderr;
    assert!(said.contains("wordy/long") && !said.contains("wordy/brief"), "{said}");
    assert_eq!(members.fetch("modules", "").value()["revision"], 1);
}

/// The dry run of an import refuses the same lines as the import.
pub fn a_dry_run_predicts_the_duplicates_of_an_import(hosts: &[Host]) {
    let (source, members) = (Members::deployed(hosts, "source"), Members::deployed(hosts, "imported"));
    source.set("template", Some("NAME"), "red", 1);
    let state = source.state("template").to_string();
    for key in ["stays", "keeps", "moves", "left", "right"] {
        members.set(key, Some(key), "red", 1);
    }
    let mut lines = vec![
        ("a", "stays"),
        ("b", "keeps"),
        ("c", "moves"),
        ("d", "twice"),
        ("left", "right"),
    ];
    // The rest is in another batch.
    let fillers = Vec::from_iter((0..128).map(|number| format!("f{number}")));
    lines.extend(fillers.iter().map(|key| (&**key, &**key)));
    lines.extend([("keeps", "keeps"), ("moves", "away"), ("e", "twice"), ("right", "left")]);
    let line =
        |(key, name): &(&str, &str)| format!("{{\"key\":\"{key}\",\"state\":{}}}\n", state.replace("NAME", name));
    let file = hosts[0].scratch().join("import.jsonl");
    std::fs::write(&file, String::from_iter(lines.iter().map(line))).expect("the scratch directory is writable");
    let import = ["import", "imported", file.to_str().expect("a UTF-8 path"), "--jobs=1"];
    for (flags, expected) in [
        (&["--dry-run"][..], &["a", "b", "c", "e"][..]),
        (&["--overwrite", "--dry-run"], &["a", "b", "left", "e", "right"]),
        (&["--overwrite"], &["a", "b", "left", "e", "right"]),
    ] {
        let ended = granary(&hosts[0], &[&import[..], flags].concat());
        let errors = &ended.expect(1).stderr;
        let refused = errors.lines().filter(|line| line.ends_with("(duplicate)"));
        let keys = Vec::from_iter(refused.filter_map(|line| line.split('"').nth(1)));
        assert_eq!(keys, expected, "{flags:?}: {errors}");
        assert!(
            errors.contains("`imported/stays`") && errors.contains("`imported/d`"),
            "{errors}"
        );
    }
}

/// A type that is deleted and deployed again starts without rows or taken values.
pub fn a_deleted_type_leaves_no_row(hosts: &[Host]) {
    let (members, mut table) = (Members::deployed(hosts, "reborn"), Table::default());
    for key in ["ann", "bob", "cy"] {
        members.set(key, Some(key), "red", 1);
    }
    assert_eq!(table.catch_up(&members).len(), 3);
    let delete = Request::new("DELETE", "/v1/modules/reborn?confirm=reborn");
    wait::until_equal("the type is deleted", 200, || hosts[0].client().send(&delete).status);
    for host in hosts {
        wait::until_equal("no host has the type", json!("unknown_type"), || {
            host.client().fetch("/v1/find/reborn/by_team").json()["code"].take()
        });
    }
    let members = Members::deployed(hosts, "reborn");
    for index in ["by_team", "by_name"] {
        assert_eq!(members.keys(index, json!({})), [""; 0]);
    }
    members.set("bob", Some("ann"), "blue", 2);
    assert_eq!(members.keys("by_team", json!({})), ["bob"]);
    let rows = Rows::from([("bob".to_owned(), profile(Some("ann"), "blue", 2))]);
    assert_eq!(table.catch_up(&members), &rows);
    assert_eq!(Table::default().catch_up(&members), &rows);
}

/// A deploy that keeps the row of a type without unique indexes upgrades no idle grain. One that changes it does, and so does its rollback,
/// which also gives a grain that was held back its own row again.
pub fn only_a_changed_row_upgrades_idle_grains(hosts: &[Host]) {
    let parcels = Members::on(hosts, "parcel");
    parcels.until_current(parcels.deploy("parcel", "").expect(201));
    let first = parcels.fetch("modules", "").value()["blake3"].take();
    for key in ["called", "held", "idle"] {
        parcels.call(key, "address", json!(["fr", 1])).expect(200);
    }
    let upgrades = || -> f64 {
        hosts
            .iter()
            .filter_map(|host| host.metric("granary_upgrades_total"))
            .sum()
    };
    let (before, revised) = (upgrades(), releases::revised(&built::module_bytes("parcel"), 1));
    parcels.until_current(&parcels.send(&Request::new("PUT", "/v1/modules/parcel").body(revised)));
    let outdated = || parcels.insist(&Request::new("GET", "/v1/indexes/parcel")).value()["outdated"].take();
    assert_eq!(outdated(), 0);
    assert_eq!(parcels.rows("by_country", json!({"equals": ["fr"]})).len(), 3);
    parcels.call("called", "address", json!(["fr", 2])).expect(200);
    assert_eq!((outdated(), upgrades() - before), (json!(0), 1.0));
    // No row that the revision has written outlasts its rollback.
    parcels.call("idle", "address", json!(["fr", 3])).expect(200);
    parcels.roll_back();
    wait::until_equal("both grains are rolled back without a call", 4.0, || {
        upgrades() - before
    });

    let start = Request::new("POST", "/v1/grains/parcel/held/store").header("prefer", "respond-async");
    parcels.insist(&start).expect(202);
    parcels.until_current(parcels.deploy("parcel-2", "").expect(201));
    assert_eq!(parcels.rows("by_country", json!({"equals": ["FR"]})).len(), 3);
    parcels.roll_back();
    assert_eq!(parcels.rows("by_country", json!({"equals": ["fr"]})).len(), 3);
    wait::until_equal("no row is outdated", json!(0), outdated);

    // Deploying the first file again gives the first module, as a rollback does.
    parcels.until_current(parcels.deploy("parcel-2", "").expect(201));
    assert_eq!(
        parcels.deploy("parcel", "?allow_breaking=true").expect(201).json()["blake3"],
        first
    );
}

/// The first count that is complete after the deploy, and after its rollback, is right.
pub fn a_new_version_waits_for_rows_that_were_null(hosts: &[Host]) {
    let parcels = Members::on(hosts, "letter");
    parcels.until_current(parcels.deploy("parcel", "").expect(201));
    for key in 0..IDLE {
        parcels.call(&key.to_string(), "address", json!(["fr", 0])).expect(200);
    }
    let first_complete_count = || {
        let count = Request::new("POST", "/v1/find/letter/by_country/count").body(r#"{"partial": true}"#);
        wait::until("the index is complete", || {
            Some(parcels.insist(&count).value()).filter(|it| it["complete"] == true)
        })["count"]
            .take()
    };
    assert_eq!(first_complete_count(), 0);
    parcels.until_current(parcels.deploy("parcel-2", "").expect(201));
    assert_eq!(first_complete_count(), IDLE);
    parcels.roll_back();
    assert_eq!(first_complete_count(), 0);
}

//! Deploys that add, change and drop indexes, and the deletion of a type.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use serde_json::{Value, json};

use super::feed::{Rows, Table};
use super::{Members, items, keys, profile, texts};
use crate::query::ask;
use crate::{Host, Request, wait};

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
        refusal.problem(503, "overloaded")["detail"]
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

/// A dry run finds the grain whose new row would have another one's unique value.
pub fn a_dry_run_finds_values_that_would_collide(hosts: &[Host]) {
    let members = Members::deployed(hosts, "trimmed");
    for (key, name) in [("holder", "ann"), ("spaced", "ann "), ("free", "bob ")] {
        members.set(key, Some(name), "red", 1);
    }
    let report = members.try_second();
    let [failure] = items(&report["failures"]) else {
        panic!("{report}")
    };
    assert_eq!(json!([failure["key"], failure["code"]]), json!(["spaced", "duplicate"]));
    assert!(
        failure["reason"].as_str().unwrap().contains("`trimmed/holder`"),
        "{report}"
    );
    // It has claimed nothing.
    members.set("late", Some("bob"), "red", 1);

    // No grain has these values yet, and in a cluster most pairs are tried on two hosts.
    for pair in 0..20 {
        members.set(&format!("left-{pair}"), Some(&format!(" n{pair}")), "red", 1);
        members.set(&format!("right-{pair}"), Some(&format!("n{pair} ")), "red", 1);
    }
    // A host tries its own replicas, which may lag for a moment.
    wait::until_equal("one of each pair fails", json!([44, 22]), || {
        let report = members.try_second();
        json!([report["checked"], report["failed"]])
    });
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
        let ended = crate::cli::granary(&hosts[0], &[&import[..], flags].concat());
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

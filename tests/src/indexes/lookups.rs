//! Lookups by clients and grains, rows that cannot be stored, and queries of the row method.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde_json::{Value, json};

use super::{Members, items, keys, profile, texts};
use crate::query::ask;
use crate::{Host, Request};

const NONE: [&str; 0] = [];

/// Deploys seven members as `kind`. The keys are in another order than any index.
fn club<'a>(hosts: &'a [Host], kind: &'static str) -> Members<'a> {
    let members = Members::deployed(hosts, kind);
    for (key, name, team, score, tags) in [
        ("a", Some("bob"), "red", 10, &["x", "y", "x"][..]),
        ("b", Some("ann"), "red", 9, &["y"]),
        ("c", None, "red", -3, &[]),
        ("d", Some("Anna"), "red", 9, &["xy"]),
        ("e", Some("änn"), "blue", i64::MAX, &["z"]),
        ("f", None, "reds", i64::MIN, &[]),
        ("g", Some("anna"), "blue", i64::MAX - 1, &["x"]),
    ] {
        let mut profile = profile(name, team, score);
        profile["tags"] = json!(tags);
        members.try_set(key, &profile).expect(200);
    }
    members.call("without-row", "touch", json!([])).expect(200);
    members
}

/// Equality, prefixes, ranges, lists and nulls, in both orders and with every page size.
pub fn select_and_order_rows(hosts: &[Host]) {
    let members = club(hosts, "selected");
    for (index, lookup, expected) in [
        ("by_team", json!({}), "gecbdaf"),
        ("by_team", json!({"equals": ["red"], "gt": null}), "cbda"),
        ("by_team", json!({"equals": ["red", 9]}), "bd"),
        ("by_team", json!({"equals": ["red", "9"]}), "bd"),
        ("by_team", json!({"equals": ["red", 9.0]}), "bd"),
        ("by_team", json!({"equals": ["blue", i64::MAX]}), "e"),
        ("by_team", json!({"equals": ["re"]}), ""),
        ("by_team", json!({"prefix": "red"}), "cbdaf"),
        ("by_team", json!({"gt": "red"}), "f"),
        ("by_team", json!({"lte": "red"}), "gecbda"),
        ("by_team", json!({"equals": ["red"], "gt": 9}), "a"),
        ("by_team", json!({"equals": ["red"], "gte": 9}), "bda"),
        ("by_team", json!({"equals": ["red"], "lt": 9}), "c"),
        ("by_team", json!({"equals": ["red"], "gt": -3, "lte": 9.5}), "bd"),
        ("by_team", json!({"equals": ["red"], "gt": 10, "lt": 0}), ""),
        ("by_name", json!({}), "cfdbgae"),
        ("by_name", json!({"equals": [null]}), "cf"),
        ("by_name", json!({"equals": ["ann"]}), "b"),
        ("by_name", json!({"prefix": "ann"}), "bg"),
        ("by_name", json!({"prefix": ""}), "dbgae"),
        ("by_name", json!({"lt": "b"}), "dbg"),
        ("by_tag", json!({"equals": ["x"]}), "ag"),
        ("by_tag", json!({"prefix": "x"}), "agd"),
    ] {
        assert_eq!(
            members.keys(index, lookup.clone()).concat(),
            expected,
            "{index} {lookup}"
        );
        let reversed = String::from_iter(expected.chars().rev());
        for (order, limit, expected) in [("asc", 1, expected), ("desc", 2, &reversed), ("desc", 100, &reversed)] {
            let mut paged = lookup.clone();
            (paged["order"], paged["limit"]) = (json!(order), json!(limit));
            let rows = members.rows(index, paged.clone());
            assert_eq!(texts(&rows, "key").concat(), expected, "{index} {paged}");
        }
    }
    // `a` has two tags, and appears at the one that comes first in each order.
    for (order, limit, expected) in [("asc", 1, "agdbe"), ("asc", 100, "agdbe"), ("desc", 2, "ebadg")] {
        let rows = members.rows("by_tag", json!({"order": order, "limit": limit}));
        assert_eq!(texts(&rows, "key").concat(), expected, "{order} {limit}");
    }
    let row = json!({"name": "bob", "team": "red", "score": 10, "tags": ["x", "y", "x"], "note": ""});
    let found = members.rows("by_name", json!({"equals": ["bob"]}));
    assert_eq!(found, [json!({"key": "a", "row": row})]);
    get_takes_the_same_lookups(&members);
    bad_lookups_are_refused(&members);
    a_cursor_belongs_to_its_lookup_and_outlasts_its_row(&members);
}

fn get_takes_the_same_lookups(members: &Members<'_>) {
    for (path, expected) in [
        ("/by_team", "gecbdaf"),
        ("/by_team?equals=red&equals=9", "bd"),
        ("/by_team?equals=red&gte=-3&lt=10&order=desc", "dbc"),
        ("/by_name?prefix=%C3%A4", "e"),
    ] {
        assert_eq!(keys(&members.fetch("find", path).value()).concat(), expected, "{path}");
    }
    let first = members.find("by_team", json!({"equals": ["red"], "limit": 1})).value();
    let path = format!("/by_team?equals=red&cursor={}", first["cursor"].as_str().unwrap());
    let rest = members.fetch("find", &path).value();
    assert_eq!([keys(&first), keys(&rest)].concat().concat(), "cbda");
}

fn bad_lookups_are_refused(members: &Members<'_>) {
    for lookup in [
        json!(["red"]),
        json!({"equal": ["red"]}),
        json!({"equals": "red"}),
        json!({"equals": ["red", "nine"]}),
        json!({"equals": [["red"]]}),
        json!({"equals": ["red", 9, 9]}),
        json!({"equals": ["red", 9], "gt": 1}),
        json!({"equals": ["red"], "prefix": "1"}),
        json!({"prefix": "r", "lt": "s"}),
        json!({"gt": "a", "gte": "a"}),
        json!({"order": "up"}),
        json!({"limit": 0}),
        json!({"limit": 1001}),
    ] {
        println!("{lookup}");
        members.find("by_team", lookup).problem(400, "bad_arguments");
    }
    for query in ["limit=many", "equal=red", "gt=a&gt=b", "partial=yes"] {
        let reply = members.fetch("find", &format!("/by_team?{query}"));
        reply.problem(400, "bad_arguments");
    }
    members.find("by_age", json!({})).problem(404, "unknown_index");
    let nowhere = Request::new("GET", "/v1/find/nothing/by_team");
    members.send(&nowhere).problem(404, "unknown_type");
    members.host().deploy("counter");
    for path in ["/v1/find/counter/by_team", "/v1/indexes/counter", "/v1/changes/counter"] {
        members.send(&Request::new("GET", path)).problem(404, "unknown_index");
    }
}

fn a_cursor_belongs_to_its_lookup_and_outlasts_its_row(members: &Members<'_>) {
    let first = members.find("by_team", json!({"equals": ["red"], "limit": 2})).value();
    assert_eq!(keys(&first), ["c", "b"]);
    let cursor = first["cursor"].as_str().unwrap();
    for (index, lookup) in [
        ("by_team", json!({"equals": ["blue"], "cursor": cursor})),
        ("by_team", json!({"equals": ["red"], "order": "desc", "cursor": cursor})),
        ("by_name", json!({"equals": ["red"], "cursor": cursor})),
        ("by_team", json!({"equals": ["red"], "cursor": cursor[..4]})),
        ("by_team", json!({"equals": ["red"], "cursor": "not a cursor"})),
    ] {
        println!("{index} {lookup}");
        members.find(index, lookup).problem(400, "bad_cursor");
    }
    members.delete("b");
    members.set("before", None, "red", 0);
    members.set("later", None, "red", 11);
    let rest = members.keys("by_team", json!({"equals": ["red"], "cursor": cursor}));
    assert_eq!(rest, ["d", "a", "later"]);
}

/// Lookups and queries of the row method leave stored grains where they are. The hosts must be [`super::EVICTING`].
pub fn run_no_guest_code(hosts: &[Host]) {
    let members = club(hosts, "stored");
    members.until_evicted();
    let work = || ["granary_turns_total", "granary_loads_total"].map(|name| members.metric(name));
    let (before, lookups) = (work(), members.metric("granary_lookups_total"));
    for host in hosts {
        assert_eq!(members.keys("by_team", json!({})).concat(), "gecbdaf");
        let query = "stored/row?reduce=sum&path=/score&where=/team%3Dred";
        let (lines, completeness) = ask(&mut host.client(), query);
        assert_eq!(lines, [json!({"value": 25, "count": 4})]);
        let counts = json!([completeness["per_cent"], completeness["grains"], completeness["cut"]]);
        assert_eq!(
            counts,
            json!([100.0, {"expected": 7, "answered": 7, "failed": 0}, null])
        );
        let (lines, _) = ask(&mut host.client(), "stored/row?prefix=b");
        assert_eq!(texts(&lines, "key"), ["b"]);
        assert_eq!(lines[0]["value"]["tags"], json!(["y"]));
    }
    assert_eq!(work(), before);
    assert_eq!(members.metric("granary_lookups_total"), lookups + hosts.len() as f64);
    // The metrics do move when a grain runs.
    members.call("a", "touch", json!([])).expect(200);
    assert!(work().iter().zip(before).all(|(now, before)| *now > before));
}

/// A grain's lookup sees what was acknowledged before it, also a separate call of the same turn.
pub fn work_from_grains(members: &Members<'_>) {
    // More than a page, so that the SDK follows a cursor.
    let team = Vec::from_iter((0..105).map(|number| format!("large-{number}")));
    (0..)
        .zip(&team)
        .for_each(|(score, key)| members.set(key, None, "large", score));
    let read = Request::new("POST", "/v1/grains/member/reader/team_of").body(r#"["large"]"#);
    assert_eq!(members.send(&read).value(), json!(team));

    members.set("finder", None, "pair", 0);
    for number in 0..6 {
        let other = format!("pair-{number}");
        members.set(&other, None, "pair", 0);
        for score in 1..=3 {
            let scores = members.call("finder", "add_then_find", json!([other, 1, "pair"]));
            assert_eq!(scores.value(), json!([0, score]));
        }
        members.call(&other, "leave", json!([])).expect(200);
    }
}

/// A turn whose row fails or does not fit is undone.
pub fn bad_rows_change_nothing(hosts: &[Host]) {
    let members = Members::deployed(hosts, "broken");
    members.set("a", Some("ann"), "red", 1);
    let (state, rows) = (members.state("a"), members.rows("by_team", json!({})));
    let with = |field: &str, value: Value| {
        let mut profile = profile(Some("bob"), "blue", 2);
        profile[field] = value;
        profile
    };
    let many_tags = Vec::from_iter((0..1000).map(|tag| tag.to_string()));
    for (method, args, says) in [
        ("break_row", json!([]), "the row is broken"),
        ("set", with("note", json!("n".repeat(20_000))), "bytes"),
        ("set", with("team", json!("t".repeat(2000))), "cannot be indexed"),
        ("set", with("tags", json!(many_tags)), "cannot be indexed"),
    ] {
        for key in ["a", "new"] {
            let problem = members.call(key, method, args.clone()).problem(500, "bad_row");
            assert_eq!(problem["committed"], "no");
            assert!(problem["detail"].as_str().unwrap().contains(says), "{problem}");
        }
        assert_eq!(members.state("a"), state);
        assert_eq!(members.rows("by_team", json!({})), rows);
        assert_eq!(members.keys("by_name", json!({"equals": ["bob"]})), NONE);
    }
    assert_eq!(members.fetch("grains", "/new").value()["exists"], false);
    // A large row that fits is returned whole, and the failed turns have not kept the name.
    let large = with("note", json!("n".repeat(15_000)));
    members.try_set("b", &large).expect(200);
    assert_eq!(members.call("a", "add", json!([1])).integer(), 2);
    let page = members.find("by_team", json!({})).value();
    let rows = Vec::from_iter(items(&page["rows"]).iter().map(|it| &it["row"]));
    assert_eq!(rows, [&large, &profile(Some("ann"), "red", 2)]);
}

/// Replicas keep the entries of a replaced row for a moment, and a cursor must not give those away.
pub fn cursors_name_only_returned_rows(hosts: &[Host]) {
    let members = Members::deployed(hosts, "moving");
    let tag = |key, tags: Value| _ = members.try_set(key, &json!([null, "red", 1, tags, ""])).expect(200);
    tag("stays", json!(["t100"]));
    tag("also-stays", json!(["t200"]));
    for (limit, order) in [(1, "asc"), (2, "asc"), (1, "desc"), (3, "desc")] {
        tag("leaves", (0..256).map(|number| format!("t{number:03}")).collect());
        tag("leaves", json!([]));
        let (mut lookup, mut found) = (json!({"limit": limit, "order": order}), Vec::new());
        loop {
            let page = members.find("by_tag", lookup.clone()).value();
            found.extend(keys(&page));
            let Some(cursor) = page["cursor"].as_str() else { break };
            let decoded = BASE64_URL_SAFE_NO_PAD.decode(cursor).unwrap();
            assert!(decoded.ends_with(b"stays"), "{}", decoded.escape_ascii());
            lookup["cursor"] = json!(cursor);
        }
        found.sort();
        assert_eq!(found, ["also-stays", "stays"]);
    }
}

//! Unique values: rivals, early claims, and every way in which a grain can come by a value.

use std::sync::Barrier;
use std::thread;

use serde_json::json;

use super::{Members, items, profile};
use crate::{Reply, Request, wait};

const RIVALS: usize = 12;

#[track_caller]
fn refused(reply: &Reply, holder: &str) {
    let problem = reply.problem(409, "duplicate");
    let expected = json!(["no", false, {"index": "by_name", "holder": holder}]);
    assert_eq!(
        json!([problem["committed"], problem["retryable"], problem["error"]]),
        expected
    );
}

fn holders(members: &Members<'_>, name: &str) -> Vec<String> {
    members.keys("by_name", json!({"equals": [name]}))
}

/// Of grains that want one name at the same time, exactly one gets it, and the others stay as they were.
pub fn one_rival_wins(members: &Members<'_>) {
    let keys = Vec::from_iter((0..RIVALS).map(|number| format!("rival-{number}")));
    keys.iter().for_each(|key| members.set(key, Some(key), "rivals", 0));
    for round in 1..=6 {
        let (name, start) = (format!("prize-{round}"), Barrier::new(RIVALS));
        let before = Vec::from_iter(keys.iter().map(|key| members.state(key)));
        // In even rounds, half of the rivals claim early.
        let compete = |number: usize| {
            start.wait();
            match round % 2 == 0 && number.is_multiple_of(2) {
                true => members.call(&keys[number], "reserve", json!([name, true])),
                false => members.try_set(&keys[number], &profile(Some(&name), "rivals", round)),
            }
        };
        let replies = thread::scope(|scope| {
            let rivals = Vec::from_iter((0..RIVALS).map(|number| scope.spawn(move || compete(number))));
            Vec::from_iter(rivals.into_iter().map(|rival| rival.join().unwrap()))
        });
        let has_won = |number: &usize| replies[*number].status == 200 && replies[*number].json() != false;
        let [winner] = Vec::from_iter((0..RIVALS).filter(has_won))[..] else {
            panic!("{:#?}", Vec::from_iter(replies.iter().map(Reply::text)));
        };
        assert_eq!(holders(members, &name), [&*keys[winner]]);
        for loser in (0..RIVALS).filter(|number| *number != winner) {
            if replies[loser].status != 200 {
                refused(&replies[loser], &keys[winner]);
            }
            assert_eq!(members.state(&keys[loser]), before[loser]);
        }
    }
}

/// A rename and both kinds of deletion free a value at once.
pub fn values_are_freed(members: &Members<'_>) {
    let take = |key: &str| members.call(key, "rename", json!(["baton"]));
    take("first").expect(200);
    take("first").expect(200);
    refused(&take("second"), "first");
    assert_eq!(members.fetch("grains", "/second").value()["exists"], false);
    members.call("first", "rename", json!([null])).expect(200);
    take("second").expect(200);
    refused(&take("first"), "second");
    members.delete("second");
    take("third").expect(200);
    members.call("third", "leave", json!([])).expect(200);
    take("first").expect(200);
    assert_eq!(holders(members, "baton"), ["first"]);
}

/// An early claim excludes others until its turn ends, and for longer only if the row has the value.
pub fn early_claims_last_for_their_turn(members: &Members<'_>) {
    let reserve = |key: &str, keep: bool| members.call(key, "reserve", json!(["seat", keep])).value();
    assert_eq!(reserve("early", false), true);
    assert_eq!(holders(members, "seat"), [""; 0]);
    assert_eq!(reserve("late", true), true);
    assert_eq!(reserve("early", true), false);
    assert_eq!(reserve("late", true), true, "a grain may claim what it has");
    assert_eq!(holders(members, "seat"), ["late"]);
    // The order of two rivals' keys decides their priority, which must not matter here.
    for (claimant, other) in [("claim-a", "claim-b"), ("claim-d", "claim-c")] {
        let outcome = members.call(claimant, "reserve_then_call", json!([claimant, other]));
        assert_eq!(outcome.value(), "duplicate");
        assert_eq!(holders(members, claimant), [""; 0]);
        members.set(other, Some(claimant), "claims", 0);
    }
}

/// Messages, forks and imports cannot bring a second holder about.
pub fn no_way_leads_to_a_duplicate(members: &Members<'_>) {
    members.set("original", Some("only"), "copies", 1);
    members.set("receiver", Some("mine"), "copies", 2);
    members
        .call("sender", "rename_later", json!(["receiver", "only"]))
        .expect(200);
    let letter = wait::until("the message is a dead letter", || {
        let list = Request::new("GET", "/v1/dead-letters?type=member&key=receiver");
        items(&members.send(&list).value()["dead_letters"]).first().cloned()
    });
    assert_eq!(
        json!([letter["method"], letter["code"]]),
        json!(["rename", "duplicate"])
    );
    assert_eq!(holders(members, "mine"), ["receiver"]);

    let fork = Request::new("POST", "/v1/states/member/original/fork?to=fork");
    refused(&members.send(&fork), "original");
    let mut line = members.fetch("states", "/original").value();
    line["key"] = json!("import");
    let import = Request::new("POST", "/v1/states/member").body(format!("{line}\n"));
    let report = members.send(&import).value();
    let failure = &report["failures"][0];
    assert_eq!(
        json!([report["imported"], failure["code"]]),
        json!([0, "duplicate"]),
        "{report}"
    );
    assert!(failure["detail"].as_str().unwrap().contains("original"), "{report}");
    for key in ["/fork", "/import"] {
        assert_eq!(members.fetch("grains", key).value()["exists"], false);
    }

    // Without the conflict, both create grains that have rows.
    members.call("original", "rename", json!([null])).expect(200);
    members.send(&fork).value();
    assert_eq!(members.send(&import).value()["imported"], 1);
    assert_eq!(holders(members, "only"), ["import"]);
    let team = members.keys("by_team", json!({"equals": ["copies"]}));
    assert_eq!(team, ["fork", "import", "original", "receiver"]);
}

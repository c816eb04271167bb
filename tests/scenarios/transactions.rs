//! Atomic methods: what an error undoes, and what concurrent transactions see.

use std::collections::BTreeMap;

use granary_core::rng::Rng;
use serde_json::{Value, json};
use teller::Step;

use crate::world::{World, failure};

scenarios! {
    smoke_on_hosts: [error_undoes_every_grain, keyed_error_is_final, crossing_transfers_keep_the_total],
    virtual_only: [
        scripts_match_a_model,
        write_after_a_read_loses_nothing,
        reads_never_deadlock,
        participants_claim_names,
        failed_message_is_undone,

        marked_method_commits_separately,
        separate_calls_cross_transactions,
        participant_deletes_itself,
        failed_run_of_a_schedule_is_skipped,
        own_cycle_is_a_deadlock,
    ],
}

const GUEST_ERROR: (u16, &str) = (422, "guest_error");
const KEYS: [&str; 4] = ["a", "b", "c", "d"];

fn balances(world: &dyn World) -> [i64; 4] {
    KEYS.map(|key| world.read(&format!("teller/{key}/balance")).as_i64().unwrap())
}

/// Waits until each account has run all its messages, none of which may have failed.
fn until_done(world: &dyn World, keys: &[&str]) {
    for grain in keys.iter().map(|key| format!("teller/{key}")) {
        world.until_drained(&grain);
        let dead = world.effects(&grain).dead_letters;
        assert!(dead.is_empty(), "{dead:?}");
    }
}

fn error_undoes_every_grain(world: &mut dyn World) {
    world.deploy("teller");
    let work = json!({"call": ["b", [{"add": 2}, {"send": ["d", 7]}, {"call": ["c", [{"add": 3}]]}]]});
    for (end, expected) in [("fail", GUEST_ERROR), ("trap", (500, "trap"))] {
        let failure = world.fail("teller/a/run", json!([[{"add": 1}, work, end]]), expected);
        assert_eq!(failure.committed, "no");
        assert_eq!(balances(world), [0; 4]);
        assert_eq!(world.keys("teller"), [""; 0]);
    }
    world.call("teller/a/run", json!([[{"add": 1}, work]]));
    world.crash();
    assert_eq!(balances(world), [1, 2, 3, 0]);
    world.until_read("teller/d/notes", json!([7]));
}

/// The balances, and the notes that have been sent.
#[derive(Clone, Default)]
struct Model(BTreeMap<String, i64>, Vec<i64>);

impl Model {
    fn run(&mut self, key: &str, steps: &[Step]) -> Option<Vec<i64>> {
        let (mut next, mut output) = (self.clone(), Vec::new());
        for step in steps {
            match step {
                Step::Add(cents) => *next.0.entry(key.to_owned()).or_default() += cents,
                Step::Send(_, note) => next.1.push(*note),
                Step::Read(other) => output.push(next.0.get(other).copied().unwrap_or(0)),
                Step::Call(other, steps) => output.extend(next.run(other, steps)?),
                Step::Try(other, steps) => output.extend(next.run(other, steps).unwrap_or(vec![-1])),
                _ => return None,
            }
        }
        *self = next;
        Some(output)
    }
}

/// A script for the last account of `chain`, which calls none of those.
fn script(rng: &mut Rng, chain: &[&str]) -> Vec<Step> {
    let others = Vec::from_iter(KEYS.into_iter().filter(|key| !chain.contains(key)));
    let count = 1 + rng.below(4);
    let step = |_| {
        let other = others.get(rng.below(others.len().max(1) as u64) as usize);
        match (rng.below(16), other.copied()) {
            (0, _) => Step::Fail,
            (1, _) => Step::Trap,
            (2, _) => Step::Send("inbox".to_owned(), rng.below(1000) as i64),
            (3..5, Some(key)) => Step::Read(key.to_owned()),
            (5..7, Some(key)) => Step::Call(key.to_owned(), script(rng, &[chain, &[key]].concat())),
            (7..12, Some(key)) => Step::Try(key.to_owned(), script(rng, &[chain, &[key]].concat())),
            _ => Step::Add(1 + rng.below(1000) as i64),
        }
    };
    (0..count).map(step).collect()
}

fn scripts_match_a_model(world: &mut dyn World) {
    world.deploy("teller");
    let (mut rng, mut model) = (Rng::new(3), Model::default());
    for key in KEYS.into_iter().cycle().take(60) {
        let steps = script(&mut rng, &[key]);
        let reply = world.invoke(&format!("teller/{key}/run"), json!([steps]), None);
        assert_eq!(
            reply.ok(),
            model.run(key, &steps).map(Value::from),
            "{key}: {}",
            json!(steps)
        );
    }
    world.crash();
    assert_eq!(balances(world), KEYS.map(|key| model.0[key]));
    until_done(world, &KEYS);
    let mut notes: Vec<i64> = serde_json::from_value(world.read("teller/inbox/notes")).unwrap();
    notes.sort_unstable();
    model.1.sort_unstable();
    assert_eq!(notes, model.1);
}

fn keyed_error_is_final(world: &mut dyn World) {
    world.deploy("teller");
    let pay = |world: &dyn World, key| world.invoke("teller/a/transfer", json!(["b", 5]), Some(key));
    assert_eq!(failure(pay(world, "first"), GUEST_ERROR).committed, "no");
    assert!(!world.exists("teller/a"));
    world.call("teller/a/add", json!([20]));
    pay(world, "second").unwrap();
    world.crash();
    assert_eq!(failure(pay(world, "first"), GUEST_ERROR).committed, "no");
    pay(world, "second").unwrap();
    assert_eq!(balances(world), [15, 5, 0, 0]);
}

/// Has the messages that `send` sends to these accounts start together.
fn at_once(world: &dyn World, keys: &[&str], send: impl FnOnce()) {
    let set_paused = |is_paused| {
        keys.iter()
            .for_each(|key| world.set_paused(&format!("teller/{key}"), is_paused))
    };
    for key in keys {
        world.call(&format!("teller/{key}/add"), json!([0]));
    }
    set_paused(true);
    send();
    set_paused(false);
}

pub(crate) fn crossing_transfers_keep_the_total(world: &mut dyn World) {
    world.deploy("teller");
    let (mut rng, mut expected, all) = (Rng::new(5), [1000; 4], ["a", "b", "c", "d", "books"]);
    for key in KEYS {
        world.call(&format!("teller/{key}/add"), json!([1000]));
    }
    at_once(world, &all, || {
        for from in (0..4).cycle().take(40) {
            let (to, cents) = ((from + 1 + rng.below(3) as usize) % 4, 1 + rng.below(20) as i64);
            (expected[from], expected[to]) = (expected[from] - cents, expected[to] + cents);
            world.send(&format!("teller/{}/transfer", KEYS[from]), json!([KEYS[to], cents]));
        }
        (0..10).for_each(|_| world.send("teller/books/note_audit", json!([KEYS])));
    });
    assert_eq!(world.call("teller/auditor/audit", json!([KEYS])), 4000);
    world.crash();
    until_done(world, &all);
    assert_eq!(balances(world), expected);
    assert_eq!(world.read("teller/books/notes"), json!(vec![4000; 10]));
}

fn write_after_a_read_loses_nothing(world: &mut dyn World) {
    world.deploy("teller");
    at_once(world, &KEYS, || {
        for key in KEYS.into_iter().cycle().take(24) {
            world.send(&format!("teller/{key}/increment"), json!(["counter"]));
        }
    });
    until_done(world, &KEYS);
    assert_eq!(world.read("teller/counter/balance"), 24);
}

fn reads_never_deadlock(world: &mut dyn World) {
    world.deploy("teller");
    world.call(
        "teller/a/run",
        json!([[{"call": ["b", [{"add": 1}]]}, {"call": ["c", [{"add": 10}]]}]]),
    );
    // These two branches of one read wait for each other.
    assert_eq!(world.call("teller/a/follow", json!([[["b", "c"], ["c", "b"]]])), 11);
    at_once(world, &KEYS, || {
        for (from, to) in [("a", "d"), ("d", "a")].into_iter().cycle().take(12) {
            world.send(&format!("teller/{from}/run"), json!([[{"read": to}, {"add": 1}]]));
        }
    });
    until_done(world, &KEYS);
    assert_eq!(balances(world), [6, 1, 10, 6]);
}

fn participants_claim_names(world: &mut dyn World) {
    world.deploy("teller");
    let take = |key, name| json!({"try": [key, [{"add": 1}, {"name": name}]]});
    world.fail("teller/a/run", json!([[take("d", "ann"), "fail"]]), GUEST_ERROR);
    // The name is free again, and a second grain of the same transaction cannot have it.
    let script = json!([[take("b", "ann"), take("c", "ann"), take("c", "cy")]]);
    assert_eq!(world.call("teller/a/run", script), json!([-1]));
    let rows = world.find("teller", "by_name", json!({}));
    assert_eq!(
        Vec::from_iter(rows["rows"].as_array().unwrap().iter().map(|it| &it["key"])),
        ["b", "c"]
    );
    world.fail("teller/d/run", json!([[{"name": "cy"}]]), (409, "duplicate"));
    assert_eq!(balances(world), [0, 1, 1, 0]);
    // A call that has failed keeps no claim.
    let script = json!([[{"try": ["d", [{"claim": "di"}, "fail"]]}, take("b", "di")]]);
    assert_eq!(world.call("teller/a/run", script), json!([-1]));
}

fn failed_message_is_undone(world: &mut dyn World) {
    world.deploy("teller");
    world.send(
        "teller/a/run",
        json!([[{"call": ["b", [{"add": 5}]]}, {"call": ["c", [{"add": -5}]]}]]),
    );
    assert_eq!(world.until_dead("teller/a").code, "guest_error");
    assert_eq!(balances(world), [0; 4]);
    world.call("teller/c/add", json!([6]));
    world.retry_all("teller");
    world.until_read("teller/c/balance", json!(1));
    assert_eq!(balances(world), [0, 5, 1, 0]);
}

fn marked_method_commits_separately(world: &mut dyn World) {
    world.deploy("teller");
    // The second withdrawal must not get the stored error of the first.
    let withdraw = json!({"try": ["b", [{"add": -2}]]});
    let script = json!([[{"add": 1}, withdraw, {"call": ["b", [{"add": 5}]]}, withdraw, "fail"]]);
    let reply = world.invoke("teller/a/run_separately", script, Some("once"));
    assert_eq!(failure(reply, GUEST_ERROR).committed, "yes");
    assert_eq!(balances(world), [1, 3, 0, 0]);
    let nested = json!([[{"raw": ["teller", "b", "run_separately", "[[]]"]}]]);
    assert!(
        world
            .fail("teller/a/run", nested, GUEST_ERROR)
            .detail
            .contains("is non-atomic")
    );
}

fn separate_calls_cross_transactions(world: &mut dyn World) {
    world.deploy("teller");
    at_once(world, &KEYS, || {
        for _ in 0..8 {
            world.send("teller/a/run_separately", json!([[{"call": ["b", [{"add": 1}]]}]]));
            world.send("teller/b/run", json!([[{"call": ["a", [{"add": 1}]]}]]));
        }
    });
    until_done(world, &KEYS);
    assert_eq!(balances(world), [8, 8, 0, 0]);
}

fn participant_deletes_itself(world: &mut dyn World) {
    world.deploy("teller");
    world.call("teller/b/add", json!([4]));
    let delete = json!({"call": ["b", ["delete"]]});
    let failure = world.fail("teller/a/run", json!([[delete, {"read": "b"}]]), GUEST_ERROR);
    assert!(failure.detail.contains("has deleted the grain"), "{failure:?}");
    assert_eq!(balances(world), [0, 4, 0, 0]);
    world.call(
        "teller/a/run",
        json!([[delete, {"call": ["c", [{"add": 4}]]}, "delete"]]),
    );
    assert_eq!(world.keys("teller"), ["c"]);
}

fn failed_run_of_a_schedule_is_skipped(world: &mut dyn World) {
    world.deploy("teller");
    world.call(
        "teller/a/run",
        json!([[{"every": [1000, [{"call": ["b", [{"add": 3}]]}, {"add": -3}]]}]]),
    );
    let began = world.elapsed();
    world.until("two runs have failed", || {
        ((world.elapsed() - began).as_millis() > 2100).then_some(())
    });
    world.call("teller/a/add", json!([4]));
    world.until_read("teller/a/balance", json!(1));
    assert_eq!(balances(world), [1, 3, 0, 0]);
    assert!(world.effects("teller/a").dead_letters.is_empty());
}

fn own_cycle_is_a_deadlock(world: &mut dyn World) {
    world.deploy("teller");
    let failure = world.fail("teller/a/run", json!([[{"call": ["b", [{"read": "a"}]]}]]), GUEST_ERROR);
    assert!(failure.detail.contains("call cycle"), "{failure:?}");
}

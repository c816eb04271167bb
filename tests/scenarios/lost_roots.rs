//! An intent that its root does not settle is reported, and an administrator can settle it.
//!
//! Running hosts settle every intent, so this test writes its own into the storage of a stopped one.

use std::sync::Arc;

use granary_core::commit::{Commit, CommitChange, Delta, NOTHING};
use granary_core::id::{CallId, GrainKey, GrainName, GrainType, Seq};
use granary_core::system::{Edit, Effects, Intent, RunHistory, SystemChange, Transaction};
use granary_grain::staged::TurnEffects;
use granary_grain::transactions::intents;
use granary_storage::{SledStorage, Storage, StorageConfig};
use granary_tests::cli::granary;
use granary_tests::{Host, wait};
use serde_json::{Value, json};

const ID: CallId = CallId([7; 16]);

fn name(kind: &str, key: &str) -> GrainName {
    GrainName::new(GrainType::new(kind).unwrap(), GrainKey::new(key).unwrap())
}

/// The tellers `a` and `b` have prepared a balance of 7 for a root whose type is unknown. `root` has committed for `c`,
/// which stays held because its intent is cut short.
fn host_with_intents() -> Host {
    let mut host = Host::start();
    host.deploy("teller");
    host.client().call("teller/model/set", "[7]").expect(200);
    host.stop();
    let storage = SledStorage::open(&host.data(), StorageConfig::default()).unwrap();
    let model = storage.load(&name("teller", "model")).unwrap().unwrap();
    let intent = |root| {
        let transaction = Transaction {
            id: ID,
            root,
            method: "pay".into(),
            history: RunHistory::default(),
        };
        let delta = Delta::merge(&model.parts).unwrap();
        intents::encode(Arc::new(transaction), 0, Some((delta, &TurnEffects::default())))
    };
    let short = Intent {
        effects: Box::default(),
        ..intent(name("teller", "root"))
    };
    for (key, edit) in [
        ("a", Edit::Intent(Some(intent(name("lost", "x")).into()))),
        ("b", Edit::Intent(Some(intent(name("lost", "x")).into()))),
        ("c", Edit::Intent(Some(short.into()))),
        ("root", Edit::Decision(ID, Some(vec![name("teller", "c")].into()))),
    ] {
        let mut effects = Effects::default().to_change();
        effects.header.agenda.is_sending = true;
        effects.edits.push(edit);
        storage.append(&Commit {
            grain: name("teller", key),
            ballot: model.head.ballot,
            seq: Seq(1),
            prev_hash: NOTHING,
            module: model.head.module,
            revision: model.head.revision,
            change: CommitChange::Delta(Delta::vacancy()),
            system: SystemChange {
                replies: Vec::new(),
                effects: Some(Box::new(effects)),
            },
        });
    }
    storage.close();
    drop(storage);
    host.start_again();
    host
}

#[test]
fn old_intents_are_reported_and_settled_by_hand_unless_their_root_answers() {
    let (host, id) = (host_with_intents(), &ID.to_string());
    for (grain, expected) in [
        ("teller/a", r#""pay" of lost/x for"#),
        ("teller/a", id),
        ("teller/a", ", prepared "),
        ("teller/root", "committed with 1 participant: teller/c"),
    ] {
        let shown = granary(&host, &["inspect", grain]);
        assert!(shown.ok().contains(expected), "{}", shown.stdout);
    }
    wait::until_equal("the intents are reported", Some(3.0), || {
        host.metric("granary_old_intents")
    });
    assert!(host.metric("granary_oldest_intent_seconds") > Some(3600.0));
    host.has_logged("an old intent holds this grain");

    let data = host.data();
    let settle = |grain, id, outcome| granary(&host, &["settle", grain, id, outcome, "--data", data.to_str().unwrap()]);
    let other = CallId([8; 16]).to_string();
    for (grain, id, expected) in [
        ("teller/c", id.as_str(), "answers that it has committed"),
        ("teller/a", &other, "has no intent"),
        ("teller/model", id, "has no intent"),
        ("teller/a", "7", "invalid transaction ID"),
    ] {
        let refused = settle(grain, id, "abort");
        assert!(
            refused.code != 0 && refused.stderr.contains(expected),
            "{}",
            refused.stderr
        );
    }
    for (grain, outcome, balance) in [("teller/a", "commit", 7), ("teller/b", "abort", 0)] {
        settle(grain, id, outcome).ok();
        assert_eq!(host.client().call(&format!("{grain}/balance"), "[]").integer(), balance);
        assert!(!granary(&host, &["inspect", grain]).ok().contains("holder"));
    }
    assert_eq!(host.metric("granary_old_intents"), Some(1.0));
    let audit = std::fs::read_to_string(data.join("audit.log")).unwrap();
    let last: Value = serde_json::from_str(audit.lines().last().unwrap()).unwrap();
    assert_eq!(last["outcome"], "done");
    assert_eq!(
        last["about"],
        json!({ "type": "teller", "key": "b", "transaction": id, "commit": false })
    );
}

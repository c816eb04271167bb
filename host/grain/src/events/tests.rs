//! The history of topics, and presence.

use std::sync::Arc;

use granary_core::api::Code;
use granary_core::id::{GrainKey, GrainName, GrainType, HostId, Lsn, Revision};
use granary_core::system::{
    Claim, Cursor, Declaration, EVENT_LIMIT, Effects, Encoding, HISTORY_BYTE_LIMIT, HISTORY_LIMIT, Hook, TOPIC_LIMIT,
};

use super::{declarations, presence, topics};
use crate::commits;
use crate::deliveries::waking;
use crate::ledger::Ledger;

fn publish(ledger: &mut Ledger, topic: &str, event: &str, count: usize) {
    let mut turn = commits::begin_turn(ledger, None);
    (0..count).for_each(|_| turn.publish(topic, event.into()).unwrap());
    commits::accept(ledger, turn);
}

#[test]
fn a_busy_topic_trims_its_own_history_and_not_a_quiet_ones() {
    let mut ledger = Ledger::new(None, Lsn(0), 1);
    publish(&mut ledger, "quiet", "0", 1);
    publish(&mut ledger, "many", "1", HISTORY_LIMIT + 5);
    publish(&mut ledger, "large", &"2".repeat(EVENT_LIMIT), 10);
    let kept = |topic| {
        let run = topics::read_topic(&ledger, topic, Some(Cursor::START));
        (run.after.offset, run.events.len())
    };
    assert_eq!(
        ["quiet", "many", "large"].map(kept),
        [(0, 1), (5, HISTORY_LIMIT), (7, 3)]
    );
    let state = ledger.state().unwrap().clone();
    assert!(state.topics.bytes <= HISTORY_BYTE_LIMIT);
    assert_eq!(Effects::from_bytes(&state.to_bytes()).unwrap(), *state);
    // Live subscribers still get everything.
    assert_eq!(
        topics::take_publication(&mut ledger).unwrap().runs[2].1.events.len(),
        10
    );
    commits::vacate(&mut ledger);
    assert!(!ledger.has_entries() && topics::take_publication(&mut ledger).unwrap().has_removed);
}

#[test]
fn events_beyond_a_limit_are_refused() {
    let mut turn = commits::begin_turn(&Ledger::new(None, Lsn(0), 1), None);
    let mut code = |topic: &str, bytes| turn.publish(topic, "1".repeat(bytes).into()).err().map(|why| why.code);
    assert_eq!(code("0", EVENT_LIMIT + 1), Some(Code::TooLarge));
    assert!((0..TOPIC_LIMIT).all(|topic| code(&topic.to_string(), 1).is_none()));
    assert_eq!(code("one more", 1), Some(Code::BadTopic));
    assert_eq!((0..16).find_map(|_| code("0", EVENT_LIMIT)), Some(Code::TooLarge));
}

#[test]
fn only_a_cursors_own_text_is_parsed() {
    for cursor in [Cursor::START, Cursor { epoch: 10, offset: 7 }] {
        assert_eq!(cursor.to_string().parse(), Ok(cursor));
    }
    for text in [
        "",
        "7",
        "a-7",
        "000000000000000a-+7",
        "000000000000000a-",
        "0000000000000000-1",
    ] {
        assert_eq!(text.parse::<Cursor>().unwrap_err().code, Code::BadCursor, "{text}");
    }
}

/// Declares a host's users, and returns the hooks that this sends, or `None` if it is not recorded.
fn declare(ledger: &mut Ledger, (host, version): (u8, u64), users: &[&str], exists: bool) -> Option<Vec<String>> {
    let hook = |method: &str| Hook {
        method: method.into(),
        param: "u".into(),
        revision: Revision(1),
    };
    let declared = Declaration {
        grain: GrainName::new(GrainType::new("room").unwrap(), GrainKey::new("a").unwrap()),
        claim: Claim {
            host: HostId([host; 16]),
            nonce: 0,
        },
        version,
        users: users.iter().copied().map(Arc::from).collect(),
        may_create: false,
        on_join: Some(hook("join")),
        on_leave: Some(hook("leave")),
    };
    let before = ledger.state().map_or(0, |state| state.outbox.len());
    declarations::declare(ledger, &declared, exists).unwrap().then(|| {
        let sent = ledger.state().unwrap().outbox.values().skip(before);
        sent.map(|message| format!("{}{}", message.method, str::from_utf8(&message.args).unwrap()))
            .collect()
    })
}

#[test]
fn a_user_is_present_while_any_host_declares_them() {
    let ledger = &mut Ledger::new(None, Lsn(0), 1);
    assert_eq!(
        declare(ledger, (1, 1), &["a"], false),
        None,
        "a deleted grain stays deleted"
    );
    assert_eq!(declare(ledger, (1, 1), &["a"], true).unwrap(), ["join{u:a}"]);
    assert_eq!(declare(ledger, (2, 1), &["a", "b"], true).unwrap(), ["join{u:b}"]);
    assert_eq!(declare(ledger, (1, 3), &["c"], true).unwrap(), ["join{u:c}"]);
    assert!(declare(ledger, (1, 2), &["late"], true).unwrap().is_empty());
    assert_eq!(waking::asleep(ledger).unwrap().leases.len(), 2);
    assert_eq!(
        declare(ledger, (2, u64::MAX), &[], true).unwrap(),
        ["leave{u:a}", "leave{u:b}"]
    );
    assert!(
        topics::take_publication(ledger).unwrap().has_removed,
        "a holder that is alive must hear of it"
    );
    assert_eq!(declare(ledger, (2, 1), &["b"], true).unwrap(), ["join{u:b}"]);
    commits::vacate(ledger);
    assert!(presence::leases(ledger).is_empty() && ledger.state().unwrap().present.is_empty());
}

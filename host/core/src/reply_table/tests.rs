//! Tests of the reply table, and a comparison with a plain list.

use super::*;
use crate::rng::Rng;

fn reply(call: u32, client: u64, at: u64, len: usize) -> Arc<StoredReply> {
    let mut id = [0; 16];
    id[..4].copy_from_slice(&call.to_be_bytes());
    let outcome = Some(Outcome::Value(vec![b'1'; len]));
    Arc::new(StoredReply {
        call: CallId(id),
        fingerprint: [1; 16],
        client,
        at: TableTime(at),
        outcome,
    })
}

fn id(call: u32) -> CallId {
    reply(call, 0, 0, 0).call
}

/// An entry has its whole window after each load, whatever the hosts' wall clocks say.
#[test]
fn ages_count_from_the_load_and_no_clock_of_a_host_is_asked() {
    let mut table = ReplyTable::new();
    // An earlier release dated replies by the wall clock, of a host whose clock was years ahead.
    table.insert(reply(1, 1, 4_000_000_000_000, 2));
    let minutes = |count: u64| Time(count * 60_000_000_000);
    let clock = TableClock::start(&table, None, minutes(5));
    assert!(table.find(id(1), clock.at(minutes(15))).is_some());
    assert!(table.find(id(1), clock.at(minutes(16))).is_none());
    let again = TableClock::start(&table, None, minutes(100));
    assert!(table.find(id(1), again.at(minutes(109))).is_some());
    let at = again.at(minutes(109)).0;
    table.insert(reply(2, 1, at, 2));
    assert_eq!(table.len(), 2, "the one before isn't pushed out by a load's length");
}

#[test]
fn a_reply_is_found_until_it_is_too_old() {
    let mut table = ReplyTable::new();
    table.insert(reply(1, 1, 1000, 2));
    assert!(table.find(id(1), TableTime(1000 + AGE_LIMIT_MS)).is_some());
    assert!(table.find(id(1), TableTime(1001 + AGE_LIMIT_MS)).is_none());
    assert!(table.find(id(2), TableTime(1000)).is_none());
}

#[test]
fn a_clock_that_goes_back_forgets_nothing() {
    let mut table = ReplyTable::new();
    table.insert(reply(1, 1, 10 * AGE_LIMIT_MS, 2));
    table.insert(reply(2, 1, 1000, 2));
    for call in [1, 2] {
        assert!(table.find(id(call), TableTime(0)).is_some(), "call {call}");
        assert!(table.find(id(call), TableTime(1000)).is_some(), "call {call}");
    }
    let mut bytes = Vec::new();
    table.encode(&mut bytes);
    assert_eq!(ReplyTable::decode(&mut Reader::new(&bytes)), Ok(table));
}

#[test]
fn a_reply_in_its_window_is_dropped_for_no_other_one() {
    let mut table = ReplyTable::new();
    for call in 0..5000 {
        assert_eq!(table.room(1, TableTime(0)), Ok(()));
        table.insert(reply(call, 1, 0, 0));
    }
    assert!((0..5000).all(|call| table.find(id(call), TableTime(AGE_LIMIT_MS)).is_some()));
}

#[test]
fn a_client_that_never_stops_leaves_room_for_the_others() {
    let mut table = ReplyTable::new();
    let mut calls = 0..;
    while table.room(1, TableTime(0)).is_ok() {
        table.insert(reply(calls.next().unwrap(), 1, 0, 0));
    }
    assert_eq!(
        (table.len(), table.room(1, TableTime(0))),
        (CLIENT_LIMIT, Err(NoRoom::Client))
    );
    while table.room(2, TableTime(0)).is_ok() {
        table.insert(reply(calls.next().unwrap(), 2, 0, 0));
    }
    assert_eq!(table.room(3, TableTime(0)), Ok(()));
    while table.len() < ENTRY_LIMIT {
        let call = calls.next().unwrap();
        assert_eq!(table.room(call.into(), TableTime(0)), Ok(()));
        table.insert(reply(call, call.into(), 0, 0));
    }
    assert_eq!(table.room(3, TableTime(0)), Err(NoRoom::Table));
}

#[test]
fn clients_with_long_replies_leave_room_for_the_others() {
    let (mut table, mut calls) = (ReplyTable::new(), 0..);
    for client in 0..100 {
        assert_eq!(table.room(client, TableTime(0)), Ok(()), "client {client}");
        while table.room(client, TableTime(0)).is_ok() {
            table.insert(reply(calls.next().unwrap(), client, 0, 15_000));
        }
        assert_eq!(table.room(client, TableTime(0)), Err(NoRoom::Client));
    }
    assert!(table.index().usage_of(0).bytes >= RESERVED_FROM);
}

#[test]
fn a_table_has_room_for_the_longest_reply_or_says_that_it_has_none() {
    let mut table = ReplyTable::new();
    let longest = REPLY_LIMIT - ENTRY_COST;
    for call in 0.. {
        if table.room(u64::from(call), TableTime(0)).is_err() {
            break;
        }
        table.insert(reply(call, call.into(), 0, longest));
        assert!(table.bytes() <= BYTE_LIMIT);
    }
    assert_eq!(table.len(), BYTE_LIMIT / REPLY_LIMIT);
    assert_eq!(table.bytes(), table.iter().map(|entry| entry.cost()).sum::<usize>());
}

#[test]
fn what_is_too_old_makes_room() {
    let mut table = ReplyTable::new();
    (0..CLIENT_LIMIT as u32).for_each(|call| table.insert(reply(call, 1, u64::from(call), 0)));
    assert_eq!(table.room(1, TableTime(AGE_LIMIT_MS)), Err(NoRoom::Client));
    let later = AGE_LIMIT_MS + 1;
    assert_eq!(table.room(1, TableTime(later)), Ok(()));
    table.insert(reply(0, 1, later, 0));
    assert_eq!(table.len(), CLIENT_LIMIT, "the first has left, and is there anew");
    assert_eq!(table.find(id(0), TableTime(later)).unwrap().at, TableTime(later));
    table.insert(reply(u32::MAX, 2, later + AGE_LIMIT_MS, 0));
    assert_eq!((table.len(), table.index().usage_of(1).entries), (2, 1));
}

#[test]
fn the_stored_form_is_read_back() {
    let mut table = ReplyTable::new();
    table.insert(reply(1, 1, 10, 3));
    let error = Outcome::GuestError {
        error: Some(b"{}".to_vec()),
        message: "no".into(),
        status: Some(409),
    };
    table.insert(Arc::new(StoredReply {
        outcome: Some(error),
        ..(*reply(2, 1, 11, 0)).clone()
    }));
    let passed_on = Outcome::PassedOn {
        code: Code::Deadlock,
        message: "they wait for each other".into(),
        error: None,
        status: None,
    };
    table.insert(Arc::new(StoredReply {
        outcome: Some(passed_on),
        ..(*reply(4, 1, 11, 0)).clone()
    }));
    table.insert(Arc::new(StoredReply {
        outcome: None,
        ..(*reply(3, 2, 12, 0)).clone()
    }));
    let mut bytes = Vec::new();
    table.encode(&mut bytes);
    assert_eq!(ReplyTable::decode(&mut Reader::new(&bytes)), Ok(table));
}

#[test]
fn a_window_lasts_as_long_as_it_says() {
    for (text, ms) in [
        ("1s", 1_000),
        ("90s", 90_000),
        ("10m", 600_000),
        ("30d", 2_592_000_000_u64),
    ] {
        let window = Window::from_text(text).unwrap();
        assert_eq!(window.to_string(), text);
        let mut table = ReplyTable::new();
        let clock = TableClock::start(&table, None, Time(0)).with_window(window, Time(0));
        let at = |ms: u64| clock.at(Time((777 + ms) * 1_000_000));
        table.insert(reply(1, 1, at(0).0, 0));
        assert!(table.find(id(1), at(ms)).is_some(), "{text}");
        assert!(table.find(id(1), at(ms + ms / 1000)).is_none(), "{text}");
    }
    for text in ["", "s", "0s", "31d", "10", "1.5h", "5ms", "-1s", "99999999999d"] {
        assert_eq!(Window::from_text(text), None, "{text}");
    }
}

#[test]
fn a_table_behaves_like_a_plain_list() {
    for seed in 0..8 {
        let mut rng = Rng::new(seed);
        let (mut table, mut list, mut now) = (ReplyTable::new(), Vec::<Arc<StoredReply>>::new(), 0);
        for _ in 0..1500 {
            now += match rng.below(300) {
                0 => rng.below(2 * AGE_LIMIT_MS),
                _ => rng.below(AGE_LIMIT_MS / 100),
            };
            let new = reply(rng.below(400) as u32, rng.below(3), now, rng.below(200) as usize);
            table.insert(new.clone());
            list.push(new);
            list.retain(|entry| now - entry.at.0 <= AGE_LIMIT_MS);
            if rng.below(50) == 0 {
                // The encoding of earlier releases: a count, and each entry.
                let (mut bytes, mut expected) = (Vec::new(), Vec::new());
                put_varint(&mut expected, list.len() as u64);
                list.iter().for_each(|entry| entry.encode(&mut expected));
                table.clone().encode(&mut bytes);
                assert_eq!(bytes, expected, "seed {seed}");
                assert!(table.iter().eq(&list), "seed {seed}");
                table = ReplyTable::decode(&mut Reader::new(&bytes)).unwrap();
            }
            let call = id(rng.below(400) as u32);
            let newest = list.iter().rfind(|entry| entry.call == call);
            assert_eq!(table.find(call, TableTime(now)), newest, "seed {seed}");
            let of_client = list.iter().filter(|entry| entry.client == 1).count();
            let bytes: usize = list.iter().map(|entry| entry.cost()).sum();
            assert_eq!((table.index().usage_of(1).entries, table.bytes()), (of_client, bytes));
        }
    }
}

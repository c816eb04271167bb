//! A chat room that fans out to its members' inboxes.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use granary_sdk::effects::EffectError;
use granary_sdk::prelude::*;
use granary_sdk::serde_json::{Value, json};
use granary_sdk::testing::{Fail, Host, seeds};

#[derive(Default, Serialize, Deserialize)]
pub struct Room {
    members: BTreeSet<String>,
}

#[grain]
impl Room {
    pub fn join(&mut self, members: Vec<String>) {
        self.members.extend(members);
    }

    pub fn post(&mut self, ctx: &Context, text: String) -> Result<(), EffectError> {
        for member in &self.members {
            ctx.send::<Inbox>(member).deliver(ctx.key().into(), text.clone())?;
        }
        Ok(())
    }

    pub fn post_then(&mut self, ctx: &Context, text: String, traps: bool) -> Result<(), String> {
        self.post(ctx, text)?;
        assert!(!traps, "asked to trap");
        Err("asked to fail".to_owned())
    }

    #[non_atomic]
    pub fn post_anyway(&mut self, ctx: &Context, text: String) -> Result<(), String> {
        self.post_then(ctx, text, false)
    }

    pub fn post_later(&mut self, ctx: &Context, to: String, text: String, ms: u64) -> Result<(), CallError> {
        let later = ctx.send_after::<Inbox>(to, Duration::from_millis(ms));
        Ok(later.deliver(ctx.key().into(), text)?)
    }

    pub fn send_raw(&mut self, ctx: &Context, to: (String, String, String), args: Value) -> Result<(), EffectError> {
        ctx.send_call(Call::<()>::new(&to.0, &to.1, &to.2, &args), Duration::ZERO)
    }

    pub fn close(&mut self, ctx: &Context) -> Result<usize, EffectError> {
        self.post(ctx, "closed".to_owned())?;
        ctx.delete_self()?;
        Ok(self.members.len())
    }

    #[read]
    pub fn post_in_read(&self, ctx: &Context) -> Result<(), EffectError> {
        ctx.send::<Inbox>("alice").deliver(String::new(), String::new())
    }
}

#[derive(Default, Serialize, Deserialize)]
pub struct Inbox {
    lines: Vec<String>,
}

#[grain]
impl Inbox {
    #[internal]
    pub fn deliver(&mut self, ctx: &Context, room: String, text: String) -> Result<(), String> {
        assert_ne!(text, "poison");
        self.lines.push(format!("{room}: {text}"));
        match text.as_str() {
            "refuse" => Err("refused".to_owned()),
            "join" => Ok(ctx
                .grain::<Inbox>("audit")
                .note(text)
                .map_err(|error| error.to_string())?),
            _ => Ok(()),
        }
    }

    pub fn note(&mut self, text: String) {
        self.lines.push(text);
    }
}

fn chat(host: Host) -> Host {
    let host = host.with::<Room>().with::<Inbox>();
    for room in ["a", "b"] {
        host.grain::<Room>(room)
            .join(vec!["alice".into(), "bob".into()])
            .unwrap();
    }
    host
}

fn lines(host: &Host, member: &str) -> Vec<String> {
    host.state(member, |inbox: &Inbox| inbox.lines.clone())
        .unwrap_or_default()
}

#[test]
fn one_turn_reaches_ten_thousand_members() {
    let host = Host::new().with::<Room>().with::<Inbox>();
    let members: Vec<String> = (0..10_000).map(|member| member.to_string()).collect();
    host.grain::<Room>("all").join(members.clone()).unwrap();
    host.grain::<Room>("all").post("hello".into()).unwrap();
    assert_eq!(lines(&host, "0"), [""; 0]);
    host.settle();
    assert!(members.iter().all(|member| lines(&host, member) == ["all: hello"]));
}

#[test]
fn seeds_interleave_senders_and_keep_the_order_of_each() {
    let orders = RefCell::new(BTreeSet::new());
    seeds(0..100, |host| {
        let host = chat(host);
        for (room, text) in [("a", "1"), ("a", "2"), ("b", "1"), ("b", "2")] {
            host.grain::<Room>(room).post(text.into()).unwrap();
        }
        host.settle();
        let lines = lines(&host, "alice");
        let of = |room| {
            lines
                .iter()
                .filter_map(|line| line.strip_prefix(room))
                .collect::<Vec<_>>()
        };
        assert_eq!([of("a: "), of("b: ")], [["1", "2"]; 2]);
        orders.borrow_mut().insert(lines);
    });
    // Two sequences of two merge in 4!/(2! 2!) ways. `GRANARY_SEED` runs only one seed.
    if std::env::var_os("GRANARY_SEED").is_none() {
        assert_eq!(orders.borrow().len(), 6);
    }
}

#[test]
fn a_trap_or_an_error_discards_messages_unless_the_error_commits() {
    let host = chat(Host::new());
    let room = host.grain::<Room>("a");
    assert_eq!(room.post_then("lost".into(), true).unwrap_err().code(), "trap");
    assert_eq!(room.post_then("lost".into(), false).unwrap_err().code(), "guest_error");
    assert_eq!(room.post_anyway("kept".into()).unwrap_err().code(), "guest_error");
    host.settle();
    assert_eq!(lines(&host, "alice"), ["a: kept"]);
}

#[test]
fn a_failed_delivery_takes_effect_once_and_so_do_its_calls() {
    for fail in [
        "overloaded".into(),
        Fail::Trap,
        Fail::ReplyLost,
        Fail::HostDies { after_calls: 1 },
    ] {
        let host = chat(Host::new());
        host.grain::<Room>("a").post("join".into()).unwrap();
        host.fail_next::<Inbox>("alice", fail);
        host.settle();
        assert_eq!(lines(&host, "alice"), ["a: join"]);
        assert_eq!(lines(&host, "audit"), ["join"; 2], "one for each member");
        assert_eq!(host.dead_letters(), []);
    }
}

#[test]
fn a_repeated_call_that_only_sends_sends_once() {
    let host = chat(Host::new());
    for _ in 0..2 {
        host.idempotent("post").grain::<Room>("a").post("hi".into()).unwrap();
        host.idempotent("note")
            .send::<Inbox>("alice")
            .note("note".into())
            .unwrap();
    }
    host.settle();
    assert_eq!(lines(&host, "alice"), ["a: hi", "note"]);
}

#[test]
fn a_message_that_keeps_failing_becomes_a_dead_letter_and_blocks_nothing() {
    let host = chat(Host::new());
    for text in ["poison", "refuse", "after"] {
        host.grain::<Room>("a").post(text.into()).unwrap();
    }
    host.settle();
    assert_eq!(lines(&host, "alice"), ["a: after"]);
    let dead = host.dead_letters();
    let mut summary: Vec<_> = dead
        .iter()
        .map(|dead| (&*dead.key, &*dead.method, &*dead.code))
        .collect();
    let of = |key| [(key, "deliver", "trap"), (key, "deliver", "guest_error")];
    summary.sort_by_key(|(key, ..)| *key);
    assert_eq!(summary, [of("alice"), of("bob")].concat());
    assert_eq!(dead[0].args, json!({"room": "a", "text": "poison"}));
}

#[test]
fn a_delayed_message_takes_its_place_when_it_is_due() {
    let host = chat(Host::new());
    let room = host.grain::<Room>("a");
    room.post_later("alice".into(), "late".into(), 1000).unwrap();
    room.post("early".into()).unwrap();
    host.advance(Duration::from_millis(999));
    assert_eq!(lines(&host, "alice"), ["a: early"]);
    host.advance(Duration::from_millis(1));
    assert_eq!(lines(&host, "alice"), ["a: early", "a: late"]);
}

#[test]
fn a_deleted_grain_replies_and_its_messages_arrive() {
    let host = chat(Host::new());
    let close = || host.idempotent("close").grain::<Room>("a").close();
    assert_eq!([close(), close()], [Ok(2), Ok(2)]);
    assert_eq!(host.state("a", |_: &Room| ()), None);
    host.grain::<Room>("a").post("to nobody".into()).unwrap();
    host.settle();
    assert_eq!(lines(&host, "bob"), ["a: closed"]);
}

#[test]
fn a_bad_message_is_refused_in_the_sender() {
    let host = chat(Host::new());
    let room = host.grain::<Room>("a");
    let send =
        |kind: &str, key: &str, method: &str, args| room.send_raw((kind.into(), key.into(), method.into()), args);
    for (sent, code) in [
        (send("absent", "k", "note", json!(["x"])), "unknown_type"),
        (send("inbox", "", "note", json!(["x"])), "bad_key"),
        (send("inbox", "k", "absent", json!([])), "unknown_method"),
        (send("inbox", "k", "note", json!([])), "bad_arguments"),
        (send("inbox", "k", "note", json!(["x", "y"])), "bad_arguments"),
        (
            send("inbox", "k", "note", json!({"text": "x", "other": 1})),
            "bad_arguments",
        ),
        (send("inbox", "k", "note", json!(["x".repeat(1 << 20)])), "too_large"),
        (room.post_in_read(), "effect_not_allowed"),
    ] {
        assert_eq!(sent.unwrap_err().code(), code);
    }
    let large = json!(["x".repeat(1_000_000)]);
    let sent = (0..40).take_while(|_| send("inbox", "k", "note", large.clone()).is_ok());
    assert_eq!(sent.count(), (32 << 20) / 1_000_000);
    assert_eq!(send("inbox", "k", "note", large).unwrap_err().code(), "outbox_full");
}

#[test]
fn only_grains_reach_an_internal_method() {
    let host = chat(Host::new());
    let (room, text) = (|| "a".to_owned(), || "forged".to_owned());
    let called = host.grain::<Inbox>("alice").deliver(room(), text());
    assert_eq!(called.unwrap_err().code(), "internal_method");
    let sent = host.outside().send::<Inbox>("alice").deliver(room(), text());
    assert_eq!(sent.unwrap_err().code, "internal_method");
    assert_eq!(
        host.context("a").grain::<Inbox>("alice").deliver(room(), text()),
        Ok(())
    );
    let described: Value = serde_json::to_value(Inbox::describe()).unwrap();
    assert_eq!(described["methods"][0]["visibility"], "internal");
    assert_eq!(described["methods"][1].get("visibility"), None);
}

/// The next revision of [`Inbox`].
#[derive(Default, Serialize, Deserialize)]
pub struct Reordered {
    lines: Vec<String>,
}

#[grain(name = "inbox")]
impl Reordered {
    pub fn deliver(&mut self, text: String, mark: Option<char>, room: String) {
        self.lines.push(format!("{room}{} {text}", mark.unwrap_or('>')));
    }

    pub fn note(&mut self, text: u32) {
        self.lines.push(text.to_string());
    }
}

#[test]
fn arguments_follow_their_names_through_an_upgrade() {
    let host = chat(Host::new());
    host.grain::<Room>("a").post("hi".into()).unwrap();
    host.outside().send::<Inbox>("alice").note("text".into()).unwrap();
    assert!(host.upgrade::<Reordered>().is_empty());
    host.settle();
    assert_eq!(
        host.state("alice", |inbox: &Reordered| inbox.lines.clone()).unwrap(),
        ["a> hi"]
    );
    let codes: Vec<String> = host.dead_letters().into_iter().map(|dead| dead.code).collect();
    assert_eq!(codes, ["bad_arguments"]);
}

#[derive(Default, Serialize, Deserialize)]
pub struct Cache;

#[grain(durability = "volatile")]
impl Cache {
    pub fn clear(&mut self, ctx: &Context) -> Result<(), EffectError> {
        ctx.delete_self()
    }
}

#[derive(Default, Serialize, Deserialize)]
pub struct Worker;

#[grain(stateless)]
impl Worker {
    pub fn work(&self) {}
}

#[test]
fn a_volatile_type_has_no_effects_and_a_stateless_one_gets_no_messages() {
    let host = Host::new().with::<Cache>().with::<Worker>();
    let refused = host.grain::<Cache>("a").clear();
    assert_eq!(refused.unwrap_err().code(), "effect_not_allowed");
    let refused = host.outside().send::<Worker>("a").work();
    assert_eq!(refused.unwrap_err().code, "effect_not_allowed");
}

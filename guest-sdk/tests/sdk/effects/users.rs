//! The guide's chat room and inbox, and every kind of caller.

use std::collections::BTreeSet;
use std::time::Duration;

use granary_sdk::access::{Action, Caller, User};
use granary_sdk::effects::EffectError;
use granary_sdk::prelude::*;
use granary_sdk::serde_json::{self, json};
use granary_sdk::testing::Host;

#[derive(Default, Serialize, Deserialize)]
pub struct Room {
    members: BTreeSet<String>,
    muted: BTreeSet<String>,
}

#[grain]
#[topic("messages", event = String, users(hook = allows))]
#[topic("audit")]
impl Room {
    #[users(key = "rooms")]
    pub fn join(&mut self, ctx: &Context) {
        self.members.extend(ctx.user().map(|user| user.subject));
    }

    #[users(hook = allows)]
    pub fn whisper(&mut self, ctx: &Context, to: String) -> Result<(), EffectError> {
        ctx.send::<Inbox>(to).note()
    }

    pub fn mute(&mut self, user: String) {
        self.muted.insert(user);
    }

    #[read]
    #[internal]
    pub fn allows(&self, ctx: &Context, action: Action) -> bool {
        let Some(user) = ctx.user() else { return false };
        self.members.contains(&user.subject)
            && (matches!(action, Action::Subscribe(_)) || !self.muted.contains(&user.subject))
    }
}

#[derive(Default, Serialize, Deserialize)]
pub struct Inbox {
    callers: Vec<String>,
}

#[grain]
impl Inbox {
    #[users]
    pub fn note(&mut self, ctx: &Context) {
        self.callers.push(match ctx.caller() {
            Caller::User(user) => format!("user {}", user.claim("name").unwrap_or(&user.subject)),
            Caller::Service { .. } => "service".to_owned(),
            Caller::Grain { grain_type, key } => format!("grain {grain_type}/{key}"),
            Caller::Schedule { name } => format!("schedule {name}"),
            other => format!("{other:?}"),
        });
    }

    pub fn start(&mut self, ctx: &Context) -> Result<(), EffectError> {
        ctx.schedule::<Self>("soon").after(Duration::ZERO).note()
    }

    #[read]
    #[users(key = "sub")]
    pub fn list(&self) -> Vec<String> {
        self.callers.clone()
    }
}

#[test]
fn users_may_do_only_what_the_rules_open() {
    let host = Host::new().with::<Room>().with::<Inbox>();
    let user = User::new("ann").with_claim("rooms", ["a"].as_slice());
    let ann = host.user(user.clone());
    let whisper = || ann.grain::<Room>("a").whisper("bob".into());
    assert_eq!(whisper().unwrap_err().code(), "forbidden");
    assert_eq!(ann.grain::<Room>("b").join().unwrap_err().code(), "forbidden");
    assert!(!host.may_subscribe::<Room>(&user, "a", "messages"));
    ann.grain::<Room>("a").join().unwrap();
    whisper().unwrap();
    assert_eq!(
        ann.grain::<Room>("a").mute("bob".into()).unwrap_err().code(),
        "forbidden"
    );
    assert_eq!(ann.grain::<Inbox>("bob").list().unwrap_err().code(), "forbidden");
    assert_eq!(ann.send::<Inbox>("ann").note().unwrap_err().code, "forbidden");
    host.grain::<Room>("a").mute("ann".into()).unwrap();
    assert_eq!(whisper().unwrap_err().code(), "forbidden");
    assert!(host.may_subscribe::<Room>(&user, "a", "messages"));
    assert!(!host.may_subscribe::<Room>(&user, "a", "audit"));
    host.settle();
    assert_eq!(
        host.user(User::new("bob")).grain::<Inbox>("bob").list().unwrap(),
        ["grain room/a"]
    );
}

#[test]
fn a_method_sees_who_calls_it() {
    let host = Host::new().with::<Inbox>();
    let (inbox, ann) = (
        host.grain::<Inbox>("a"),
        host.user(User::new("1").with_claim("name", "Ann")),
    );
    ann.grain::<Inbox>("a").note().unwrap();
    inbox.note().unwrap();
    inbox.start().unwrap();
    host.settle();
    assert_eq!(inbox.list().unwrap(), ["user Ann", "service", "schedule soon"]);
    let later = serde_json::from_value::<Caller>(json!({"kind": "transaction", "id": 1}));
    assert_eq!(later.unwrap(), Caller::Other);
}

#[test]
fn the_description_has_the_rules_and_topics() {
    let description = serde_json::to_value(Room::describe()).unwrap();
    let rules = Vec::from_iter((0..3).map(|index| &description["methods"][index]["users"]));
    assert_eq!(json!(rules), json!([{"key": "rooms"}, {"hook": "allows"}, null]));
    let messages = json!({"name": "messages", "event": {"type": "string"}, "users": {"hook": "allows"}});
    assert_eq!(
        description["topics"],
        json!([messages, {"name": "audit", "event": true}])
    );
}

//! The JSON of release 0.4.0, written out. Its fixtures run real modules, but have no sockets and only some waits.

use granary_core::api::{CallFailure, Code};
use granary_core::guest::wit::tasks::{EndedWait, Outcome, Start, Step, TaskError};
use granary_core::guest::wit::{blobs, cancellation, rows, sockets, tokens, urls, webhooks};
use granary_core::guest::{Answering, GuestCallError};
use serde::Serialize;
use serde_json::{Value, json};

use super::{calls, tasks};

type Answered<T> = Result<T, GuestCallError>;

/// A function without a result of interest fails with its parameters.
struct Echo;

fn echo<T>(params: impl Serialize) -> Answered<T> {
    Err(CallFailure::before(Code::Quota, json!(params).to_string()).into())
}

impl sockets::Host for Echo {
    fn accept(&self, offer: String, state: String) -> Answered<String> {
        Ok(offer + &state)
    }

    fn send(&self, message: sockets::Message) -> Answered<()> {
        echo(message)
    }

    fn close(&self, id: String, code: u16, reason: String) -> Answered<()> {
        echo((id, code, reason))
    }

    fn set_state(&self, id: String, state: String) -> Answered<()> {
        echo((id, state))
    }

    fn get(&self, id: String) -> Answered<Option<sockets::Socket>> {
        Ok((id != "gone").then(|| sockets::Socket {
            state: "[1]".to_owned(),
            user: Some(id),
            is_open: true,
        }))
    }

    fn list_open(&self) -> Answered<Vec<String>> {
        Ok(vec!["a".to_owned()])
    }
}

impl webhooks::Host for Echo {
    fn begin(&self, _: String, keep_ms: u64) -> Answered<webhooks::Progress> {
        use webhooks::Progress::{Done, Running, Unseen};
        Ok([Unseen, Running, Done][keep_ms as usize])
    }

    fn end(&self, id: String, keep_ms: u64, is_done: bool) -> Answered<()> {
        echo((id, keep_ms, is_done))
    }
}

/// `#host` has none of these functions.
impl blobs::Host for Echo {
    fn put(&self, _: String, _: Vec<u8>, _: String) -> Answered<blobs::Info> {
        unreachable!()
    }

    fn get(&self, _: String, _: u64, _: Option<u64>) -> Answering<'_, Option<Vec<u8>>> {
        unreachable!()
    }

    fn stat(&self, _: String) -> Answered<Option<blobs::Info>> {
        unreachable!()
    }

    fn entries(&self, _: String, _: String, _: u32) -> Answered<Vec<blobs::Info>> {
        unreachable!()
    }

    fn delete(&self, _: String) -> Answered<bool> {
        unreachable!()
    }

    fn delete_all(&self, _: String) -> Answered<u32> {
        unreachable!()
    }

    fn room(&self) -> Answered<u64> {
        unreachable!()
    }

    fn upload_url(&self, _: blobs::Upload) -> Answered<String> {
        unreachable!()
    }
}

impl urls::Host for Echo {
    fn create(&self) -> Answered<String> {
        Ok("/path".to_owned())
    }
}

impl tokens::Host for Echo {
    fn issue(&self, grant: tokens::Grant) -> Answered<String> {
        echo(grant)
    }

    fn revoke(&self, _: tokens::Revocation) -> Answering<'_, ()> {
        unreachable!("`#host` has no such function")
    }
}

impl cancellation::Host for Echo {
    fn cancel(&self, _: String, _: String, _: Option<String>) -> Answering<'_, ()> {
        unreachable!("`#host` has no such function")
    }
}

impl rows::Host for Echo {
    fn find(&self, _: String, _: rows::Lookup) -> Answering<'_, rows::Page> {
        unreachable!("`#host` has no such function")
    }

    fn count(&self, _: String, _: rows::Lookup) -> Answering<'_, rows::Tally> {
        unreachable!("`#host` has no such function")
    }

    fn claim(&self, _: String, _: String, _: Vec<String>) -> Answering<'_, ()> {
        unreachable!("`#host` has no such function")
    }
}

#[track_caller]
fn check(name: &str, args: Value, expected: Value) {
    let answer = calls::answer(&Echo, name, args.to_string().as_bytes()).unwrap();
    let json = answer.unwrap_or_else(|echoed| echoed.message.into_bytes());
    assert_eq!(serde_json::from_slice::<Value>(&json).unwrap(), expected);
}

#[test]
fn sockets_keep_their_json() {
    check("socket.accept", json!({"offer": "o", "state": [1]}), json!("o[1]"));
    let text = json!({"payload": {"kind": "text", "value": "hi"}, "to": null, "except": ["a"]});
    check("socket.send", json!({"text": "hi", "except": ["a"]}), text);
    let binary = json!({"payload": {"kind": "binary", "value": "AP8="}, "to": ["a"], "except": []});
    check("socket.send", json!({"binary": "AP8=", "to": ["a"]}), binary);
    let closing = json!({"id": "a", "code": 1000, "reason": "bye"});
    check("socket.close", closing, json!(["a", 1000, "bye"]));
    check(
        "socket.set_state",
        json!({"id": "a", "state": null}),
        json!(["a", "null"]),
    );
    let socket = json!({"state": [1], "user": "a", "is_open": true});
    check("socket.get", json!({"id": "a"}), socket);
    check("socket.get", json!({"id": "gone"}), json!(null));
    check("socket.list", json!({}), json!(["a"]));
}

#[test]
fn other_functions_keep_their_json() {
    for (keep_ms, progress) in ["new", "running", "done"].into_iter().enumerate() {
        check(
            "delivery.begin",
            json!({"id": "a", "keep_ms": keep_ms}),
            json!(progress),
        );
    }
    let ending = json!({"id": "a", "keep_ms": 5, "is_done": true});
    check("delivery.end", ending, json!(["a", 5, true]));
    check("url.create", json!({}), json!("/path"));
    let grant = json!({"subject": "ann", "claims": "{}", "lifetimeMs": 5});
    check("token.issue", json!({"subject": "ann", "lifetime_ms": 5}), grant);
    let grant = json!({"subject": "", "claims": "null", "lifetimeMs": 0});
    check("token.issue", json!({"claims": null}), grant);
    let code = |name, args: &str| calls::answer(&Echo, name, args.as_bytes()).unwrap_err().code;
    assert_eq!(code("socket.send", r#"{"binary": "!"}"#), Code::BadArguments);
    assert_eq!(code("socket.open", "{}"), Code::UnknownMethod);
}

#[test]
fn a_step_keeps_its_json() {
    let error = TaskError {
        code: "quota".into(),
        message: "no".into(),
        error: None,
        status: None,
    };
    let outcomes = [Outcome::Value("1".into()), Outcome::Error(error)];
    let step = Step {
        live: vec!["a".into()],
        task: Some("b".into()),
        start: Some(Start {
            method: "run".into(),
            args: "[]".into(),
        }),
        results: outcomes.map(|outcome| EndedWait { number: 7, outcome }).into(),
        is_cancelled: true,
        cancels_first: false,
        killed: vec!["c".into()],
    };
    let results = json!([{"wait": 7, "value": "1"}, {"wait": 7, "error": {"code": "quota", "message": "no"}}]);
    let expected = json!([{"live": ["a"], "task": "b", "method": "run", "args": "[]", "results": results, "cancels": 1, "drop": ["c"]}]);
    assert_eq!(serde_json::from_slice::<Value>(&tasks::encode(step)).unwrap(), expected);
}

#[test]
fn each_wait_keeps_its_json() {
    let call = json!({"grainType": "t", "key": "k", "method": "m", "args": "[]"});
    for (mut wait, value) in [
        (json!({"kind": "sleep", "until_ms": 5}), json!(5)),
        (json!({"kind": "signal", "name": "go"}), json!("go")),
        (json!({"kind": "condition"}), json!(null)),
        (
            json!({"kind": "call", "type": "t", "key": "k", "method": "m", "args": "[]"}),
            call,
        ),
        (
            json!({"kind": "fetch", "head": "{}", "body": "AP8="}),
            json!({"head": "{}", "body": "AP8="}),
        ),
        (
            json!({"kind": "fetch", "head": "{}"}),
            json!({"head": "{}", "body": ""}),
        ),
        (json!({"kind": "body", "request": 3}), json!(3)),
        (json!({"kind": "url", "path": "/p"}), json!("/p")),
        (json!({"kind": "respond", "part": "{}"}), json!("{}")),
    ] {
        (wait["wait"], wait["shielded"]) = (json!(2), json!(true));
        let reply = json!({"waits": [wait], "withdrawn": [1], "outcome": {"value": "null"}});
        let report = tasks::decode(reply.to_string().as_bytes()).unwrap();
        let (read, kind) = (&report.waits[0], json!(report.waits[0].kind));
        assert_eq!((&kind["kind"], &kind["value"]), (&wait["kind"], &value));
        assert_eq!(
            (read.number, read.is_shielded, &report.withdrawn[..]),
            (2, true, &[1][..])
        );
        assert_eq!(report.outcome, Some(Outcome::Value("null".into())));
    }
}

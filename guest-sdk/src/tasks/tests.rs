//! The guest's side of the protocol, step by step, so that the test host cannot hide a mistake.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures_util::future::{join, select};
use serde_json::{Value, json};

use crate::effects::Request;
use crate::error::{PROPAGATED, ROLLED_BACK};
use crate::instance::Instance;
use crate::prelude::*;
use crate::testing::Host;
use crate::{Committed, Fault, FaultKind};

use super::{Task, WaitError, executor};

const A: &str = "000000000000000a";
const B: &str = "000000000000000b";
/// When the test host's clock starts.
const NOW_MS: u64 = 1_767_225_600_000;

thread_local! {
    static DROPS: Cell<u32> = const { Cell::new(0) };
    static STOLEN: RefCell<Option<Task<Probe>>> = const { RefCell::new(None) };
}

struct Counted;

impl Drop for Counted {
    fn drop(&mut self) {
        DROPS.set(DROPS.get() + 1);
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Probe {
    open: bool,
}

#[grain(workflow, task_retention = "7d", task_drain = "2m")]
#[allow(unreachable_pub, reason = "a grain's methods are `pub`")]
impl Probe {
    pub fn set(&mut self, open: bool) {
        self.open = open;
    }

    #[signal]
    pub fn go(&mut self, _value: u32) {}

    #[task]
    pub async fn tour(task: Task<Self>, n: u32) -> Result<String, CallError> {
        task.sleep(Duration::from_millis(5)).restart_with((n,)).await?;
        task.shield(task.grain::<Self>("b").set(true)).await?;
        let response = task.fetch(Request::post("https://a.example/").body("hi")).await?;
        Ok(response.text().into_owned())
    }

    #[task]
    pub async fn gate(task: Task<Self>) -> Result<(), WaitError> {
        let _counted = Counted;
        STOLEN.set(Some(task.clone()));
        task.until(|probe| probe.open).await
    }

    /// Leaves the signal unread while it waits for the second sleep.
    #[task]
    pub async fn distracted(task: Task<Self>) -> Result<(), WaitError> {
        let (mut signal, mut sleep) = (task.signal::<u32>("go"), task.sleep(Duration::ZERO));
        drop(select(select(&mut signal, &mut sleep), task.sleep(Duration::ZERO)).await);
        sleep.await?;
        drop(signal);
        task.sleep(Duration::ZERO).await
    }

    /// Returns the codes of a call and two sleeps.
    #[task]
    pub async fn saga(task: Task<Self>) -> [String; 3] {
        let call = task
            .grain::<Self>("b")
            .set(true)
            .await
            .map_err(|it| it.code().to_owned());
        let first = task.sleep(Duration::ZERO).await.map_err(|it| it.code);
        let second = task.sleep(Duration::ZERO).await.map_err(|it| it.code);
        [call, first, second].map(|result| result.err().unwrap_or_default())
    }

    /// Retries a call until it is cancelled, and returns what the error says.
    #[task]
    pub async fn insist(task: Task<Self>) -> (Committed, String) {
        loop {
            match task.grain::<Self>("b").set(true).await {
                Err(error) if error.is_cancelled() => return (error.committed(), error.to_string()),
                _ => {}
            }
        }
    }

    #[task]
    pub async fn forward(task: Task<Self>, is_shielded: bool) -> Result<(), CallError> {
        let call = task.grain::<Self>("b").set(true);
        if is_shielded {
            task.shield(call).await
        } else {
            call.await
        }
    }

    #[task]
    pub async fn both(task: Task<Self>) -> [bool; 2] {
        let (plain, shielded) = join(task.signal::<u32>("go"), task.shield(task.sleep(Duration::ZERO))).await;
        [plain.is_err_and(|error| error.is_cancelled()), shielded.is_ok()]
    }

    #[task]
    pub async fn branches(task: Task<Self>) -> [bool; 2] {
        let sleeps = async {
            task.sleep(Duration::ZERO).await?;
            task.sleep(Duration::ZERO).await
        };
        let (signal, slept) = join(task.signal::<u32>("go"), sleeps).await;
        [signal.is_err(), slept.is_err()]
    }

    #[task]
    pub async fn endless(task: Task<Self>) -> Result<(), WaitError> {
        loop {
            let _ = task.timeout(Duration::ZERO, task.until(|probe| probe.open)).await;
        }
    }

    #[task]
    pub async fn refuse(task: Task<Self>) -> Result<(), String> {
        let _never_polled = task.grain::<Self>("b").set(true);
        Err("no".to_owned())
    }
}

#[derive(Default)]
struct Guest(Host, Instance<Probe>);

impl Guest {
    fn set(&mut self, open: bool) {
        let args = json!([open]).to_string();
        self.1.call(&self.0.context("a"), "set", args.as_bytes()).unwrap();
    }

    /// Takes the fields of the step that matter, and returns those of the report that are not empty.
    fn try_call(&mut self, fields: Value) -> Result<Value, Fault> {
        let mut step = json!({"live": [], "results": [], "isCancelled": false, "cancelsFirst": false, "killed": []});
        step.as_object_mut()
            .unwrap()
            .extend(fields.as_object().unwrap().clone());
        let report = self
            .1
            .step(&self.0.context("a"), serde_json::from_value(step).unwrap())?;
        Ok(without_empty_fields(json!(report)))
    }

    fn call(&mut self, fields: Value) -> Value {
        self.try_call(fields).unwrap()
    }

    fn start(&mut self, method: &str, args: &str) -> Value {
        self.call(json!({"live": [], "task": A, "start": {"method": method, "args": args}}))
    }

    fn step(&mut self, results: Value, cancels: u32) -> Value {
        self.call(json!({"live": [A], "task": A, "results": results, "isCancelled": cancels > 0}))
    }
}

fn done(wait: u64) -> Value {
    json!({"number": wait, "outcome": value("null")})
}

fn failed(wait: u64, error: &Value) -> Value {
    json!({"number": wait, "outcome": failure(error)})
}

fn value(json: &str) -> Value {
    json!({"kind": "value", "value": json})
}

fn failure(error: &Value) -> Value {
    json!({"kind": "error", "value": error})
}

fn without_empty_fields(value: Value) -> Value {
    let is_empty = |value: &Value| [json!(null), json!(false), json!([])].contains(value);
    match value {
        Value::Array(items) => items.into_iter().map(without_empty_fields).collect(),
        Value::Object(fields) => (fields.into_iter().filter(|(_, it)| !is_empty(it)))
            .map(|(name, it)| (name, without_empty_fields(it)))
            .collect(),
        other => other,
    }
}

fn sleep(wait: u64) -> Value {
    json!({"number": wait, "kind": {"kind": "sleep", "value": NOW_MS}})
}

#[test]
fn the_description_marks_tasks_and_signals() {
    let json: Value = serde_json::from_slice(&crate::describe::json::<Probe>()).unwrap();
    let options = json!([json["workflow"], json["task_retention"], json["task_drain"]]);
    assert_eq!(options, json!([true, "7d", "2m"]));
    let marks = [0, 1, 2].map(|place| ["kind", "signal", "task"].map(|field| &json["methods"][place][field]));
    let expected = json!([["write", null, null], ["write", true, null], ["write", null, true]]);
    assert_eq!(json!(marks), expected);
    assert_eq!(json["methods"][2]["params"][0]["name"], "n");
}

#[test]
fn each_wait_has_the_documented_format() {
    let mut guest = Guest::default();
    let sleep = json!({"number": 1, "kind": {"kind": "sleep", "value": NOW_MS + 5}, "restart": "[7]"});
    assert_eq!(guest.start("tour", "[7]"), json!({"waits": [sleep]}));
    let call = json!({"grainType": "probe", "key": "b", "method": "set", "args": "[true]"});
    let call = json!({"number": 2, "kind": {"kind": "call", "value": call}, "isShielded": true});
    assert_eq!(guest.step(json!([done(1)]), 0), json!({"waits": [call]}));
    let head = r#"{"method":"POST","url":"https://a.example/","headers":[]}"#;
    let fetch = json!({"number": 3, "kind": {"kind": "fetch", "value": {"head": head, "body": "aGk="}}});
    assert_eq!(guest.step(json!([done(1), done(2)]), 0), json!({"waits": [fetch]}));
    let response = r#"{"Ok": {"status": 200, "headers": [], "body": "b2s="}}"#;
    let reply = guest.step(json!([{"number": 3, "outcome": value(response)}]), 0);
    assert_eq!(reply, json!({"outcome": value("\"ok\"")}));
    assert_eq!(executor::size::<Probe>(&guest.1.tasks), 0);
}

#[test]
fn an_outcome_has_its_own_error_or_the_code_that_it_passes_on() {
    let mut guest = Guest::default();
    let own = json!({"code": "guest_error", "message": "no", "error": "\"no\""});
    assert_eq!(guest.start("refuse", "[]"), json!({"outcome": failure(&own)}));
    guest.start("tour", "[7]");
    let error = json!({"code": "quota", "message": "too many"});
    let reply = guest.step(json!([failed(1, &error)]), 0);
    assert_eq!(reply, json!({"outcome": failure(&error)}));
}

#[test]
fn a_wrong_start_is_a_fault() {
    let mut guest = Guest::default();
    for (method, kind) in [("tour", FaultKind::BadArguments), ("set", FaultKind::UnknownMethod)] {
        let request = json!({"live": [], "task": A, "start": {"method": method, "args": "[true]"}});
        assert_eq!(guest.try_call(request).unwrap_err().kind, kind);
    }
}

#[test]
fn a_poll_reports_a_condition_while_it_holds_and_the_step_evaluates_the_condition_again() {
    let mut guest = Guest::default();
    let poll = |guest: &mut Guest, open: bool| {
        guest.set(open);
        guest.call(json!({"live": [A]}))
    };
    assert_eq!(
        guest.start("gate", "[]"),
        json!({"waits": [{"number": 1, "kind": {"kind": "condition"}}]})
    );
    assert_eq!(poll(&mut guest, false), json!({}));
    assert_eq!(poll(&mut guest, true), json!({"satisfied": [A]}));
    assert_eq!(poll(&mut guest, false), json!({}));
    assert_eq!(guest.step(json!([]), 0), json!({}));
    assert_eq!(poll(&mut guest, true), json!({"satisfied": [A]}));
    let other = guest.call(json!({"live": [A], "task": B, "start": {"method": "refuse", "args": "[]"}}));
    assert_eq!((&other["satisfied"], DROPS.get()), (&json!([A]), 0));
    assert_eq!(
        guest.step(json!([]), 0),
        json!({"hasPassedCondition": true, "withdrawn": [1], "outcome": value("null")})
    );
    assert_eq!(DROPS.get(), 1);
}

#[test]
fn a_killed_task_is_dropped_only_on_request() {
    let mut guest = Guest::default();
    guest.start("gate", "[]");
    STOLEN.take();
    assert_eq!((guest.call(json!({"live": []})), DROPS.get()), (json!({}), 0));
    assert_eq!(guest.call(json!({"live": [], "killed": [A, B]})), json!({}));
    assert_eq!((DROPS.get(), executor::size::<Probe>(&guest.1.tasks)), (1, 0));
}

#[test]
fn a_forgotten_task_runs_no_destructor() {
    let mut guest = Guest::default();
    guest.start("gate", "[]");
    guest.set(true);
    assert_eq!(guest.call(json!({"live": []})), json!({}));
    drop(guest);
    assert_eq!(DROPS.get(), 0);
}

#[test]
#[should_panic(expected = "was used outside that task")]
fn a_handle_fails_outside_its_task() {
    Guest::default().start("gate", "[]");
    STOLEN.take().unwrap().with(|probe| probe.open = true);
}

#[test]
fn a_delivered_signal_that_is_dropped_unread_is_withdrawn() {
    let mut guest = Guest::default();
    guest.start("distracted", "[]");
    let reply = guest.step(json!([done(3), {"number": 1, "outcome": value("5")}, done(2)]), 0);
    assert_eq!(reply, json!({"waits": [sleep(4)], "withdrawn": [1]}));
}

#[test]
fn a_cancellation_waits_for_a_call_and_is_delivered_once() {
    let failed = failed(1, &json!({"code": "trap", "message": ""}));
    for (result, later, codes) in [
        (done(1), vec![2], r#"["","cancelled",""]"#),
        (failed, vec![2, 3], r#"["cancelled","",""]"#),
    ] {
        // The cancellation arrives before the call's result, or together with it.
        for is_early in [true, false] {
            let mut guest = Guest::default();
            guest.start("saga", "[]");
            if is_early {
                assert_eq!(guest.step(json!([]), 1), json!({}));
            }
            let mut reply = guest.step(json!([result]), 1);
            for wait in &later {
                assert_eq!(reply, json!({"waits": [sleep(*wait)]}));
                reply = guest.step(json!([done(*wait)]), 1);
            }
            assert_eq!(reply, json!({"outcome": value(codes)}));
        }
    }
}

#[test]
fn a_cancellation_replaces_the_error_of_a_call_and_keeps_what_it_says() {
    for (code, prefix, committed) in [
        ("guest_error", "", "yes"),
        ("guest_error", ROLLED_BACK, "no"),
        ("trap", "", "no"),
        ("trap", PROPAGATED, "yes"),
        ("reply_not_kept", "", "yes"),
        ("killed", "", "unknown"),
    ] {
        let message = format!("{prefix}sorry");
        let failed = |wait: u64| json!([failed(wait, &json!({"code": code, "message": message}))]);
        let mut guest = Guest::default();
        guest.start("insist", "[]");
        assert_eq!(guest.step(failed(1), 0)["waits"][0]["number"], 2);
        let reply = guest.step(failed(2), 1);
        let seen: [String; 2] = serde_json::from_str(reply["outcome"]["value"].as_str().unwrap()).unwrap();
        assert_eq!(seen[0], committed, "{code}: {message}");
        assert!(seen[1].ends_with(&format!("{code}: {message}")), "{seen:?}");
    }
}

#[test]
fn a_replaced_error_that_is_passed_on_does_not_deny_the_effects_of_its_task() {
    let mut guest = Guest::default();
    guest.start("forward", "[false]");
    let reply = guest.step(json!([failed(1, &json!({"code": "trap", "message": "sorry"}))]), 1);
    let [code, message] = ["code", "message"].map(|field| reply["outcome"]["value"][field].as_str().unwrap());
    assert_eq!(
        (code, Committed::of_failure(code, message)),
        ("cancelled", Committed::Unknown)
    );
    assert!(message.ends_with("trap: sorry"), "{message}");
}

#[test]
fn a_shielded_call_keeps_its_error() {
    let mut guest = Guest::default();
    guest.start("forward", "[true]");
    let error = json!({"code": "trap", "message": "sorry"});
    let reply = guest.step(json!([failed(1, &error)]), 1);
    assert_eq!(reply, json!({"outcome": failure(&error)}));
}

#[test]
fn a_cancellation_withdraws_only_unshielded_waits() {
    let mut guest = Guest::default();
    guest.start("both", "[]");
    assert_eq!(guest.step(json!([]), 1), json!({"withdrawn": [1]}));
    assert_eq!(
        guest.step(json!([done(2)]), 1),
        json!({"outcome": value("[true,true]")})
    );
}

#[test]
fn a_cancellation_that_comes_with_a_result_reaches_every_branch() {
    let mut guest = Guest::default();
    guest.start("branches", "[]");
    assert_eq!(guest.step(json!([done(2)]), 1)["outcome"], value("[true,true]"));
}

#[test]
fn the_executor_does_not_grow_with_the_steps() {
    let mut guest = Guest::default();
    guest.start("endless", "[]");
    let size = executor::size::<Probe>(&guest.1.tasks);
    for step in 1..=10_000 {
        assert_eq!(
            guest.step(json!([done(2 * step)]), 0)["withdrawn"],
            json!([2 * step - 1])
        );
    }
    assert_eq!(executor::size::<Probe>(&guest.1.tasks), size);
}

//! Each kind of wait, and the ways to start a task.

use granary_sdk::access::User;
use granary_sdk::effects::{Request, Response};
use granary_sdk::testing::{Fail, Host, Waiting, seeds};

use super::grains::{Clerk, SECOND, clerk, host, total};

fn approve(host: &Host, value: &str, task: Option<String>) -> Result<(), String> {
    let reply = host.grain::<Clerk>("a").approve(value.into(), task);
    reply.map_err(|error| error.code().to_owned())
}

#[test]
fn other_calls_run_while_a_task_sleeps() {
    let host = host();
    let task = host.start(clerk("a").nap(60)).unwrap();
    assert_eq!(task.waits(), [Waiting::Sleep(host.outside().now() + 60 * SECOND)]);
    assert_eq!(host.grain::<Clerk>("a").add(100), Ok(101));
    host.advance(59 * SECOND);
    assert_eq!(task.result(), None);
    host.advance(SECOND);
    assert_eq!((task.result(), task.waits()), (Some(Ok(111)), vec![]));
}

#[test]
fn messages_and_schedules_start_tasks_but_calls_do_not() {
    let host = host();
    host.outside().send::<Clerk>("a").nap(5).unwrap();
    host.grain::<Clerk>("b").plan().unwrap();
    assert_eq!(host.tasks::<Clerk>("a").len(), 1);
    host.advance(5 * SECOND);
    assert_eq!([total(&host, "a"), total(&host, "b")], [11, 11]);
    assert!(host.outside().run(clerk("c").nap(0)).is_err());
    assert!(host.start(clerk("c").add(1)).is_err());
    assert_eq!(total(&host, "c"), 0);
}

#[test]
fn a_repeated_start_attaches_to_its_task() {
    let host = host();
    let start = |seconds| host.start_as(&host.idempotent("k"), clerk("a").nap(seconds));
    host.fail_next::<Clerk>("a", Fail::ReplyLost);
    assert!(start(1).unwrap_err().is_in_doubt());
    assert_eq!(start(1).unwrap().id(), host.tasks::<Clerk>("a")[0].id());
    assert_eq!(start(2).unwrap_err().code(), "idempotency_mismatch");
    assert_eq!(total(&host, "a"), 1);
}

#[test]
fn a_task_keeps_its_caller_and_has_effects() {
    let host = host();
    let alice = host.user(User::new("alice"));
    assert_eq!(
        host.start_as(&alice, clerk("bob").whoami()).unwrap_err().code(),
        "forbidden"
    );
    let task = host.start_as(&alice, clerk("alice").whoami()).unwrap();
    host.advance(SECOND);
    assert_eq!(task.result(), Some(Ok(("alice".into(), true))));
    assert_eq!(host.take_events::<Clerk, String>("alice", "progress"), [task.id()]);
}

#[test]
fn an_early_signal_is_queued_unless_its_method_refuses_it() {
    let host = host();
    assert_eq!(approve(&host, "nobody", None), Err("unknown_task".into()));
    let task = host.start(clerk("a").approval(10)).unwrap();
    assert_eq!(approve(&host, "", None), Err("guest_error".into()));
    approve(&host, "early", None).unwrap();
    host.advance(10 * SECOND);
    assert_eq!(task.result(), Some(Ok("early".into())));
}

#[test]
fn a_signal_goes_to_its_addressee_or_the_oldest_waiting_task() {
    let host = host();
    let tasks = [(); 3].map(|()| host.start(clerk("a").approval(0)).unwrap());
    host.settle();
    approve(&host, "third", Some(tasks[2].id())).unwrap();
    for _ in 0..2 {
        let repeated = host.idempotent("k");
        repeated.grain::<Clerk>("a").approve("first".into(), None).unwrap();
    }
    host.advance(60 * SECOND);
    let results = tasks.map(|task| task.result().unwrap().unwrap_or_else(|error| error.code().into()));
    assert_eq!(results, ["first", "timeout", "third"]);
}

#[test]
fn an_unknown_signal_fails_its_wait() {
    let host = host();
    let result = host.start(clerk("a").misspelt()).unwrap().result();
    assert_eq!(result.unwrap().unwrap_err().code(), "unknown_method");
}

#[test]
fn a_condition_sees_the_changes_of_methods_and_other_tasks() {
    let host = host();
    let [now, low, high] = [0, 5, 16].map(|level| host.start(clerk("a").gate(level)).unwrap());
    assert_eq!((now.result(), low.waits()), (Some(Ok(0)), vec![Waiting::Condition]));
    host.grain::<Clerk>("a").add(5).unwrap();
    assert_eq!((low.result(), high.result()), (Some(Ok(5)), None));
    host.start(clerk("a").nap(0)).unwrap();
    assert_eq!(high.result(), Some(Ok(16)));
}

#[test]
fn a_call_follows_earlier_messages_and_takes_effect_once() {
    seeds(0..20, |host| {
        let host = host.with::<Clerk>().crash_at_every_await();
        let faults = [Fail::Trap, Fail::ReplyLost, Fail::HostDies { after_calls: 0 }];
        let tasks = [("a", "b"), ("b", "a"), ("c", "c")].map(|(from, to)| host.start(clerk(from).relay(to.into())));
        for key in ["a", "b", "c"] {
            host.fail_next::<Clerk>(key, faults[host.choose(3)].clone());
        }
        for task in tasks {
            assert_eq!(task.unwrap().result(), Some(Ok([101, 101])));
        }
    });
}

#[test]
fn a_step_may_read_but_not_write_synchronously() {
    let host = host();
    assert_eq!(
        host.start(clerk("a").synchronous()).unwrap().result(),
        Some(Ok((true, false)))
    );
}

#[test]
fn a_request_gets_its_response_or_times_out() {
    let host = host();
    let answered = host.start(clerk("a").download(false)).unwrap();
    assert_eq!(answered.waits(), [Waiting::Fetch("https://a.example/".into())]);
    assert_eq!(host.respond(|_| Ok(Response::new(500, "sorry"))), 1);
    assert_eq!(answered.result(), Some(Ok("sorry".into())));
    let [late, cancelled] = [(); 2].map(|()| host.start(clerk("a").download(false)).unwrap());
    cancelled.cancel();
    host.advance(30 * SECOND);
    assert_eq!(late.result().unwrap().unwrap_err().code(), "timeout");
    assert_eq!(host.respond(|_| unreachable!()), 0);
}

#[test]
fn crashes_repeat_a_request_under_its_key_unless_it_is_at_most_once() {
    let host = host().crash_at_every_await();
    let [repeated, once] = [false, true].map(|is_once| host.start(clerk("a").download(is_once)).unwrap());
    let mut keys = Vec::new();
    host.respond(|request: &Request| {
        keys.push(request.headers[0].value.clone());
        Ok(Response::new(200, keys.len().to_string()))
    });
    assert!(keys.len() == 3 && keys[0] == keys[1] && keys[1] != keys[2], "{keys:?}");
    assert_eq!((repeated.result(), total(&host, "a")), (Some(Ok("2".into())), 1));
    assert_eq!(once.result().unwrap().unwrap_err().code(), "unknown");
}

//! Modules of editions 1 and 2 with pending work, which must still run as they did in 7504adb0.
//!
//! The modules are guests of 7504adb0: `payer`, `payer-1`, `portal` and `ticket` from `tests/guests`, `worker` from
//! `tests/guests/tasks-1`, and the recorder's `login` and `depot`. Only `depot` is of edition 3.

mod deliveries;
mod requests;

use serde_json::{Value, json};

use super::stores::Store;
use super::{get, send};
use crate::portal::Peer;
use crate::streams::Events;
use crate::{Host, Reply, Request, built, cli, courier, tasks, wait};

pub use requests::Server;

/// Checks that all recorded work ends correctly, and that the modules keep their editions' rules.
pub fn check(host: &Host, store: Store, facts: &Value, server: &Server) {
    requests::check(host, &facts["requests"], server);
    check_login(host, store, facts["cursor"].as_str().unwrap());
    check_callees(host);
    check_children(host, facts);
    check_socket(host);
    check_tickets(host, &facts["tickets"]);
    deliveries::check(host);
    check_new_build(host);
}

/// A method's own error commits, in a call and in a message. `ann` has failed twice, and the cursor is that of the first event.
fn check_login(host: &Host, store: Store, cursor: &str) {
    assert_eq!(read(host, "login/ann/failures"), 2);
    let refused = call(host, "login/ann/sign_in", json!(["wrong"])).problem(422, "guest_error");
    assert_eq!(refused["committed"], "yes");
    assert_eq!(read(host, "login/ann/failures"), 3);
    assert_eq!(deliver(host, "login/ann/sign_in", json!(["wrong"])), json!([]));
    assert_eq!(read(host, "login/ann/failures"), 4);
    call(host, "login/ann/sign_in", json!(["right"])).expect(200);

    let mut events = Events::open(host, &format!("/v1/events/login/ann/failures?cursor={cursor}"));
    events.expect("ready");
    // A restore gives a topic new cursors.
    if store == Store::Backup {
        events.expect("reset");
        assert_eq!(events.expect(""), 1);
    }
    assert_eq!([(); 3].map(|()| events.expect("")), [2, 3, 4]);
}

/// A deploy changes a type's rules only if that is allowed by name, and a rollback brings them back.
fn check_new_build(host: &Host) {
    let is_listed_as_old = || {
        let status = cli::granary(host, &["status"]);
        let mut lines = status.ok().lines();
        lines.any(|line| line.starts_with("type login ") && line.contains("earlier rules"))
    };
    let counts_a_failure = || {
        let before = read(host, "login/ann/failures");
        call(host, "login/ann/sign_in", json!(["wrong"])).problem(422, "guest_error");
        read(host, "login/ann/failures") != before
    };
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, built::module_bytes("login")).unwrap();
    let deploy = |flags: &[&str]| cli::granary(host, &[&["deploy", file.path().to_str().unwrap()], flags].concat());

    let refused = deploy(&["--allow-breaking"]);
    let said = &refused.expect(1).stderr;
    assert!(
        said.contains("`sign_in`") && said.contains("--allow login.edition"),
        "{said}"
    );
    assert!(is_listed_as_old() && counts_a_failure());
    deploy(&["--allow", "login.edition"]).ok();
    assert!(!is_listed_as_old() && !counts_a_failure());
    let said = cli::granary(host, &["rollback", "login"]).expect(0).stderr.clone();
    assert!(said.contains("goes back to edition 2"), "{said}");
    assert!(is_listed_as_old() && counts_a_failure());
}

/// An old method joins a transaction. Its own error keeps its changes, which commit only if the transaction does.
fn check_callees(host: &Host) {
    for (fails, failures, charges) in [(true, 0, json!([])), (false, 1, json!(["x"]))] {
        let [refused, charged] = [["login", "callee", "sign_in"], ["payer-1", "callee", "charge"]]
            .map(|path| call(host, "depot/caller/invoke", json!([path, r#"["x"]"#, fails])));
        if fails {
            refused.problem(422, "guest_error");
            charged.problem(422, "guest_error");
        } else {
            assert_eq!([refused.value(), charged.value()], [false, true]);
        }
        assert_eq!(read(host, "login/callee/failures"), failures);
        assert_eq!(read(host, "payer-1/callee/journal"), charges);
    }
}

/// Each of two tasks awaits a child that waits for a signal.
fn check_children(host: &Host, facts: &Value) {
    let paths = |key: &str| [0, 1].map(|at| facts[key][at].as_str().unwrap());
    let [parent, child] = paths("finished");
    call(host, "worker/finished-child/approve", json!(["yes"])).expect(200);
    assert_eq!(
        [parent, child].map(|task| tasks::result(host, task).value()),
        ["yes"; 2]
    );

    // A child outlives its parent.
    let [parent, child] = paths("killed");
    send(host, &Request::new("POST", format!("/v1/tasks/{parent}/kill"))).expect(200);
    courier::until_drained(host, "worker/killed");
    assert_eq!(tasks::view(host, child)["cancelled"], false);
    call(host, "worker/killed-child/approve", json!(["yes"])).expect(200);
    assert_eq!(tasks::result(host, child).value(), "yes");

    // A task gets the failure of a call that a deploy could repair.
    let task = tasks::start(host, "worker/caller/relay_error", r#"["callee", "absent"]"#);
    assert_eq!(tasks::result(host, &task).value(), "unknown_method");
}

fn check_socket(host: &Host) {
    // An entry has the client's name, the code and the reason, whose text may change.
    let until_logged = |starts: &[&str]| {
        wait::until_equal("the close hook has run", json!(starts), || {
            let log: Vec<String> = serde_json::from_value(read(host, "portal/room/log")).unwrap();
            log.iter().map(|entry| &entry[.."ann 1006".len()]).collect()
        });
    };
    until_logged(&["ann 1006"]);
    let mut peer = Peer::join(host, "room", "bob");
    assert_eq!(peer.ask("list"), "1");
    // The hook's own error closes the socket, and its turn commits.
    peer.send(&["error"]);
    assert_eq!(peer.closed(), (1008, "no thanks".to_owned()));
    assert_eq!(read(host, "portal/room/messages"), 3);
    until_logged(&["ann 1006", "bob 1008"]);
}

/// `recorded` has three tickets in the order of their ranks.
fn check_tickets(host: &Host, recorded: &Value) {
    assert_eq!(find_tickets(host, "by_rank"), *recorded);
    let (key, row) = (recorded[0]["key"].as_str().unwrap(), &recorded[0]["row"]);
    assert_eq!(read(host, &format!("ticket/{key}/row")), *row);
    let by_owner = format!("by_owner?equals={}", row["owner"].as_str().unwrap());
    assert_eq!(find_tickets(host, &by_owner), json!([recorded[0]]));
    call(host, &format!("ticket/{key}/postpone"), json!([0])).expect(200);
    assert_eq!(find_tickets(host, "by_rank")[2]["key"], key);
}

fn find_tickets(host: &Host, lookup: &str) -> Value {
    let page = wait::until("the index is complete", || {
        Some(get(host, &format!("/v1/find/ticket/{lookup}"))).filter(|page| page["complete"] == true)
    });
    let rows = page["rows"].as_array().unwrap().iter();
    rows.map(|found| json!({ "key": found["key"], "row": found["row"] }))
        .collect()
}

fn call(host: &Host, path: &str, args: Value) -> Reply {
    host.client().call(path, &args.to_string())
}

fn read(host: &Host, path: &str) -> Value {
    get(host, &format!("/v1/grains/{path}"))
}

/// Sends a message to `TYPE/KEY/METHOD`, and returns the grain's dead letters once the host has finished with it.
fn deliver(host: &Host, path: &str, args: Value) -> Value {
    send(host, &courier::send(path, args)).expect(202);
    settled(host, path.rsplit_once('/').unwrap().0)
}

/// A grain's dead letters, once it has no pending message.
fn settled(host: &Host, grain: &str) -> Value {
    courier::until_drained(host, grain);
    courier::effects(host, grain)["dead_letters"].take()
}

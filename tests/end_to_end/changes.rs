//! Deploys and rollbacks of several types as one, their checks, and their history.

use granary_tests::cli::granary;
use granary_tests::traders::{counts, deploy, deploy_request, revision_of, revisions, rollback_request, trade};
use granary_tests::{Client, Host, Request, built, releases, wait};
use serde_json::json;

/// A host on which `trader-2` has followed `trader-1`.
fn start() -> Host {
    let host = Host::start();
    deploy(&host, "trader-1");
    deploy(&host, "trader-2");
    host
}

fn deploy_two(host: &Host, modules: [&[u8]; 2], query: &str) -> granary_tests::Reply {
    let path = format!(
        "/v1/deploys?modules=left:{},right:{}{query}",
        modules[0].len(),
        modules[1].len()
    );
    host.client().send(&Request::new("POST", path).body(modules.concat()))
}

#[test]
fn one_refused_type_keeps_all_from_switching() {
    let host = start();
    let revised = releases::revised(&built::module_bytes("trader-2"), 1);
    let refusal = deploy_two(&host, [&revised, b"no module"], "").problem(422, "bad_module");
    assert!(
        refusal["detail"].as_str().unwrap().starts_with("`right`: "),
        "{refusal}"
    );

    let older = built::module_bytes("trader-1");
    let refusal = deploy_two(&host, [&revised, &older], "").problem(409, "breaking_change");
    assert_eq!(refusal["error"]["applied"], false);
    let removed = json!({ "name": "annotate", "detail": "`annotate` was removed", "allowed": false });
    assert_eq!(refusal["error"]["types"][1]["check"]["breaking"][0], removed);
    assert_eq!(revisions(&host), [2, 2]);

    deploy_two(&host, [&revised, &older], "&allow=right.annotate,left.remind").problem(409, "breaking_change");
    deploy_two(&host, [&revised, &older], "&allow=right.annotate,right.remind").expect(200);
    assert_eq!(revisions(&host), [3, 3]);
}

#[test]
fn an_invalid_request_is_told_what_is_wrong() {
    let host = Host::start();
    for (query, expected) in [
        ("", "`modules` is required"),
        ("modules=left", "expected TYPE:BYTES"),
        ("modules=left:x", "expected a whole number"),
        ("modules=left:2,left:2", "given twice"),
        (
            "modules=left:2,right:3",
            "the body has 4 bytes, but the lengths in `modules` add up to 5",
        ),
        ("modules=left:4&allow=take", "expected TYPE.NAME"),
    ] {
        let request = Request::new("POST", format!("/v1/deploys?{query}")).body("abcd");
        let refusal = host.client().send(&request).problem(400, "bad_arguments");
        assert!(refusal["detail"].as_str().unwrap().contains(expected), "{refusal}");
    }
}

#[test]
fn the_history_lists_deploys_and_a_rollback_undoes_the_last_as_a_whole() {
    let mut host = start();
    let current = built::module_bytes("trader-2");
    let report = deploy_two(&host, [&releases::revised(&current, 1), &current], "").value();
    assert_eq!(
        [&report["types"][0]["changed"], &report["types"][1]["changed"]],
        [true, false]
    );
    assert_eq!(revisions(&host), [3, 2]);

    granary(&host, &["rollback"]).ok();
    assert_eq!(revisions(&host), [2, 2]);
    host.kill();
    host.start_again();
    let listed = granary(&host, &["deploys"]);
    let lines = listed.ok().lines().map(|line| match line.trim().split_once(" (") {
        Some((revision, rest)) => format!("{revision}{}", rest.split_once(')').unwrap().1),
        None => line[..6].to_owned(),
    });
    let expected = [
        "deploy",
        "left revision 3: rolled back",
        "deploy",
        "left revision 2: current",
        "right revision 2: current",
        "deploy",
        "left revision 1: replaced",
        "right revision 1: replaced",
    ];
    assert_eq!(Vec::from_iter(lines), expected);

    let repeated = Request::new("POST", "/v1/deploys/rollback?types=left:3");
    host.client().send(&repeated).problem(409, "no_revision");
    granary(&host, &["rollback"]).ok();
    assert_eq!(revisions(&host), [1, 1]);
    let first = granary(&host, &["rollback"]);
    assert!(first.expect(1).stderr.contains("no earlier revision"), "{first:?}");
}

#[test]
fn slow_a_rollback_drops_the_fields_that_its_deploy_added_and_says_so() {
    let host = start();
    host.client().send(&trade("left", "a", "trade")).expect(200);
    let dropped = "the data in `notes` would be dropped from 1 of 1, such as right/stock-a";
    let tried = granary(&host, &["rollback", "--dry-run"]);
    assert!(tried.ok().contains(dropped), "{tried:?}");
    assert_eq!(revisions(&host), [2, 2]);

    let done = granary(&host, &["rollback", "--now"]);
    assert!(done.expect(0).stderr.contains(dropped), "{done:?}");
    assert_eq!(revision_of(&host.client().fetch("/v1/grains/right/stock-a/counts")), 1);
    assert_eq!(counts(&host, "left", "a"), (1, 1));
}

#[test]
fn slow_one_type_is_not_rolled_back_from_under_another_that_may_call_it() {
    let host = Host::start();
    let deploy_as = |guest: &str| {
        // The module names its own type, as a generated client does.
        let module = built::module_bytes(guest);
        let path = format!("/v1/deploys?modules=left:{0},trader-2:{0}", module.len());
        host.client()
            .send(&Request::new("POST", path).body(module.repeat(2)))
            .expect(200);
    };
    deploy_as("trader-1");
    deploy_as("trader-2");
    let refused = granary(&host, &["rollback", "trader-2"]);
    let said = &refused.expect(1).stderr;
    assert!(
        said.contains("`annotate` was removed, and revision 2 of `left` may use it"),
        "{said}"
    );
    assert!(said.contains("--allow trader-2.annotate,trader-2.remind"), "{said}");

    granary(
        &host,
        &["rollback", "trader-2", "--allow=trader-2.annotate,trader-2.remind"],
    )
    .ok();
}

#[test]
fn pending_work_that_would_not_fit_stops_a_deploy_and_a_rollback() {
    let mut host = start();
    for key in ["a", "b"] {
        host.client()
            .call(&format!("left/{key}/remind"), r#"["right"]"#)
            .expect(200);
    }
    granary(&host, &["deliveries", "pause", "left/b"]).ok();
    host.kill();
    host.start_again();

    let report = host.client().send(&rollback_request("&dry_run=true")).value();
    let work = |at: usize| {
        let work = &report["types"][at]["check"]["pending"][0];
        json!([work["method"], work["messages"], work["schedules"]])
    };
    assert_eq!(
        [work(0), work(1)],
        [json!(["annotate", 0, 2]), json!(["annotate", 2, 0])]
    );
    let refused = granary(&host, &["rollback"]);
    let said = &refused.expect(1).stderr;
    assert!(
        said.contains("pending work for `annotate` would no longer fit: 2 schedules"),
        "{said}"
    );
    host.client().roll_back("right").problem(409, "breaking_change");

    let allowed = "&allow=left.annotate,left.remind,right.annotate,right.remind";
    host.client()
        .send(&deploy_request("trader-1", allowed))
        .problem(409, "breaking_change");
    let older = built::module("trader-1");
    let dry_run = [
        "deploy",
        older.to_str().unwrap(),
        "--type=right",
        "--allow-breaking",
        "--dry-run",
    ];
    assert!(
        granary(&host, &dry_run)
            .expect(1)
            .stdout
            .contains("2 messages, such as for right/")
    );
    assert_eq!(revisions(&host), [2, 2]);

    let done = granary(&host, &["rollback", "--allow-dead-letters"]);
    assert!(done.expect(0).stderr.contains("2 messages"), "{done:?}");
    assert_eq!(revisions(&host), [1, 1]);
}

/// Rolls back while `trade_separately` of `trader-2` waits between its `take` and its `annotate`.
fn overtake(host: &Host, key: &str, begin: impl FnOnce(&mut Client)) -> Client {
    let mut caller = host.client();
    begin(&mut caller);
    let taken = || {
        host.client()
            .fetch(&format!("/v1/grains/right/stock-{key}/counts"))
            .value()[1]
            .as_u64()
    };
    wait::until("the turn has begun", || taken().filter(|taken| *taken > 0));
    host.client().send(&rollback_request("")).expect(200);
    host.client().call("right/gate/take", "[1]").expect(200);
    caller
}

#[test]
fn a_keyed_call_that_a_rollback_overtakes_runs_again_without_repeating_its_calls() {
    let host = start();
    let request = trade("left", "a", "trade_separately").header("idempotency-key", "k");
    let reply = overtake(&host, "a", |caller| caller.write(&request).unwrap())
        .read()
        .unwrap();
    assert_eq!((reply.integer(), revision_of(&reply)), (1, 1));
    assert_eq!(counts(&host, "left", "a"), (1, 1));
}

#[test]
fn slow_it_fails_if_the_older_code_would_make_other_calls() {
    let host = start();
    let request = trade("left", "dear", "trade_separately").header("idempotency-key", "k");
    let reply = overtake(&host, "dear", |caller| caller.write(&request).unwrap())
        .read()
        .unwrap();
    reply.problem(409, "partly_applied");
    assert_eq!(counts(&host, "left", "dear"), (0, 2));
}

#[test]
fn slow_a_call_without_a_key_that_has_changed_another_grain_does_not_run_again() {
    let host = start();
    let request = trade("left", "a", "trade_separately");
    let reply = overtake(&host, "a", |caller| caller.write(&request).unwrap())
        .read()
        .unwrap();
    assert_eq!(reply.json()["code"], "unknown_method");
    assert_eq!(counts(&host, "left", "a").1, 1);
}

#[test]
fn slow_a_message_that_a_rollback_overtakes_is_retried() {
    let host = start();
    let send = Request::new("POST", "/v1/send/left/a/trade_separately").body(r#"["right"]"#);
    overtake(&host, "a", |caller| assert!(caller.send(&send).status < 300));
    wait::until_equal("the message has run", (1, 1), || counts(&host, "left", "a"));
    assert_eq!(
        host.client().fetch("/v1/dead-letters").value()["dead_letters"],
        json!([])
    );
}

#[test]
fn a_token_changes_and_sees_only_its_own_types() {
    let tokens = tempfile::NamedTempFile::new().unwrap();
    let lines = "left 0123456789abcdef deploy:left\nall fedcba9876543210 deploy\nread 00112233aabbccdd read\n";
    std::fs::write(tokens.path(), lines).unwrap();
    let host = Host::start_with(&["--token-file", tokens.path().to_str().unwrap()]);
    let with = |token: &str, request: Request<'_>| {
        host.client()
            .send(&request.header("authorization", &format!("Bearer {token}")))
    };
    with("fedcba9876543210", deploy_request("trader-1", "")).expect(200);
    for token in ["0123456789abcdef", "00112233aabbccdd"] {
        with(token, deploy_request("trader-2", "")).problem(403, "forbidden");
        with(token, rollback_request("")).problem(403, "forbidden");
    }
    let history = with("0123456789abcdef", Request::new("GET", "/v1/deploys")).value();
    assert_eq!(history["deploys"][0]["revisions"].as_array().unwrap().len(), 1);
    let partial = granary(&host, &["rollback", "--token", "0123456789abcdef"]);
    assert!(partial.expect(1).stderr.contains("does not cover"), "{partial:?}");
}

#[test]
fn slow_a_grain_without_a_write_since_its_migration_can_be_rolled_back() {
    let host = Host::start();
    host.client()
        .deploy("shape", &built::module_bytes("shape-1"))
        .expect(201);
    host.client().call("shape/a/add", "[5]").expect(200);
    let module = built::module("shape-2");
    granary(&host, &["deploy", module.to_str().unwrap(), "--type=shape", "--now"]).ok();
    assert!(
        granary(&host, &["rollback", "--now"])
            .ok()
            .contains("moved 1, failed 0")
    );
}

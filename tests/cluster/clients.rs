//! One list of scenarios for the Rust client, the Python client in both styles, and the TypeScript client.
//!
//! Each client has a driver that takes the same operations as JSON (`driver.rs`), and a wallet of its own. `typed.rs` has
//! what only one language has, `uploads.rs` the scenarios for files, and `direct.rs` those for direct calls.

mod direct;
mod driver;
mod guides;
mod proxy;
mod rust;
mod typed;
mod uploads;

use std::net::TcpListener;
use std::time::SystemTime;

use granary_tests::keys::{Keys, user_flags};
use granary_tests::{Cluster, Host, Request, port, wait};
use serde_json::{Value, json};

use self::driver::{Driver, Language, has_interpreters};
use self::proxy::Proxy;

fn host_with(flags: &[&str]) -> Host {
    let host = Host::start_with(flags);
    host.deploy("wallet");
    host
}

fn connect(urls: &[String]) -> Vec<Driver> {
    Driver::all(&json!({"urls": urls}))
}

fn balance(host: &Host, client: &Driver) -> i64 {
    host.served(&format!("wallet/{}/balance", client.name), "[]").integer()
}

fn deposit(amount: i64) -> Value {
    json!({"op": "call", "method": "deposit", "args": {"amount": amount}})
}

/// An operation with further fields.
fn with(mut operation: Value, fields: &Value) -> Value {
    let all = operation.as_object_mut().unwrap();
    all.extend(fields.as_object().unwrap().clone());
    operation
}

#[test]
fn the_rust_client_passes_all_scenarios() {
    let host = host_with(&[]);
    typed::the_rust_client_has_the_grain_crates_types_and_is_send(&host);
    run_scenarios(&host, Language::Rust);
}

#[test]
fn the_python_clients_pass_all_scenarios() {
    if has_interpreters() {
        run_scenarios(&host_with(&[]), Language::Python);
    }
}

#[test]
fn the_typescript_client_passes_all_scenarios() {
    if has_interpreters() {
        run_scenarios(&host_with(&[]), Language::TypeScript);
    }
}

/// Runs the scenarios that need nothing but one host with the default settings.
fn run_scenarios(host: &Host, language: Language) {
    calls_return_values_and_errors(host, language);
    a_request_whose_reply_is_lost_takes_effect_once(host, language);
    committed_covers_all_attempts(host, language);
    hosts_that_refuse_connections_or_never_answer_are_passed_over(host, language);
    short_timeouts_do_not_keep_a_client_on_a_silent_host(host, language);
    messages_are_stored_and_tasks_are_awaited_and_cancelled(host, language);
    lookups_page_find_one_and_stay_live(host, language);
    counts_stay_live_and_lists_load_more(host, language);
    streams_report_failures_and_gaps_and_then_continue(host, language);
    uploads::run_scenarios(host, language);
}

fn calls_return_values_and_errors(host: &Host, language: Language) {
    for mut client in language.connect(&[host.url()]) {
        assert_eq!(client.ok(&deposit(5)), 5);
        let withdraw = |amount: Value| json!({"op": "call", "method": "withdraw", "args": {"amount": amount}});
        let declined = client.fails(&withdraw(json!(7)), "guest_error", "no");
        assert_eq!(declined["error"], json!({"Missing": {"amount": 2}}));
        client.fails(&withdraw(json!(-1)), "trap", "no");
        client.fails(&withdraw(json!("7")), "bad_arguments", "no");
        client.fails(&json!({"op": "call", "method": "steal"}), "unknown_method", "no");

        let own = json!({"idempotency_key": "order-17"});
        assert_eq!(client.ok(&with(deposit(1), &own)), 6);
        assert_eq!(client.ok(&with(deposit(1), &own)), 6);
        client.fails(&with(deposit(2), &own), "idempotency_mismatch", "no");
        assert_eq!(balance(host, &client), 6);

        for key in ["a/b?c#d", "100%", "ü 漢 \u{2028}😀", ".", "..", "+&="] {
            assert_eq!(client.ok(&json!({"op": "call", "key": key, "method": "key"})), key);
        }
        client.fails(&with(deposit(1), &json!({"key": ""})), "bad_arguments", "no");
    }
}

fn a_request_whose_reply_is_lost_takes_effect_once(host: &Host, language: Language) {
    let proxy = Proxy::start(host.address());
    for mut client in language.connect(&[proxy.url()]) {
        proxy.lose(2);
        assert_eq!(client.ok(&deposit(5)), 5);
        proxy.lose(2);
        client.ok(&with(deposit(10), &json!({"op": "send"})));
        proxy.lose(2);
        let id = client.ok(&json!({"op": "start", "method": "pay", "args": {"amount": 3}}));
        proxy.lose(0);
        let tasks = host.client().fetch(&format!("/v1/tasks/wallet/{}", client.name)).json();
        assert_eq!(tasks["tasks"].as_array().unwrap().len(), 1, "{tasks}");
        // Messages run in order, so a second copy of the first would come before this one.
        client.ok(&with(deposit(100), &json!({"op": "send"})));
        wait::until_equal("the messages have run", 115, || balance(host, &client));
        client.ok(&json!({"op": "call", "method": "approve", "args": {"yes": true}}));
        assert_eq!(client.ok(&json!({"op": "result", "id": id})), 112);
    }
}

fn committed_covers_all_attempts(host: &Host, language: Language) {
    let proxy = Proxy::start(host.address());
    for mut client in language.connect(&[proxy.url()]) {
        // A socket may still be waiting to reconnect after the last client's turn.
        client.ok(&json!({"op": "call", "method": "balance"}));
        proxy.lose(1);
        client.fails(&with(deposit(1), &json!({"retry": false})), "disconnected", "unknown");
        assert_eq!(balance(host, &client), 1);

        // The first attempt that is sent commits, and all later ones are refused before they are sent.
        proxy.lose_and_close();
        let lost = client.times_out_until(&deposit(10), |error| error["committed"] == "unknown");
        wait::until_equal("the attempt has committed", 11, || balance(host, &client));
        proxy.until_closed();
        let (key, briefly) = (json!({"idempotency_key": lost["key"]}), json!({"timeout_ms": 300}));
        client.fails(&with(deposit(100), &briefly), "deadline", "no");
        // A repeat that reaches no host must not claim that nothing has happened.
        client.fails(&with(with(deposit(10), &key), &briefly), "deadline", "unknown");

        proxy.reopen();
        assert_eq!(client.ok(&with(deposit(10), &key)), 11);
        assert_eq!(balance(host, &client), 11);
    }
}

#[test]
fn slow_calls_streams_and_tasks_continue_when_their_host_is_killed() {
    const DEPOSITS: i64 = 30;
    let mut cluster = Cluster::start(3);
    cluster.deploy("wallet");
    let mut clients = connect(&Vec::from_iter(cluster.hosts.iter().map(Host::url)));
    let mut tasks = Vec::new();
    for client in &mut clients {
        client.ok(&json!({"op": "subscribe", "stream": "events", "topic": "deposits"}));
        client.ok(&json!({"op": "watch", "stream": "values", "method": "balance"}));
        tasks.push(client.ok(&json!({"op": "start", "method": "pay", "args": {"amount": DEPOSITS}})));
    }
    // The grain of every other client is on the host that dies.
    for (at, client) in clients.iter().enumerate() {
        cluster
            .migrate(0, &format!("wallet/{}", client.name), at % 2)
            .expect(200);
    }
    for count in 1..=DEPOSITS {
        clients.iter_mut().for_each(|client| client.begin(&deposit(1)));
        if count == DEPOSITS / 2 {
            cluster.hosts[0].kill();
        }
        for client in &mut clients {
            assert_eq!(client.finish(), json!({"value": count}), "{}", client.name);
        }
    }
    for (client, id) in clients.iter_mut().zip(tasks) {
        for count in 1..=DEPOSITS {
            assert_eq!(client.next("events")["data"], json!({"amount": 1, "balance": count}));
        }
        client.until("values", &json!(DEPOSITS));
        client.ok(&json!({"op": "call", "method": "approve", "args": {"yes": true}}));
        assert_eq!(client.ok(&json!({"op": "result", "id": id})), 0);
        client.until("values", &json!(0));
    }
}

fn hosts_that_refuse_connections_or_never_answer_are_passed_over(host: &Host, language: Language) {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let urls = [port::own(), silent.local_addr().unwrap(), host.address()].map(|address| format!("http://{address}"));
    let mut clients = language.start(&json!({"urls": urls, "attempt_timeout_ms": 2000}));
    for expected in [1, 2] {
        clients.iter_mut().for_each(|client| client.begin(&deposit(1)));
        for client in &mut clients {
            assert_eq!(client.finish(), json!({"value": expected}), "{}", client.name);
        }
    }
}

/// Each request's time is up while its first host is still silent.
fn short_timeouts_do_not_keep_a_client_on_a_silent_host(host: &Host, language: Language) {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut clients =
        language.connect(&[silent.local_addr().unwrap(), host.address()].map(|address| format!("http://{address}")));
    for client in &mut clients {
        wait::until("a call succeeds", || {
            client.begin(&with(deposit(1), &json!({"timeout_ms": 1000})));
            client.finish().get("value").cloned()
        });
    }
}

#[test]
fn slow_an_expired_token_is_replaced_and_streams_resume() {
    let keys = Keys::generate();
    let host = host_with(&user_flags("--users-public-key", &keys.path("public.pem")));
    let now = || SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let token = |expires: u64| keys.token(json!({"sub": "ann", "exp": expires}));
    let (expired, lasting) = (token(now() - 10), token(now() + 3600));

    for mut client in Driver::all(&json!({"urls": [host.url()], "tokens": [expired], "is_fixed": true})) {
        client.fails(&deposit(1), "unauthenticated", "no");
        assert_eq!(balance(&host, &client), 0);
    }

    // Each source returns these in turn, and then stays with the last.
    let mut clients = Driver::all(&json!({"urls": [host.url()], "tokens": [lasting]}));
    let expires = now() + 4;
    for client in &mut clients {
        let tokens = [&expired, &token(expires), &lasting];
        client.ok(&json!({"op": "connect", "urls": [host.url()], "tokens": tokens}));
        client.ok(&json!({"op": "subscribe", "stream": "events", "topic": "deposits"}));
        assert_eq!(client.ok(&deposit(1)), 1);
        client.fails(
            &json!({"op": "call", "method": "key", "retry": false}),
            "forbidden",
            "no",
        );
    }
    wait::until("the token has expired", || (now() > expires).then_some(()));
    for client in &mut clients {
        host.served(&format!("wallet/{}/deposit", client.name), "[1]");
        for count in 1..=2 {
            assert_eq!(client.next("events")["data"]["balance"], count);
        }
        assert_eq!(client.ok(&deposit(1)), 3);
        assert_eq!(client.next("events")["data"]["balance"], 3);
    }
}

#[test]
fn a_private_certificate_authority_is_trusted_only_when_it_is_named() {
    let keys = Keys::generate();
    let certificate = keys.path("cert.pem");
    let host = host_with(&["--tls-cert", &certificate, "--tls-key", &keys.path("key.pem")]);
    for mut client in connect(&[host.url()]) {
        client.fails(&with(deposit(1), &json!({"timeout_ms": 500})), "deadline", "no");
    }
    for mut client in Driver::all(&json!({"urls": [host.url()], "ca_file": certificate})) {
        client.ok(&json!({"op": "watch", "stream": "values", "method": "balance"}));
        assert_eq!(client.ok(&deposit(1)), 1);
        client.until("values", &json!(1));
    }
}

fn messages_are_stored_and_tasks_are_awaited_and_cancelled(host: &Host, language: Language) {
    for mut client in language.connect(&[host.url()]) {
        client.ok(&with(deposit(1000), &json!({"op": "send", "delay_ms": 3_600_000})));
        client.ok(&with(deposit(10), &json!({"op": "send"})));
        wait::until_equal("the message without a delay has run", 10, || balance(host, &client));
        client.fails(&json!({"op": "send", "method": "steal"}), "unknown_method", "no");

        let pay = json!({"op": "start", "method": "pay", "args": {"amount": 4}});
        let approve = |yes| json!({"op": "call", "method": "approve", "args": {"yes": yes}});
        let id = client.ok(&pay);
        assert_eq!(client.ok(&json!({"op": "status", "id": id})), "waiting");
        client.ok(&approve(false));
        let declined = client.fails(&json!({"op": "result", "id": id}), "guest_error", "yes");
        assert_eq!([&declined["error"], &declined["task"]], [&json!("Declined"), &id]);

        let id = client.ok(&pay);
        client.ok(&json!({"op": "cancel", "id": id}));
        client.fails(&json!({"op": "result", "id": id}), "cancelled", "yes");

        // A call waits for the task's end. If it gives up, the task goes on and can be found again.
        let call = with(pay.clone(), &json!({"op": "call", "idempotency_key": "late"}));
        let late = client.times_out_until(&call, |error| error["task"].is_string());
        assert_eq!(late["committed"], "unknown");
        // The key may expire while the task runs, so a repeat under it could start a second one.
        assert_eq!(late["key"], Value::Null);
        client.begin(&json!({"op": "result", "id": late["task"]}));
        host.served(&format!("wallet/{}/approve", client.name), "[true]");
        assert_eq!(client.finish(), json!({"value": 6}));
        client.fails(&with(deposit(0), &json!({"op": "start"})), "bad_arguments", "yes");
    }
}

fn lookups_page_find_one_and_stay_live(host: &Host, language: Language) {
    let open = |key: &str, owner: Value, amount: i64| {
        host.served(
            &format!("wallet/{key}/open"),
            &json!([owner, format!("no. {key}")]).to_string(),
        );
        host.served(&format!("wallet/{key}/deposit"), &format!("[{amount}]"));
    };
    (1..=5).for_each(|at| open(&format!("w{at}"), json!("a&b"), at));
    for (round, mut client) in (1..).zip(language.connect(&[host.url()])) {
        let lookup = |op, lookup: Value| json!({"op": op, "index": "by_owner", "lookup": lookup, "stream": op});
        let mut paged = json!({"equals": ["a&b"], "gte": 2, "order": "desc", "limit": 3});
        let first = client.ok(&lookup("find", paged.clone()));
        assert_eq!(first["keys"], json!(["w5", "w4", "w3"]));
        paged["cursor"] = first["cursor"].clone();
        assert_eq!(
            client.ok(&lookup("find", paged)),
            json!({"keys": ["w2"], "cursor": null})
        );
        assert_eq!(
            client.ok(&lookup("all", json!({"equals": ["a&b"], "lt": 3}))),
            json!(["w1", "w2"])
        );
        client.fails(&lookup("find", json!({"cursor": "?"})), "bad_cursor", "no");

        let one = |number: &str| json!({"op": "one", "index": "by_number", "values": [number]});
        let row = json!({"owner": "a&b", "number": "no. w3", "balance": 3});
        assert_eq!(client.ok(&one("no. w3")), json!({"key": "w3", "row": row}));
        assert_eq!(client.ok(&one("no. w9")), Value::Null);
        let taken = json!({"op": "call", "method": "open", "args": {"number": "no. w3"}});
        assert_eq!(client.fails(&taken, "duplicate", "no")["error"]["holder"], "w3");

        client.ok(&lookup("watch_list", json!({"equals": [null], "gte": round})));
        assert_eq!(client.next("watch_list"), json!([]));
        open(&format!("n{round}"), Value::Null, round);
        client.until("watch_list", &json!([format!("n{round}")]));
    }
}

fn counts_stay_live_and_lists_load_more(host: &Host, language: Language) {
    for mut client in language.connect(&[host.url()]) {
        let owner = client.name.clone();
        let open = |number: i64| {
            let key = format!("{owner}-{number}");
            host.served(&format!("wallet/{key}/open"), &json!([owner, key]).to_string());
        };
        let keys = |count: i64| Value::from_iter((1..=count).map(|number| format!("{owner}-{number}")));
        let counted = |count, more| json!({"count": count, "more": more, "complete": true, "missing": []});
        let lookup = |op, limit: u32| {
            let lookup = json!({"equals": [owner], "limit": limit});
            json!({"op": op, "index": "by_owner", "lookup": lookup, "stream": op})
        };
        (1..=3).for_each(open);
        assert_eq!(client.ok(&lookup("count", 10_000)), counted(3, false));
        assert_eq!(client.ok(&lookup("count", 2)), counted(2, true));
        client.fails(&lookup("count", 10_001), "bad_arguments", "no");
        client.ok(&lookup("watch_count", 10));
        assert_eq!(client.next("watch_count"), counted(3, false));

        client.ok(&lookup("watch_list", 1));
        assert_eq!(client.next("watch_list"), keys(1));
        let load_more = |rows: u32| json!({"op": "load_more", "stream": "watch_list", "rows": rows});
        assert_eq!(client.ok(&load_more(1)), true);
        assert_eq!(client.next("watch_list"), keys(2));
        assert_eq!(client.ok(&load_more(5000)), true);
        assert_eq!(client.next("watch_list"), keys(3));
        assert_eq!(client.ok(&load_more(1)), false);
        open(4);
        assert_eq!(client.next("watch_list"), keys(4));
        assert_eq!(client.next("watch_count"), counted(4, false));
    }
}

fn streams_report_failures_and_gaps_and_then_continue(host: &Host, language: Language) {
    for mut client in language.connect(&[host.url()]) {
        let label = "a\n\u{2028}&%\"";
        client.ok(&json!({"op": "watch", "stream": "left", "method": "left", "args": {"label": label, "from": 5}}));
        let next = |stream| json!({"op": "next", "stream": stream});
        assert_eq!(
            client.fails(&next("left"), "guest_error", "no")["error"]["Missing"]["amount"],
            5
        );
        client.ok(&deposit(7));
        assert_eq!(client.next("left"), format!("{label}2"));

        client.ok(&deposit(1));
        let subscribe =
            |stream, cursor| json!({"op": "subscribe", "stream": stream, "topic": "deposits", "cursor": cursor});
        client.ok(&subscribe("all", json!("start")));
        let cursor = client.next("all")["cursor"].clone();
        client.ok(&subscribe("later", cursor));
        assert_eq!(client.next("later")["data"]["balance"], 8);

        let delete = Request::new("DELETE", format!("/v1/grains/wallet/{}", client.name));
        assert!(host.client().send(&delete).status < 300);
        client.ok(&deposit(3));
        client.fails(&next("later"), "gap", "no");
        assert_eq!(client.next("later")["data"]["balance"], 3);

        client.fails(
            &json!({"op": "watch", "stream": "wrong", "method": "steal"}),
            "unknown_method",
            "no",
        );
    }
}

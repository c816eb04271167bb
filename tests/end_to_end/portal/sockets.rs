//! WebSockets that a handler has accepted.

use std::io::Write;
use std::time::Duration;

use granary_tests::portal::{Peer, app, read, refuses_or_closes_for_another_state, until_logged, with_another_state};
use granary_tests::streams::redeploy;
use granary_tests::{Host, Request, cli, wait};
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::frame::Frame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Data, OpCode};

use super::{RATES, rust_host};

pub(super) const SCENARIOS: [fn(&Host); 8] = [
    messages,
    document,
    rooms,
    closing,
    traps,
    calls_near_a_trap,
    bad_input,
    deletion,
];
const MESSAGE_LIMIT: usize = 2 << 20;
const SMALL_MEMORY: [&str; 6] = [
    "--http-memory",
    "4MiB",
    "--http-body-limit",
    "1MiB",
    "--http-module-limit",
    "2MiB",
];

#[test]
fn sockets_carry_messages_and_end_with_their_hook() {
    let (mut host, _key) = rust_host(&RATES);
    SCENARIOS.iter().for_each(|scenario| scenario(&host));
    survive_a_deploy(&host, || redeploy(&mut host.client(), "portal"));
    are_closed_after_a_crash(&mut host);
    let file = with_another_state();
    let deploy = ["deploy", file.path().to_str().unwrap()];
    refuses_or_closes_for_another_state(&host, |flags| cli::granary(&host, &[&deploy, flags].concat()));
}

fn messages(host: &Host) {
    let mut peer = Peer::try_open(host, "/socket/echo", &[("sec-websocket-protocol", "other, chat")]).unwrap();
    assert_eq!(
        (peer.protocol.take().as_deref(), peer.text().as_str()),
        (Some("chat"), "hello ")
    );
    let bytes = Vec::from_iter((0..=255).cycle().take(MESSAGE_LIMIT));
    let texts = ["", " a\r\n\0\"ü🌾\u{2028} ", &"ü".repeat(100_001)].map(Message::text);
    for message in texts
        .into_iter()
        .chain([Message::binary(Vec::new()), Message::binary(bytes)])
    {
        peer.socket.send(message.clone()).unwrap();
        assert!(peer.receive() == message, "{} bytes", message.len());
    }
    let turns = || host.metric("granary_turns_total").unwrap();
    let (before, numbers) = (turns(), Vec::from_iter((0..1000).map(|number| number.to_string())));
    peer.send(&Vec::from_iter(numbers.iter().map(String::as_str)));
    assert_eq!(Vec::from_iter(numbers.iter().map(|_| peer.text())), numbers);
    assert!(turns() - before < 1000.0, "messages that wait share a turn");
    assert_eq!(read(host, "echo", "messages"), 1005);
}

/// A new client of y-websocket gets its whole document in one message, and others right after it.
fn document(host: &Host) {
    let mut peer = Peer::join(host, "document", "");
    peer.send(&[&format!("zeros:{}", 10 << 20), "next"]);
    assert!(peer.receive() == Message::binary(vec![0; 10 << 20]));
    assert_eq!(peer.text(), "next");
}

fn rooms(host: &Host) {
    let mut ann = Peer::join(host, "room", "ann");
    assert_eq!(ann.ask("all:early"), "early");
    let (mut bob, mut other) = (Peer::join(host, "room", "bob"), Peer::join(host, "other", "eve"));
    assert_eq!(
        [ann.ask("count"), ann.ask("count"), bob.ask("count")],
        ["ann 1", "ann 2", "bob 1"]
    );
    ann.send(&["others:one"]);
    assert_eq!(bob.text(), "one");
    host.client().call("portal/room/announce", r#"["two"]"#).expect(200);
    assert_eq!(
        [ann.text(), bob.text(), bob.ask("list"), other.ask("list")],
        ["two", "two", "2", "1"]
    );
    assert_eq!(ann.ask("who"), "anonymous");
}

fn closing(host: &Host) {
    let join = |name| Peer::join(host, "closing", name);
    join("polite").close(4001, "done");
    drop(join("rude"));
    let mut asked = join("asked");
    asked.send(&["close", "unheard"]);
    assert_eq!(asked.closed(), (4000, "bye".into()));
    let mut refused = join("refused");
    refused.send(&["error"]);
    assert_eq!(refused.closed(), (1011, "no thanks".into()));
    join("stubborn").close(1000, "");
    assert_eq!(
        Peer::try_open(host, "/socket/closing?name=unwanted&refuse", &[]).unwrap_err(),
        403
    );
    assert_eq!(
        Peer::try_open(host, "/socket/closing?name=forgotten&forget", &[]).unwrap_err(),
        200
    );
    wait::until("the mistake is logged", || {
        let log = cli::granary(host, &["logs", "portal/closing"]);
        log.ok().contains("but returned another response").then_some(())
    });
    let log = [
        "forgotten 1006 the handler has returned another response",
        "polite 4001 done",
        "rude 1006 ",
        "asked 4000 bye",
        "refused 1011 no thanks",
        "unwanted 1006 ",
    ];
    until_logged(host, "closing", &log);
    let mut last = join("last");
    wait::until_equal("a socket whose hook traps is gone too", "1".to_owned(), || {
        last.ask("list")
    });
    assert_eq!(read(host, "closing", "log").as_array().unwrap().len(), log.len());
}

fn traps(host: &Host) {
    let (mut culprit, mut bystander) = (
        Peer::join(host, "traps", "culprit"),
        Peer::join(host, "traps", "bystander"),
    );
    culprit.send(&["count", "add", "trap", "add"]);
    bystander.send(&["count", "count"]);
    assert_eq!([culprit.text(), culprit.text()], ["culprit 1", "1"]);
    assert_eq!(culprit.closed(), (1011, "trap".into()));
    assert_eq!([bystander.text(), bystander.text()], ["bystander 1", "bystander 2"]);
    wait::until_equal("its hook runs", 1, || {
        read(host, "traps", "log").as_array().unwrap().len()
    });
    // The frames before the trap have taken effect once, also in the other grain.
    assert_eq!(read(host, "traps", "messages"), 4);
    assert_eq!(bystander.ask("add"), "2");
}

/// Each `book` adds a billion and a random amount, so a second run would not be recognised as a repeat.
fn calls_near_a_trap(host: &Host) {
    let mut peer = Peer::join(host, "books", "ann");
    peer.send(&["count", "book:", "book:", "count", "count", "book:trap", "book:"]);
    assert_eq!([peer.text(), peer.text(), peer.text()], ["ann 1", "ann 2", "ann 3"]);
    assert_eq!(peer.closed().0, 1011);
    let sum = host.served("counter/books/get", "[]").value();
    assert_eq!(sum.as_u64().unwrap() / 1_000_000_000, 2, "the trap undoes its own call");
}

fn bad_input(host: &Host) {
    // Masked with zeros: a length above the limit, invalid UTF-8, and a reserved opcode.
    let too_long = [&[0x82, 0xff][..], &(MESSAGE_LIMIT as u64 + 1).to_be_bytes(), &[0; 4]].concat();
    for (bytes, code) in [
        (&too_long[..], 1009),
        (&[0x81, 0x81, 0, 0, 0, 0, 0xff], 1007),
        (&[0x83, 0x80, 0, 0, 0, 0], 1002),
    ] {
        let mut peer = Peer::join(host, "bad", "");
        peer.socket.get_mut().write_all(bytes).unwrap();
        assert_eq!(peer.closed().0, code);
    }
    let mut peer = Peer::join(host, "bad", "");
    peer.send(&[&"\u{1}".repeat(MESSAGE_LIMIT)]);
    assert_eq!(peer.closed().0, 1009);
    let made_up = format!("{0}{0}-{0}-{0}", "0".repeat(16));
    let plain = app(host).send(&Request::new("GET", "/socket/bad").header("granary-socket", &made_up));
    assert!((400..500).contains(&plain.status), "{}", plain.text());
    assert_eq!(Peer::try_open(host, "/anybody/bad", &[]).unwrap_err(), 200);
    assert_eq!(Peer::try_open(host, "/private_socket/bad", &[]).unwrap_err(), 401);
    host.client()
        .call("portal/bad/%23sockets", "[]")
        .problem(404, "unknown_method");
    assert_eq!(
        (read(host, "bad", "messages"), Peer::join(host, "bad", "").ask("who")),
        (0.into(), "anonymous".into())
    );
}

fn deletion(host: &Host) {
    let (mut ann, mut bob) = (Peer::join(host, "doomed", "ann"), Peer::join(host, "doomed", "bob"));
    ann.send(&["delete", "count"]);
    assert_eq!((ann.closed().0, bob.closed().0), (1001, 1001));
    assert_eq!(Peer::join(host, "doomed", "new").ask("list"), "1");
    assert_eq!(
        read(host, "doomed", "messages"),
        1,
        "no earlier socket has reached the new grain"
    );
}

pub(super) fn survive_a_deploy(host: &Host, deploy: impl FnOnce()) {
    let mut peer = Peer::join(host, "deployed", "ann");
    assert_eq!(peer.ask("count"), "ann 1");
    deploy();
    assert_eq!(peer.ask("count"), "ann 2");
    assert_eq!(host.client().fetch("/v1/grains/portal/deployed").value()["revision"], 2);
}

pub(super) fn are_closed_after_a_crash(host: &mut Host) {
    let mut peer = Peer::join(host, "crash", "ann");
    assert_eq!(peer.ask("count"), "ann 1");
    host.kill();
    host.start_again();
    until_logged(host, "crash", &["ann 1006 the host that had the connection is gone"]);
    assert_eq!(read(host, "crash", "messages"), 1);
}

#[test]
fn slow_an_idle_socket_keeps_no_grain_in_memory() {
    let (host, _key) = rust_host(&["--idle-timeout", "100ms"]);
    let mut peer = Peer::join(&host, "a", "ann");
    for expected in ["ann 1", "ann 2"] {
        wait::until_equal("the grain is evicted", false.into(), || {
            host.client().fetch("/v1/grains/portal/a").value()["resident"].take()
        });
        assert_eq!(peer.ask("count"), expected);
    }
}

#[test]
fn slow_clients_learn_why_their_socket_is_closed() {
    let (host, _key) = rust_host(&RATES);
    a_client_that_does_not_read_is_closed_and_holds_up_no_other(&host);
    a_client_that_pauses_still_gets_the_messages_before_the_close(&host);
    a_planned_restart_tells_clients_to_reconnect(&host);
}

fn a_client_that_does_not_read_is_closed_and_holds_up_no_other(host: &Host) {
    let (mut slow, mut quick) = (Peer::join(host, "a", "slow"), Peer::join(host, "a", "quick"));
    let text = "x".repeat(1 << 20);
    for _ in 0..30 {
        assert!(quick.ask(&format!("all:{text}")) == text);
    }
    assert_eq!(slow.closed(), (1008, "slow_client".into()));
    until_logged(host, "a", &["slow 1008 slow_client"]);
}

fn a_client_that_pauses_still_gets_the_messages_before_the_close(host: &Host) {
    let (mut peer, text) = (Peer::join(host, "b", "ann"), format!("last:{}", "x".repeat(1 << 20)));
    peer.send(&[&text]);
    until_logged(host, "b", &["ann 4000 bye"]);
    // The pause is the input. A host that had dropped the connection by now would answer the next frame with a reset.
    std::thread::sleep(Duration::from_millis(2500));
    peer.send(&["late"]);
    assert!(peer.text() == text);
    assert_eq!(peer.closed(), (4000, "bye".into()));
}

#[test]
fn slow_unfinished_messages_share_the_memory_for_bodies_and_give_it_back() {
    let (host, _key) = rust_host(&[&RATES[..], &SMALL_MEMORY].concat());
    let fragment = |kind, is_last| Message::Frame(Frame::message(vec![b'x'; 600 << 10], OpCode::Data(kind), is_last));
    let mut peers = Vec::from_iter((0..8).map(|_| Peer::join(&host, "a", "peer")));
    // Idle sockets hold nothing, whatever they have sent.
    for peer in &mut peers {
        peer.socket.send(fragment(Data::Text, true)).unwrap();
        assert_eq!((peer.text().len(), peer.ask("small")), (600 << 10, "small".into()));
    }
    for peer in &mut peers {
        peer.socket.send(fragment(Data::Text, false)).unwrap();
    }
    let is_refused = || read(&host, "a", "log").to_string().contains("peer 1013 overloaded");
    wait::until_equal("a socket finds no room", true, is_refused);
}

fn a_planned_restart_tells_clients_to_reconnect(host: &Host) {
    let mut peer = Peer::join(host, "c", "ann");
    host.restart();
    assert_eq!(peer.closed().0, 1012);
    wait::until_equal("its hook runs", 1, || read(host, "c", "log").as_array().unwrap().len());
    assert_eq!(Peer::join(host, "c", "again").ask("list"), "1");
}

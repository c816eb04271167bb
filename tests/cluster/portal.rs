//! WebSockets, webhooks and streamed responses whose grain is on another host, moves, or loses its host.

use granary_tests::mounts::APP;
use granary_tests::portal::{
    Peer, app, deliver, publish, read, refuses_or_closes_for_another_state, release, until_logged, webhook,
    with_another_state,
};
use granary_tests::secrets::Key;
use granary_tests::{Cluster, Request, cli, wait};
use serde_json::json;

fn start() -> (Cluster, Key) {
    let key = Key::of("a");
    let cluster = Cluster::start_with(3, &[&APP[..], &key.flags(), &["--users-rate", "100000"]].concat());
    cluster.deploy("counter");
    cluster.deploy("portal");
    publish(&cluster.hosts[0]);
    (cluster, key)
}

fn move_to(cluster: &Cluster, grain: &str, to: usize) {
    wait::until("the grain has moved", || {
        (cluster.migrate(to, grain, to).status == 200).then_some(())
    });
}

#[test]
fn sockets_lose_and_repeat_nothing_while_their_grain_moves_and_its_host_dies() {
    let (mut cluster, _key) = start();
    let [doomed, mut ann, mut bob] =
        [(0, "doomed"), (1, "ann"), (2, "bob")].map(|(at, name)| Peer::join(&cluster.hosts[at], "a", name));
    let mut sent = 0;
    let mut round = |disturb: &mut dyn FnMut()| {
        let numbers = sent + 1..=sent + 100;
        for number in numbers.clone() {
            ann.send(&["add", &format!("others:{number}")]);
            if number == sent + 50 {
                disturb();
            }
        }
        for number in numbers {
            assert_eq!([ann.text(), bob.text()], [number.to_string(), number.to_string()]);
        }
        sent += 100;
    };
    for to in [1, 2, 0] {
        round(&mut || move_to(&cluster, "portal/a", to));
    }
    // A call to a grain on that host could fail, and its hook would then close the socket.
    move_to(&cluster, "counter/a", 1);
    round(&mut || cluster.hosts[0].kill());
    until_logged(
        &cluster.hosts[1],
        "a",
        &["doomed 1006 the host that had the connection is gone"],
    );
    assert_eq!(
        (read(&cluster.hosts[2], "a", "messages"), bob.ask("list")),
        (800.into(), "2".into())
    );
    drop(doomed);
}

#[test]
fn slow_a_revision_with_another_state_closes_sockets_on_other_hosts() {
    let ((cluster, _key), file) = (start(), with_another_state());
    cluster.hosts[0].served("portal/changed/announce", r#"["x"]"#);
    move_to(&cluster, "portal/changed", 0);
    let (host, deploy) = (&cluster.hosts[1], ["deploy", file.path().to_str().unwrap()]);
    refuses_or_closes_for_another_state(host, |flags| cli::granary(host, &[&deploy, flags].concat()));
}

#[test]
fn slow_a_close_is_delivered_when_only_the_accepting_host_dies() {
    let (mut cluster, _key) = start();
    let _peer = Peer::join(&cluster.hosts[0], "a", "ann");
    move_to(&cluster, "portal/a", 1);
    cluster.hosts[0].kill();
    until_logged(
        &cluster.hosts[2],
        "a",
        &["ann 1006 the host that had the connection is gone"],
    );
}

#[test]
fn webhooks_visitors_and_responses_outlast_their_grains_host() {
    let (mut cluster, _key) = start();
    let hook = |age| webhook("stripe", "/stripe/a", ("a", age), &json!({}));
    deliver(&cluster.hosts[1], &hook(100));
    let visitor = app(&cluster.hosts[0])
        .send(&Request::new("POST", "/v1/visitors"))
        .value();
    let mut client = app(&cluster.hosts[2]);
    client.write(&Request::new("GET", "/download/a?wait")).unwrap();
    let mut lines = client.into_lines();
    assert!(lines.any(|line| line == "aaaa"));
    move_to(&cluster, "portal/a", 0);
    deliver(&cluster.hosts[0], &hook(50));

    cluster.hosts[0].kill();
    deliver(&cluster.hosts[2], &hook(0));
    assert_eq!(read(&cluster.hosts[1], "a", "log"), json!(["a"]));
    release(&cluster.hosts[1], "a");
    let rest = String::from_iter(lines);
    assert!(
        !rest.contains("aaaa") && rest.contains("bbbb") && rest.ends_with("cccc0"),
        "{rest}"
    );
    let me = Request::new("GET", "/me/a").header(
        "authorization",
        &format!("Bearer {}", visitor["token"].as_str().unwrap()),
    );
    assert_eq!(visitor["subject"], deliver(&cluster.hosts[1], &me).text());
}

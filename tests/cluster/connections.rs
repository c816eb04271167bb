//! Connections in typed calls: their IDs, and the hook that runs once when one ends.

use granary_tests::keys::{Keys, user_flags};
use granary_tests::streams::Socket;
use granary_tests::{Cluster, Host, wait};
use serde_json::{Value, json};

/// A client's socket, and the ID of its connection.
struct Tab {
    socket: Socket,
    id: Value,
}

impl Tab {
    fn open(host: &Host, token: &str, name: &str) -> Tab {
        let mut socket = Socket::open(host);
        socket.send(&json!({"op": "auth", "id": 0, "token": token}));
        socket.send(&json!({"op": "connect", "id": 1, "secret": format!("{name:-<16}")}));
        socket.expect("ok");
        let id = socket.expect("ok")["connection"].clone();
        assert!(id.is_string());
        Tab { socket, id }
    }

    /// Opens a tab that has called `seats/a`.
    fn seated(host: &Host, token: &str, name: &str) -> Tab {
        let mut tab = Tab::open(host, token, name);
        tab.sit();
        tab
    }

    fn sit(&mut self) {
        let reply = wait::until("the grain is available", || {
            self.socket.request("call", 2, "seats/a/sit", json!({}));
            Some(self.socket.receive()).filter(|reply| reply["error"]["retryable"] != true)
        });
        assert_eq!(
            (&reply["value"], &reply["connected"]),
            (&self.id, &json!(true)),
            "{reply}"
        );
    }

    fn ask(&mut self, op: &str) {
        self.socket
            .send(&json!({"op": op, "id": 3, "type": "seats", "key": "a"}));
        self.socket.expect("ok");
    }

    fn close(self) -> Value {
        self.id
    }
}

/// Waits until the hook has run for exactly these, in any order.
fn until_ended(host: &Host, expected: &[Value]) {
    let sorted = |ids: &[Value]| {
        let mut ids = Vec::from_iter(ids.iter().map(Value::to_string));
        ids.sort();
        ids
    };
    wait::until_equal("the hooks have run", Some(sorted(expected)), || {
        let ended = host.client().fetch("/v1/grains/seats/a/ended").json();
        ended.as_array().map(|ids| sorted(ids))
    });
}

#[test]
fn a_connection_ends_once_after_a_close_or_a_kill_and_outlasts_a_reconnection() {
    let keys = Keys::generate();
    let public_key = keys.path("public.pem");
    let mut cluster = Cluster::start_with(3, &user_flags("--users-public-key", &public_key));
    cluster.deploy("seats");
    let [ann, bob] = ["ann", "bob"].map(|user| keys.token(json!({"sub": user})));
    let [here, there, doomed] = [0, 1, 2].map(|at| &cluster.hosts[at]);

    // Each tab is a connection, and a secret is worth nothing to another user.
    let [closing, moving, mut leaving] = ["1", "2", "3"].map(|name| Tab::seated(here, &ann, name));
    assert!(closing.id != moving.id && Tab::open(here, &bob, "1").id != closing.id);

    // The hooks of the sockets that close later show that the grace of the first has passed.
    let mut moved = Tab::open(there, &ann, "2");
    moved.ask("resume");
    moved.sit();
    assert_eq!(moving.close(), moved.id);
    leaving.ask("disconnect");
    let mut ended = vec![closing.close(), leaving.id.clone()];
    until_ended(here, &ended);

    // A connection that has ended begins again with a call, but not by resuming.
    let mut late = Tab::open(there, &ann, "1");
    late.ask("resume");
    drop(late);
    leaving.sit();

    // The host dies right after a connection's only call. Another of its connections has come back elsewhere.
    let saved = Tab::seated(doomed, &bob, "4");
    let mut resumed = Tab::open(there, &bob, "4");
    resumed.ask("resume");
    let lost = Tab::seated(doomed, &bob, "5");
    cluster.hosts[2].kill();
    let here = &cluster.hosts[0];
    ended.push(lost.close());
    until_ended(here, &ended);

    assert_eq!(saved.close(), resumed.id);
    ended.extend([resumed.close(), moved.close(), leaving.close()]);
    until_ended(here, &ended);
}

#[test]
fn slow_a_host_on_its_own_ends_the_connections_from_before_its_crash() {
    let keys = Keys::generate();
    let public_key = keys.path("public.pem");
    let mut host = Host::start_with(&user_flags("--users-public-key", &public_key));
    host.deploy("seats");
    let ann = keys.token(json!({"sub": "ann"}));
    let mut tab = Tab::seated(&host, &ann, "1");

    // A user who may not call a grain is not attached to it.
    tab.socket.request("call", 2, "seats/closed/sit", json!({}));
    let refusal = tab.socket.expect("error");
    assert!(refusal["error"]["code"] == "forbidden" && refusal["connected"].is_null());

    // Without `connect`, a call has no connection.
    let mut plain = Socket::open(&host);
    plain.send(&json!({"op": "auth", "id": 0, "token": ann}));
    plain.expect("ok");
    plain.request("call", 1, "seats/a/sit", json!({}));
    assert!(plain.expect("result")["value"].is_null());
    for request in [
        json!({"op": "connect", "id": 1, "secret": "short"}),
        json!({"op": "resume", "id": 1, "type": "seats", "key": "a"}),
    ] {
        plain.send(&request);
        assert_eq!(plain.expect("error")["error"]["code"], "bad_arguments");
    }

    host.kill();
    host.start_again();
    let mut ended = vec![tab.close()];
    until_ended(&host, &ended);
    ended.push(Tab::seated(&host, &ann, "1").close());
    until_ended(&host, &ended);
}

//! Half-closed and reset TCP connections, and `expect: 100-continue`.
//!
//! **Not here:** malformed requests, which `host/http/src/tests/hostile.rs` sends over in-memory streams.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use granary_tests::occupied::occupy;
use granary_tests::{Client, Host, Reply, wait};

use super::{probe_with, refused, unchanged};

/// Sends bytes on a connection of their own and reads the reply.
fn ask(host: &Host, bytes: &[u8]) -> (Client, Reply) {
    let mut client = host.client();
    client.write_bytes(bytes).unwrap();
    let reply = client.read().unwrap_or_else(|error| {
        let shown = String::from_utf8_lossy(&bytes[..bytes.len().min(80)]).into_owned();
        panic!("{shown:?} got no reply: {error}")
    });
    (client, reply)
}

#[test]
fn a_client_that_ends_its_half_behind_its_request_is_answered() {
    let (host, mut client) = probe_with(&[]);
    for count in 1..=50 {
        let mut stream = TcpStream::connect(host.address()).unwrap();
        stream
            .write_all(format!("{ADD}content-length: 3\r\n\r\n[1]").as_bytes())
            .unwrap();
        stream.shutdown(Shutdown::Write).unwrap();
        let mut reply = String::new();
        stream.read_to_string(&mut reply).unwrap();
        assert!(reply.starts_with("HTTP/1.1 200 "), "{reply}");
        assert!(reply.ends_with(&format!("\r\n\r\n{count}")), "{reply}");
    }
    assert_eq!(client.fetch("/v1/grains/probe/a/get").integer(), 50);
}

#[test]
fn a_client_that_breaks_off_waits_for_nothing_any_more() {
    let (host, mut client) = probe_with(&[]);
    let occupied = occupy(&host, "busy");
    let in_flight = || host.metric("granary_http_requests_in_flight").unwrap();
    // The busy turn's own calls come from inside. In flight are the occupying request and the asking one.
    let before = in_flight();
    let mut gone = TcpStream::connect(host.address()).unwrap();
    gone.write_all(b"GET /healthz HTTP/1.1\r\nhost: localhost\r\n\r\n")
        .unwrap();
    gone.write_all(
        b"POST /v1/grains/probe/busy/add HTTP/1.1\r\nhost: localhost\r\ngranary-timeout: 60s\r\ncontent-length: 3\r\n\r\n[1]",
    )
    .unwrap();
    wait::until_equal("it waits", before + 1.0, in_flight);
    // The client hasn't read a reply, so its system breaks the connection off.
    drop(gone);
    wait::until_equal("it waits for nothing", before, in_flight);
    occupied.release();
    // The call took place all the same.
    wait::until_equal("its turn is over", 1, || {
        client.fetch("/v1/grains/probe/busy/get").integer()
    });
}

const ADD: &str = "POST /v1/grains/probe/a/add HTTP/1.1\r\nhost: localhost\r\n";

#[test]
fn a_body_is_asked_for_only_when_it_is_wanted() {
    let (host, mut client) = probe_with(&[]);
    let mut asking = host.client();
    asking
        .write_bytes(format!("{ADD}expect: 100-continue\r\ncontent-length: 3\r\n\r\n").as_bytes())
        .unwrap();
    let go_on = asking.read().unwrap();
    assert_eq!(go_on.status, 100);
    asking.write_bytes(b"[0]").unwrap();
    assert_eq!(asking.read().unwrap().integer(), 0);
    let foreign = "POST /v1/grains/probe/a/add HTTP/1.1\r\nhost: evil.example\r\nexpect: 100-continue\r\ncontent-length: 3\r\n\r\n";
    refused(&ask(&host, foreign.as_bytes()).1, 403, "forbidden", "not asked for");
    unchanged(&mut client);
}

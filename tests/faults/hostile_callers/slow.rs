//! The flags for timeouts reach real connections. `host/http/src/tests` has their rules, with a paused clock.

use super::{probe_with, refused, unchanged};

const HASTY: &[&str] = &[
    "--http-header-timeout",
    "300ms",
    "--http-body-timeout",
    "300ms",
    "--http-reply-timeout",
    "300ms",
    "--http-idle-timeout",
    "2s",
];

#[test]
fn headers_and_bodies_that_stop_coming_are_a_slow_client() {
    let (host, mut client) = probe_with(HASTY);
    for part in [
        "P",
        "POST /v1/grains/probe/a/add HTTP/1.1\r\nhost: loc",
        "POST /v1/grains/probe/a/add HTTP/1.1\r\nhost: localhost\r\ncontent-length: 3\r\n\r\n",
        "POST /v1/grains/probe/a/add HTTP/1.1\r\nhost: localhost\r\ncontent-length: 3\r\n\r\n[1",
        "POST /v1/grains/probe/a/add HTTP/1.1\r\nhost: localhost\r\ntransfer-encoding: chunked\r\n\r\n3\r\n[1",
    ] {
        let mut slow = host.client();
        slow.write_bytes(part.as_bytes()).unwrap();
        let reply = slow.read().unwrap();
        let problem = refused(&reply, 408, "slow_client", part);
        assert_eq!(problem["retryable"], true);
        assert_eq!(reply.header("connection"), Some("close"));
        assert!(slow.read().is_err(), "{part}: the connection is closed");
    }
    unchanged(&mut host.client());
    client.close();
    assert_eq!(
        host.metric("granary_http_requests_total").map(|count| count > 5.0),
        Some(true)
    );
}

//! Outgoing requests that were waiting for their responses: a task's, one with a callback, and one that is sent at most once.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};

use serde_json::{Value, json};

use super::{call, read};
use crate::{Host, Request, tasks, wait};

/// The stored requests name this address, so it cannot be a free one. No other test uses the IP address, and the port is
/// below those that tests and the system choose from.
const ADDRESS: &str = "127.77.0.2:17701";

/// The server to which the requests go.
#[derive(Debug)]
pub struct Server(TcpListener);

impl Server {
    /// Waits while the same test runs in another checkout.
    pub fn bind() -> Server {
        let listener = wait::within(4 * wait::PATIENCE, &format!("{ADDRESS} is free"), || {
            TcpListener::bind(ADDRESS).ok()
        });
        listener.set_nonblocking(true).unwrap();
        Server(listener)
    }

    /// The next request's first line and the headers that a repeat must keep, and its connection. It must have no body.
    fn accept(&self) -> (Value, TcpStream) {
        let (stream, _) = wait::until("a request arrives", || self.0.accept().ok());
        stream.set_read_timeout(Some(wait::PATIENCE)).unwrap();
        let lines = BufReader::new(&stream).lines().map(Result::unwrap);
        let mut head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let starts = ["get ", "post ", "authorization:", "idempotency-key:"];
        head.retain(|line| starts.iter().any(|start| line.to_lowercase().starts_with(start)));
        head[1..].sort();
        (json!(head), stream)
    }
}

/// The host must have just started, because it sends the requests at once.
pub(super) fn check(host: &Host, facts: &Value, server: &Server) {
    let mut repeated = [(); 2].map(|()| {
        let (head, mut stream) = server.accept();
        let response = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 4\r\n\r\ndone";
        stream.write_all(response.as_bytes()).unwrap();
        head
    });
    repeated.sort_by_key(Value::to_string);
    assert_eq!(json!(repeated), facts["repeated"]);
    assert_eq!(tasks::result(host, facts["task"].as_str().unwrap()).value(), "done");
    wait::until_equal("the callback has the response", json!(["200 done"]), || {
        read(host, "portal/fetcher/log")
    });
    wait::until_equal("the other callback has an error", json!(["unknown"]), || {
        read(host, "payer/bank/journal")
    });

    // A task's request fails without its origin, instead of waiting for it.
    let origin = format!("/v1/config/worker/origins/http:%2F%2F{ADDRESS}");
    host.owner().send(&Request::new("DELETE", origin)).expect(200);
    let refused = call(host, "worker/fetcher/download", url("refused"));
    assert!(refused.text().contains("origin_not_allowed"), "{}", refused.text());
    assert!(server.0.accept().is_err(), "the host has sent another request");
}

/// The arguments of a method that requests this path.
fn url(path: &str) -> Value {
    json!([format!("http://{ADDRESS}/{path}")])
}

//! A query's response, as a client reads it.

use serde_json::Value;

use crate::{Client, Request};

/// Sends `TYPE/METHOD?OPTIONS`, and returns the rows and the completeness.
#[track_caller]
pub fn ask(client: &mut Client, query: &str) -> (Vec<Value>, Value) {
    let reply = client.send(&Request::new("POST", format!("/v1/query/{query}")));
    let text = reply.expect(200).text();
    let mut lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let last = lines.pop().unwrap();
    (lines, last["completeness"].clone())
}

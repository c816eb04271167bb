//! The application of the guests `trader-1` and `trader-2`: the types `left` and `right`, which call each other.

use serde_json::{Value, json};

use crate::{Host, Reply, Request, built};

/// Both types.
pub const TYPES: [&str; 2] = ["left", "right"];

/// The request that deploys a guest as both types. The parameters in `query` each follow an `&`.
pub fn deploy_request(guest: &str, query: &str) -> Request<'static> {
    let module = built::module_bytes(guest);
    let path = format!("/v1/deploys?modules=left:{0},right:{0}{query}", module.len());
    Request::new("POST", path).body(module.repeat(2))
}

/// Deploys a guest as both types, and returns the report.
pub fn deploy(host: &Host, guest: &str) -> Value {
    host.client().send(&deploy_request(guest, "")).value()
}

/// The request that rolls both types back.
pub fn rollback_request(query: &str) -> Request<'static> {
    Request::new("POST", format!("/v1/deploys/rollback?types=left,right{query}"))
}

/// Both types' current revisions on one host.
pub fn revisions(host: &Host) -> [u64; 2] {
    let revision = |kind| host.client().fetch(&format!("/v1/modules/{kind}")).value()["revision"].as_u64();
    TYPES.map(|kind| revision(kind).unwrap())
}

/// The other type.
pub fn peer(kind: &str) -> &'static str {
    TYPES[usize::from(kind == "left")]
}

/// A call of `trade` or `trade_separately`.
pub fn trade(kind: &str, key: &str, method: &str) -> Request<'static> {
    Request::new("POST", format!("/v1/grains/{kind}/{key}/{method}"))
        .header("granary-timeout", "60s")
        .body(json!([peer(kind)]).to_string())
}

/// A grain's trades, and the amount that they have taken from its peer.
pub fn counts(host: &Host, kind: &str, key: &str) -> (u64, u64) {
    let read = |grain: String| host.client().fetch(&format!("/v1/grains/{grain}/counts")).value();
    let (own, stock) = (
        read(format!("{kind}/{key}")),
        read(format!("{}/stock-{key}", peer(kind))),
    );
    (own[0].as_u64().unwrap(), stock[1].as_u64().unwrap())
}

/// The revision that has run a call.
pub fn revision_of(reply: &Reply) -> u64 {
    reply.header("granary-revision").unwrap().parse().unwrap()
}

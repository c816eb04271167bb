//! When two requests count as the same call, for idempotency keys and for the read cache, and conditional deletion.
//!
//! Each scenario runs on one host, and in a cluster where consecutive requests go to different hosts.

use granary_tests::cli::granary;
use granary_tests::{Client, Cluster, Host, Reply, Request, built, wait};
use serde_json::json;

/// Sends requests for `signatures` grains to each host in turn.
struct Callers {
    clients: Vec<Client>,
}

impl Callers {
    fn send(&mut self, verb: &str, path: &str, headers: &[(&str, &str)], body: &str) -> Reply {
        let request = Request::new(verb, format!("/v1/grains/signatures/{path}")).body(body);
        let request = headers
            .iter()
            .fold(request, |request, (name, value)| request.header(name, value));
        self.clients.rotate_left(1);
        self.clients[0].send(&request)
    }

    fn book(&mut self, grain: &str, key: &str, body: &str) -> Reply {
        self.send("POST", &format!("{grain}/book"), &[("idempotency-key", key)], body)
    }
}

const TRIP: &str = r#"[{"stops": ["Rome", "Oslo"], "avoid": ["a", "b"], "budget": 5}]"#;
const SAME_TRIP: &str = r#"{"trip": {"budget": 0.5e1, "avoid": ["b", "\u0061"], "stops": ["Rome", "Oslo"]}}"#;
const WAY_BACK: &str = r#"[{"stops": ["Oslo", "Rome"], "avoid": ["a", "b"], "budget": 5}]"#;

fn only_sets_are_unordered(callers: &mut Callers) {
    for _ in 0..3 {
        assert_eq!(callers.book("sets", "k", TRIP).value(), "1 Rome>Oslo");
        assert_eq!(callers.book("sets", "k", SAME_TRIP).value(), "1 Rome>Oslo");
        callers.book("sets", "k", WAY_BACK).problem(422, "idempotency_mismatch");
        assert_eq!(callers.send("POST", "sets/route", &[], TRIP).value(), "Rome>Oslo");
    }
    for _ in 0..3 {
        let same = callers.send("POST", "sets/route", &[], SAME_TRIP);
        assert_eq!(same.header("granary-read"), Some("kept"));
        assert_eq!(callers.send("POST", "sets/route", &[], WAY_BACK).value(), "Oslo>Rome");
    }
}

fn a_key_may_be_quoted(callers: &mut Callers) {
    let spellings = [("abc", "\"abc\""), ("\"d\\\\f\"", "d\\f"), ("\"a b\"", "\"a b\"")];
    for (number, (first, retry)) in (1..).zip(spellings) {
        for key in [first, retry, retry, retry] {
            assert_eq!(
                callers.book("keys", key, TRIP).value(),
                format!("{number} Rome>Oslo"),
                "{key}"
            );
        }
    }
}

fn a_deletion_checks_if_match(callers: &mut Callers) {
    let delete = |callers: &mut Callers, tag: &str| callers.send("DELETE", "tags", &[("if-match", tag)], "");
    delete(callers, "*").problem(412, "precondition_failed");
    callers.send("POST", "tags/touch", &[], "").expect(200);
    let tag = |callers: &mut Callers| callers.send("GET", "tags", &[], "").header("etag").map(str::to_owned);
    let outdated = tag(callers).unwrap();
    callers.send("POST", "tags/touch", &[], "").expect(200);
    for _ in 0..3 {
        assert_eq!(
            delete(callers, &outdated).problem(412, "precondition_failed")["committed"],
            "no"
        );
    }
    delete(callers, "2").problem(400, "bad_arguments");
    let current = tag(callers).unwrap();
    for _ in 0..3 {
        let headers = [("if-match", &*current), ("idempotency-key", "k")];
        callers.send("DELETE", "tags", &headers, "").expect(204);
    }
    assert_eq!(tag(callers), None);
}

fn run_scenarios(clients: Vec<Client>) {
    let callers = &mut Callers { clients };
    only_sets_are_unordered(callers);
    a_key_may_be_quoted(callers);
    a_deletion_checks_if_match(callers);
}

fn start() -> Host {
    let host = Host::start();
    host.deploy("signatures");
    host
}

#[test]
fn on_one_host() {
    let mut host = start();
    run_scenarios(vec![host.client()]);
    host.kill();
    host.start_again();
    let clients = vec![host.client()];
    let callers = &mut Callers { clients };
    assert_eq!(callers.book("sets", "\"k\"", SAME_TRIP).value(), "1 Rome>Oslo");
    callers.book("sets", "k", WAY_BACK).problem(422, "idempotency_mismatch");
    let called = granary(&host, &["call", "signatures/a", "options", "name=12345", "count=12345"]);
    assert_eq!(called.ok(), r#"["12345",12345,null,null,null]"#);
}

#[test]
fn slow_in_a_cluster() {
    let cluster = Cluster::start(3);
    cluster.deploy("signatures");
    run_scenarios(cluster.running().map(Host::client).collect());
}

#[test]
fn a_reply_that_may_be_old_is_an_earlier_one() {
    let host = Host::start();
    host.deploy("probe");
    let mut client = host.client();
    let mut read = |query: &str, freshness: Option<&str>| {
        let get = Request::new("GET", format!("/v1/grains/probe/a/recent{query}"));
        let reply = client.send(&match freshness {
            Some(freshness) => get.header("granary-read", freshness),
            None => get,
        });
        (reply.integer(), reply.header("granary-read").map(str::to_owned))
    };
    let kept = Some("kept".to_owned());
    assert_eq!(read("", None), (0, None));
    host.client().call("probe/a/add", "[1]").expect(200);
    assert_eq!(read("", None), (0, kept));
    assert_eq!(read("", Some("fresh")), (1, None));
    assert_eq!(read("?n=5", None), (6, None), "another question");
    // Callers that are grains get kept replies, too, and theirs are kept for others.
    let ask = |key: &str| {
        let asked = json!(["probe", key, "recent"]).to_string();
        host.client().call("probe/asker/ask", &asked).value()["value"].take()
    };
    assert_eq!(ask("a"), 0);
    host.client().call("probe/b/add", "[1]").expect(200);
    assert_eq!(ask("b"), 1);
    host.client().call("probe/b/add", "[1]").expect(200);
    let b = host.client().fetch("/v1/grains/probe/b/recent");
    assert_eq!((b.integer(), b.header("granary-read")), (1, Some("kept")));
}

#[test]
fn concurrent_reads_share_a_turn() {
    let host = start();
    concurrent_misses_share_a_turn(&host);
    a_shared_read_outlives_the_deadline_of_its_first_caller(&host);
}

/// However the calls interleave, each either shares the first one's turn or finds its reply in the cache.
fn concurrent_misses_share_a_turn(host: &Host) {
    let mut clients: Vec<Client> = (0..20).map(|_| host.client()).collect();
    let slow = Request::new("GET", "/v1/grains/signatures/a/slow?ms=300");
    clients.iter_mut().for_each(|client| client.write(&slow).unwrap());
    for client in &mut clients {
        assert_eq!(client.read().unwrap().integer(), 0);
    }
    assert_eq!(host.metric("granary_turns_total"), Some(1.0));
    assert_eq!(host.metric("granary_read_cache_hits_total"), Some(19.0));
}

fn a_shared_read_outlives_the_deadline_of_its_first_caller(host: &Host) {
    let (mut first, mut second) = (host.client(), host.client());
    let slow = |timeout| Request::new("GET", "/v1/grains/signatures/a/slow?ms=600").header("granary-timeout", timeout);
    first.write(&slow("300ms")).unwrap();
    assert_eq!(second.send(&slow("60s")).integer(), 0);
    assert_eq!(second.fetch("/v1/grains/signatures/b/relay?to=a&ms=600").integer(), 0);
}

#[test]
fn slow_a_type_chooses_its_idempotency_window() {
    let host = start();
    let clients = vec![host.client()];
    let callers = &mut Callers { clients };
    assert_eq!(callers.book("a", "k", TRIP).value(), "1 Rome>Oslo");
    let mut module = built::module_bytes("signatures");
    let window = module.windows(4).position(|bytes| bytes == b"720h").unwrap();
    module[window..window + 4].copy_from_slice(b"001s");
    let refused = host
        .client()
        .deploy("signatures", &module)
        .problem(409, "breaking_change");
    assert_eq!(
        refused["error"][0],
        "the idempotency window was shortened from 30d to 1s"
    );
    let deploy = Request::new("PUT", "/v1/modules/signatures?allow_breaking=true").body(module);
    host.client().send(&deploy).expect(201);
    for grain in ["a", "new"] {
        callers.send("POST", &format!("{grain}/touch"), &[], "").expect(200);
        let first = callers.book(grain, "again", TRIP).value();
        wait::until("the key has expired", || {
            (callers.book(grain, "again", TRIP).value() != first).then_some(())
        });
    }
}

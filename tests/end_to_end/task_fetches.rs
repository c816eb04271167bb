//! The standard `fetch` of TypeScript tasks on a real host.
//!
//! **Not here:** its rules on the test host (the SDK's `test/fetch.test.ts`), and real packages (`tests/libraries`).

use std::fs;

use granary_tests::cli::{granary, granary_in};
use granary_tests::secrets::{self, Key, SECRET};
use granary_tests::tasks::{control, result, start};
use granary_tests::web_server::{ENDLESS, Received, WebServer};
use granary_tests::{Cluster, Host, built, wait};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::own_crate::new_script;
use crate::tasks::drop_report;
use crate::typescript::{has_tools, link_packages};

/// Larger than a response that is not streamed may be.
const LARGE: usize = 5 << 20;
const FOLLOW: &str = "for await (const chunk of response.body) note(chunk.length)";

fn respond(request: &Received, _: usize) -> (u16, Vec<u8>) {
    match &*request.path {
        "/large" => (200, format!("{SECRET}|").repeat(LARGE / SECRET.len()).into()),
        "/busy" => (503, b"later".into()),
        _ => (ENDLESS, b"token ".into()),
    }
}

/// The arguments of a task that makes a request and then runs `code`.
fn fetching(server: &WebServer, path: &str, code: &str) -> String {
    let (url, init) = (server.url(path), "{ headers: { 'x-api-key': secret('key') } }");
    json!([format!("const response = await fetch('{url}', {init}); {code}")]).to_string()
}

fn notes(host: &Host, key: &str) -> Vec<Value> {
    let reply = host
        .client()
        .call(&format!("scripted/{key}/look"), r#"["return this.notes"]"#);
    serde_json::from_value(reply.value()).unwrap()
}

fn until_parts(host: &Host, key: &str, count: usize) {
    wait::until("parts arrive", || (notes(host, key).len() >= count).then_some(()));
}

fn responses_are_whole_and_masked(host: &Host, server: &WebServer) {
    let run = |path, code| {
        host.client()
            .call("scripted/a/run", &fetching(server, path, code))
            .value()
    };
    let busy = run(
        "/busy",
        "return [response.status, response.statusText, await response.text()]",
    );
    // The status text is the server's own, and this one sends none.
    assert_eq!(busy, json!([503, "", "later"]));
    let received = server.received("/busy");
    assert_eq!((received.len(), &*received[0].headers["x-api-key"]), (1, SECRET));
    let large = run(
        "/large",
        "const text = await response.text(); return [text.length, /[^*|]/.test(text)]",
    );
    assert_eq!(large, json!([LARGE / SECRET.len() * (SECRET.len() + 1), false]));
}

fn connections_are_closed(host: &Host, server: &WebServer) {
    let ended = fetching(server, "/ended", "return 1");
    assert_eq!(host.client().call("scripted/a/run", &ended).integer(), 1);
    server.until_closed(1);
    let abandoned = fetching(
        server,
        "/abandoned",
        "await response.body.cancel(); await ctx.sleep(1e9)",
    );
    start(host, "scripted/a/run", &abandoned);
    server.until_closed(2);
    let task = start(host, "scripted/cancelled/run", &fetching(server, "/cancelled", FOLLOW));
    until_parts(host, "cancelled", 3);
    control(host, &task, "cancel").expect(200);
    result(host, &task).problem(409, "cancelled");
    server.until_closed(3);
}

/// The response goes on while its grain moves. It breaks when the host that has the connection dies.
fn a_response_is_never_spliced(mut cluster: Cluster, server: &WebServer) {
    let task = start(
        &cluster.hosts[0],
        "scripted/moved/run",
        &fetching(server, "/moved", FOLLOW),
    );
    for to in [1, 2, 0] {
        until_parts(&cluster.hosts[0], "moved", notes(&cluster.hosts[0], "moved").len() + 3);
        cluster.migrate(0, "scripted/moved", to);
    }
    let is_sending = |host: &Host| host.metric("granary_outgoing_active") == Some(1.0);
    let sender = cluster.hosts.iter().position(is_sending).unwrap();
    cluster.hosts[sender].kill();
    let failure = result(&cluster.hosts[(sender + 1) % 3], &task).problem(502, "request_failed");
    assert!(
        failure["detail"]
            .as_str()
            .unwrap()
            .contains("the rest of the response is lost"),
        "{failure}"
    );
    assert_eq!(server.received("/moved").len(), 1);
}

/// One test, because the build and each host that compiles the engine take seconds.
#[test]
fn slow_a_task_reads_responses_in_parts() {
    if !has_tools("task_fetches") {
        return;
    }
    let (key, directory, server) = (Key::of("a"), TempDir::new().unwrap(), WebServer::start(respond));
    let project = new_script(directory.path(), "scripted");
    link_packages(&project, "project", &["package.json"]);
    let script = built::repository().join("guest-sdk/typescript/test/guests/scripted.ts");
    fs::copy(script, project.join("src/index.ts")).unwrap();
    let cluster = Cluster::start_with(3, &key.flags());
    let host = &cluster.hosts[0];
    granary_in(&project, host, &["deploy"], &[]).ok();
    let impatient = json!([format!("await fetch('{}', {{ retryFor: 0 }})", server.url("/"))]);
    let refused = host.client().call("scripted/a/run", &impatient.to_string());
    refused.problem(409, "origin_not_allowed");
    drop_report(host, "scripted/a", "origin_not_allowed");
    server.allow(host, "scripted");
    secrets::set(host, "scripted", "key", server.origin()).ok();

    responses_are_whole_and_masked(host, &server);
    connections_are_closed(host, &server);
    assert_eq!(granary(host, &["dead-letters"]).ok(), "");
    secrets::assert_not_stored(host);
    a_response_is_never_spliced(cluster, &server);
}

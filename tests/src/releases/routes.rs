//! Requests every route and collects statuses, headers, JSON fields, error codes and metrics.
//!
//! A request's method, path and case are its key in `surface.json`: add requests, but do not change existing ones.
//! The types in those paths are only names: the modules are `counter`, `bank`, `approval` and the recorded `depot`.

mod applications;
mod features;
mod shipping;

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::surface::Surface;
use super::{get, revised, with_applications};
use crate::cluster::prepared_member;
use crate::{Client, Cluster, Host, Reply, Request, built, cli, port, wait};

/// Fields whose contents the guest defines.
const OPAQUE: [&str; 6] = ["schema", "result", "error", "state", "paths", "components"];
const ADD: &str = "POST /v1/grains/counter/a/add";
/// Requests without a body, in order.
const PLAIN: &[&str] = &[
    "HEAD /v1/grains/counter/a/get",
    "GET /v1/grains/counter/a/get",
    "GET /v1/grains/counter/a/add",
    "GET /v1/grains/counter/a/nothing",
    "GET /v1/grains/nothing/a/get",
    "GET /v1/grains/counter/a",
    "GET /v1/grains/counter/a?digest=true",
    "GET /v1/grains/counter/a?turns=true&state=true",
    "GET /v1/grains/counter?prefix=a&limit=1",
    "GET /v1/modules",
    "GET /v1/modules/counter",
    "GET /v1/modules/counter/openapi.json",
    "GET /v1/openapi.json",
    "GET /v1/cluster",
    "GET /v1/cluster/balance",
    "GET /v1/cluster/balance?planned=true",
    "GET /v1/logs",
    "GET /v1/logs?type=counter&key=a&level=trace&since=10m&limit=5",
    "GET /v1/activity?by=memory",
    "GET /v1/activity?type=counter&by=memory&limit=1",
    "GET /healthz",
    "GET /readyz",
    "GET /nothing",
    "GET /",
    "OPTIONS /",
    "POST /v1/query/counter/get",
    "POST /v1/query/counter/get?reduce=sum&prefix=a&deadline=30s",
    "POST /v1/cluster/token",
];

struct Observer {
    client: Client,
    found: Surface,
    /// A module with a row, a topic, handlers, blobs and every kind of access rule.
    depot: Vec<u8>,
}

pub(super) fn observe() -> Surface {
    let fixture = with_applications()[0].extract("application");
    let mut cluster = Cluster::start_first(&[]);
    let host = &cluster.hosts[0];
    let mut observer = Observer {
        client: host.client(),
        found: Surface::new(),
        depot: std::fs::read(fixture.path().join("depot.wasm")).unwrap(),
    };
    observer.calls(host);
    observer.upgrades(host);
    observer.metrics();
    observer.json_output(host);
    cluster.admit(prepared_member(port::own(), &[]));
    cluster.settle();
    observer.administration(&cluster);
    drop(cluster);
    observer.features();
    observer.applications();
    observer.shipping();
    observer.found
}

impl Observer {
    fn calls(&mut self, host: &Host) {
        let counter = built::module_bytes("counter");
        self.send("PUT /v1/modules/counter", &counter);
        self.send("PUT /v1/modules/counter (again)", &counter);
        self.send("PUT /v1/modules/counter (no module)", "no module");
        self.send("POST /v1/deploys/rollback?types=counter (first revision)", "");
        self.send("PUT /v1/modules/bank", built::module_bytes("bank"));
        for (case, header, value, body) in [
            ("", "idempotency-key", "k", "[1]"),
            (" (key used)", "idempotency-key", "k", "[2]"),
            (" (invalid timeout)", "granary-timeout", "x", "[1]"),
        ] {
            self.note(&format!("{ADD}{case}"), &request(ADD).header(header, value).body(body));
        }
        self.send(&format!("{ADD} (no argument)"), "{}");
        self.send("POST /v1/grains/counter/a/mirror (itself)", r#"["a"]"#);
        self.send("POST /v1/grains/bank/a/withdraw", "[1]");
        wait::until("the deadlock is logged", || {
            get(host, "/v1/logs")["records"].get(0).cloned()
        });
        for place in PLAIN {
            self.send(place, "");
        }
        // The names of the dashboard's files are not promised, so request one that the page refers to.
        let page = self.client.fetch("/").text();
        let file = page
            .split('"')
            .find_map(|part| part.trim_start_matches(['.', '/']).strip_prefix("dashboard/"));
        self.note(
            "GET /dashboard/{file}",
            &Request::new("GET", format!("/dashboard/{}", file.unwrap())),
        );
    }

    fn upgrades(&mut self, host: &Host) {
        self.send(
            "PUT /v1/modules/counter (second revision)",
            revised(&built::module_bytes("counter"), 0),
        );
        self.send("POST /v1/modules/counter/upgrade", "");
        self.send("GET /v1/modules/counter/upgrade", "");
        self.send("POST /v1/deploys/rollback?types=counter", "");
        self.send("DELETE /v1/grains/counter/a", "");

        // A bank account cannot load a counter's state.
        let [first, second] = ["counter", "bank"].map(built::module_bytes);
        self.client.deploy("shape", &first).expect(201);
        self.client.call("shape/a-error/add", "[1]").expect(200);
        let breaking = request("PUT /v1/modules/shape?allow_breaking=true").body(second);
        self.client.send(&breaking).expect(201);
        self.client.call("shape/a-error/deposit", "[1]");
        wait::until_equal("the grain is stuck", json!(1), || {
            get(host, "/v1/modules/shape/upgrade")["stuck"].take()
        });
        self.send("GET /v1/grains/shape/a-error (stuck)", "");
        self.send("GET /v1/modules/shape/upgrade (stuck)", "");
        self.send("PUT /v1/modules/shape (breaking)", &first);
        self.send("PUT /v1/modules/shape?allow_breaking=true", &first);
    }

    fn metrics(&mut self) {
        let (mut metrics, mut codes) = (BTreeSet::new(), BTreeSet::new());
        for line in self.send("GET /metrics", "").text().lines() {
            if line.starts_with('#') {
                metrics.extend(line.strip_prefix("# TYPE ").map(str::to_owned));
            } else if let Some((name, labels)) = line.split_once('{') {
                for (label, value) in labels.split(',').filter_map(|pair| pair.split_once("=\"")) {
                    metrics.insert(format!("{name}{{{label}}}"));
                    // Every error code has a series from the start.
                    if (name, label) == ("granary_http_requests_total", "code") {
                        codes.extend(value.split('"').next().map(str::to_owned));
                    }
                }
            }
        }
        self.found.insert("metrics".to_owned(), metrics);
        self.found.insert("error codes".to_owned(), codes);
    }

    fn json_output(&mut self, host: &Host) {
        for command in [
            "call counter/b add n=1",
            "inspect counter/b",
            "ls",
            "status",
            "logs",
            "top --by memory",
            "balance",
        ] {
            let words: Vec<&str> = command.split(' ').chain(["--json"]).collect();
            let names = self.found.entry(format!("output of {command} --json")).or_default();
            document_fields(cli::granary(host, &words).ok().as_bytes(), "", names);
        }
    }

    fn administration(&mut self, cluster: &Cluster) {
        self.client = cluster.hosts[0].owner();
        get(&cluster.hosts[0], "/v1/grains/counter/b/get");
        let stale = "GET /v1/grains/counter/b/get (stale)";
        self.note(stale, &request(stale).header("granary-read", "stale"));
        let path = format!("/v1/cluster/hosts/{}", cluster.id(1));
        self.note("GET /v1/cluster/hosts/{host}", &Request::new("GET", path));
        let path = format!("/v1/cluster/hosts/{}/url", cluster.id(1));
        self.note("GET /v1/cluster/hosts/{host}/url", &Request::new("GET", path));
        self.send("POST /v1/cluster/token (owner)", r#"{"valid_s": 600}"#);
        for place in ["POST /v1/cluster/migrate", "POST /v1/cluster/move"] {
            let other = cluster.id(1 - cluster.holder("counter/b"));
            self.send(
                place,
                json!({ "type": "counter", "key": "b", "host": other }).to_string(),
            );
        }
        self.send("PUT /v1/config/counter/values/a", r#"{"value": "1"}"#);
        self.send("PUT /v1/config/counter/origins/https:%2F%2Fa.example", "");
        self.send("GET /v1/config/counter", "");
        self.send("DELETE /v1/config/counter/values/a", "");
        self.send("POST /v1/cluster/rotate", "");
        self.client = cluster.hosts[1].owner();
        self.send("POST /v1/cluster/drain", "");
        let standalone = Host::start();
        self.client = standalone.owner();
        self.send("POST /v1/cluster/restart", "");
    }

    fn send(&mut self, place: &str, body: impl AsRef<[u8]>) -> Reply {
        self.note(place, &request(place).body(body.as_ref()))
    }

    fn note(&mut self, place: &str, request: &Request<'_>) -> Reply {
        let reply = wait::until(&format!("`{place}` is served"), || {
            Some(self.client.send(request)).filter(|reply| !matches!(reply.status, 503 | 504))
        });
        let names = self.found.entry(place.to_owned()).or_default();
        names.insert(format!("status {}", reply.status));
        let headers = reply
            .headers
            .iter()
            .filter(|(name, _)| name.starts_with("granary-") || name == "allow");
        names.extend(headers.map(|(name, _)| format!("header {name}")));
        if let Some(kind) = reply.header("content-type").filter(|kind| kind.contains("json")) {
            names.insert(format!("content-type {kind}"));
            document_fields(&reply.body, if kind.contains("ndjson") { "[]" } else { "" }, names);
        }
        if reply.status >= 400 {
            names.insert(format!("code {}", reply.json()["code"].as_str().unwrap()));
        }
        reply
    }
}

/// The request for `METHOD PATH` or `METHOD PATH (case)`.
fn request(place: &str) -> Request<'_> {
    let mut parts = place.split(' ');
    Request::new(parts.next().unwrap(), parts.next().unwrap())
}

fn document_fields(documents: &[u8], path: &str, names: &mut BTreeSet<String>) {
    for value in serde_json::Deserializer::from_slice(documents).into_iter() {
        fields(&value.unwrap(), path, names);
    }
}

/// Collects the paths of all fields, such as `.members[].host`.
fn fields(value: &Value, path: &str, names: &mut BTreeSet<String>) {
    for item in value.as_array().into_iter().flatten() {
        fields(item, &format!("{path}[]"), names);
    }
    for (name, item) in value.as_object().into_iter().flatten() {
        let path = format!("{path}.{name}");
        if !OPAQUE.contains(&name.as_str()) {
            fields(item, &path, names);
        }
        names.insert(path);
    }
}

//! The fixtures `stopped`, `killed` and `cluster`: plain grains with revisions, deletions and cached replies.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;

use granary_tests::cluster::prepared_member;
use granary_tests::releases::{self, Release};
use granary_tests::{Cluster, Host, Request, port, wait};
use serde_json::{Value, json};

use crate::modules::module;
use crate::staging::{RECORDED_IP, Staging, write_json};

const TYPES: [&str; 3] = ["counter", "bank", "probe"];

/// `stopped` is fully checkpointed; `killed` has further changes in the log.
pub(crate) fn record_host(release: &Release) {
    let [stopped, killed] = ["stopped", "killed"].map(|name| release.archive(name));
    let (mut host, mut history) = (Host::start(), History::default());
    history.begin(&host);
    history.step(&host, 0);
    assert!(host.stop().success());
    history.archive(&stopped, &[("data", &host)]);
    host.start_again();
    history.step(&host, 1);
    host.kill();
    history.archive(&killed, &[("data", &host)]);
}

/// Three killed hosts, with commits from before and after the cluster was formed.
pub(crate) fn record_cluster(release: &Release) {
    let member = || prepared_member(SocketAddr::from((RECORDED_IP, port::own().port())), &[]);
    let (mut cluster, mut history) = (Cluster::of(member), History::default());
    cluster.hosts[0].start_again();
    history.begin(&cluster.hosts[0]);
    history.step(&cluster.hosts[0], 0);
    cluster.admit(member());
    cluster.admit(member());
    cluster.settle();
    history.step(&cluster.hosts[0], 1);
    cluster.hosts.iter_mut().for_each(Host::kill);
    let hosts: Vec<_> = ["host-0", "host-1", "host-2"].into_iter().zip(&cluster.hosts).collect();
    history.archive(&release.archive("cluster"), &hosts);
}

/// A workload and its expected results. Only the probe's checksum, the revisions and the replies come from the host.
#[derive(Default)]
struct History {
    expected: BTreeMap<String, Value>,
    revisions: BTreeMap<&'static str, Value>,
    deleted: Vec<String>,
    repeats: Vec<Value>,
}

impl History {
    fn begin(&mut self, host: &Host) {
        for kind in TYPES {
            host.client().deploy(kind, &module(kind)).expect(201);
        }
        for n in 0..40 {
            self.add(host, &format!("k{n}"), n + 1);
        }
        self.add(host, "%C3%BC%2F%E2%82%AC%20%25", 41);
        self.add(host, &"x".repeat(1024), 42);
        // Large enough for an image file.
        host.client().call("probe/big/fill", "[2097152, 7]").expect(200);
    }

    fn step(&mut self, host: &Host, step: u8) {
        let mut client = host.client();
        // Some grains upgrade and write, some only upgrade, and the rest stay on their revision.
        client
            .deploy("counter", &releases::revised(&module("counter"), step))
            .expect(201);
        for n in 5 * step..5 * step + 10 {
            self.add(host, &format!("k{n}"), 1000);
            releases::get(host, &format!("/v1/grains/counter/k{}/get", n + 15));
        }
        for n in [30 + step, 32 + step] {
            client
                .send(&Request::new("DELETE", format!("/v1/grains/counter/k{n}")))
                .expect(204);
            self.expected.remove(&format!("counter/k{n}/get"));
        }
        self.deleted.push(format!("counter/k{}", 30 + step));
        self.add(host, &format!("k{}", 32 + step), -7);
        self.add(host, &format!("new{step}"), 1 << 62);
        self.keyed(host, &format!("counter/once{step}/add"), &json!({ "n": 5 }));
        client.call(&format!("bank/a{step}/deposit"), "[100]").expect(200);
        let transfer = json!({ "to": format!("b{step}"), "amount": 30 });
        self.keyed(host, &format!("bank/a{step}/transfer"), &transfer);
        wait::until_equal("the transfer is confirmed", 0, || {
            client.call(&format!("bank/a{step}/in_doubt"), "").integer()
        });
        client
            .call("probe/big/scatter", &format!("[100, {}]", 8 + step))
            .expect(200);
        self.expected.extend([
            (format!("counter/once{step}/get"), json!(5)),
            (format!("bank/a{step}/balance"), json!(70)),
            (format!("bank/b{step}/balance"), json!(30)),
            (
                "probe/big/checksum".to_owned(),
                client.call("probe/big/checksum", "").value(),
            ),
        ]);
        self.revisions = TYPES.map(|kind| (kind, releases::revisions(host, kind))).into();
    }

    fn add(&mut self, host: &Host, key: &str, n: i64) {
        let total = self.expected.entry(format!("counter/{key}/get")).or_insert(json!(0));
        *total = json!(total.as_i64().unwrap() + n);
        let reply = host.client().call(&format!("counter/{key}/add"), &format!("[{n}]"));
        assert_eq!(reply.value(), *total);
    }

    fn keyed(&mut self, host: &Host, path: &str, body: &Value) {
        let key = format!("repeat-{}", self.repeats.len());
        let reply = releases::keyed_call(host, path, &body.to_string(), &key).value();
        self.repeats
            .push(json!({ "path": path, "body": body, "key": key, "reply": reply }));
    }

    fn archive(&self, archive: &Path, hosts: &[(&str, &Host)]) {
        let staging = Staging::new();
        let facts = json!({ "revisions": self.revisions, "deleted": self.deleted, "repeats": self.repeats });
        write_json(&staging.path("facts.json"), &facts);
        write_json(&staging.path("expected.json"), &json!(self.expected));
        for (name, host) in hosts {
            staging.copy(&host.data(), name);
        }
        staging.compress(archive);
    }
}

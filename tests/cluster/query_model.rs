//! Compares queries with calling every grain, after seeded writes, deletions, deploys, evictions, migrations and absences
//! of hosts.

use std::collections::BTreeMap;

use granary_tests::query::ask;
use granary_tests::seed::{self, Random};
use granary_tests::{Client, Cluster, Host, Request, built, soak, wait};
use serde_json::{Value, json};

/// One type of each durability. `shape` has two revisions, whose method `shape` tells them apart.
const TYPES: [&str; 3] = ["shape", "probe-relaxed", "probe-volatile"];
/// A `shape` with the last key cannot be upgraded.
const KEYS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h-error"];
/// One more than the replicas of a grain, so that a grain can be active on a host that does not store it.
const HOSTS: usize = 4;

struct World {
    cluster: Cluster,
    random: Random,
    away: Option<usize>,
    is_upgraded: bool,
}

impl World {
    fn pick(&mut self, count: usize) -> usize {
        self.random.below(count as u64) as usize
    }

    /// The place of a host that runs.
    fn any_host(&mut self) -> usize {
        let at = self.pick(HOSTS);
        if self.away == Some(at) { (at + 1) % HOSTS } else { at }
    }

    fn client(&mut self) -> Client {
        let at = self.any_host();
        self.cluster.hosts[at].client()
    }

    /// Adds to, deletes or migrates some grains of each type.
    fn change_grains(&mut self) {
        for grain in TYPES.iter().flat_map(|kind| KEYS.map(|key| format!("{kind}/{key}"))) {
            let (path, once) = (format!("/v1/grains/{grain}"), self.random.bits().to_string());
            let request = match self.pick(6) {
                0..=2 => Request::new("POST", format!("{path}/add")).body(format!("[{}]", 1 + self.pick(9))),
                3 => Request::new("DELETE", path),
                _ => continue,
            };
            let reply = self.client().send(&request.header("idempotency-key", &once));
            assert!(reply.status < 300, "{grain}: {}", reply.text());
            if reply.status == 200 && self.pick(4) == 0 {
                let (asked, to) = (self.any_host(), self.any_host());
                self.cluster.migrate(asked, &grain, to);
            }
        }
    }

    fn evict(&self) {
        for host in self.cluster.running() {
            wait::until_equal("all grains are evicted", Some(0.0), || {
                host.metric("granary_activations")
            });
        }
    }

    /// Stops a host, or starts the one that is away.
    fn toggle_host(&mut self) {
        match self.away.take() {
            Some(at) => {
                self.cluster.hosts[at].start_again();
                self.cluster.settle();
            }
            None => {
                let at = self.any_host();
                self.cluster.hosts[at].stop();
                self.away = Some(at);
            }
        }
    }

    /// Deploys the second revision, or rolls it back.
    fn toggle_revision(&mut self) {
        let reply = match self.is_upgraded {
            true => self.client().roll_back("shape"),
            false => self.client().deploy("shape", &built::module_bytes("shape-2")),
        };
        assert!(reply.status < 300, "{}", reply.text());
        self.is_upgraded = !self.is_upgraded;
    }

    /// Until then calls themselves depend on the host that they reach.
    fn wait_for_one_revision(&self) {
        let revision = |host: &Host| host.client().fetch("/v1/modules/shape").value()["revision"].clone();
        wait::until("all hosts have the same revision", || {
            let revisions: Vec<Value> = self.cluster.running().map(revision).collect();
            revisions.iter().all(|other| *other == revisions[0]).then_some(())
        });
    }

    /// The model: what calls return. Only positive numbers are added, so a grain exists if it is not 0.
    fn call_each(&mut self, kind: &str, method: &str) -> BTreeMap<String, Value> {
        let mut client = self.client();
        let mut call = |key: &str, method: &str| client.call(&format!("{kind}/{key}/{method}"), "").value();
        let value = |key: &&str| (call(key, "get") != 0).then(|| ((*key).to_owned(), call(key, method)));
        KEYS.iter().filter_map(value).collect()
    }

    fn check(&mut self, kind: &str) {
        let method = if kind == "shape" && self.pick(3) > 0 {
            "shape"
        } else {
            "get"
        };
        // Calls upgrade grains and repair replicas, so the queries go first.
        let answers = [1 + self.pick(30), 60_000].map(|millis| {
            let query = format!("{kind}/{method}?deadline={millis}ms");
            let (rows, completeness) = ask(&mut self.client(), &query);
            (format!("{query}: {rows:?} {completeness}"), rows, completeness)
        });
        let model = self.call_each(kind, method);
        for (shown, rows, completeness) in &answers {
            let row = |row: &Value| (row["key"].as_str().unwrap().to_owned(), row["value"].clone());
            let values: BTreeMap<String, Value> = rows.iter().map(row).collect();
            assert_eq!(
                (values.len(), json!(rows.len())),
                (rows.len(), completeness["grains"]["answered"].clone()),
                "{shown}"
            );
            let Some(share) = completeness["per_cent"].as_f64() else {
                continue;
            };
            assert!(
                values.iter().all(|(key, value)| model.get(key) == Some(value)),
                "{shown}; calls: {model:?}"
            );
            assert!(
                share * model.len() as f64 <= 100.0 * values.len() as f64,
                "{shown}; calls: {model:?}"
            );
        }
        // A host that doesn't answer may have volatile grains that nobody else knows. With a database, a stopped
        // host is no longer a member.
        let (shown, rows, completeness) = &answers[1];
        let may_lack_grains =
            kind == "probe-volatile" && self.away.is_some() && !granary_tests::postgres::is_selected();
        assert_eq!(
            completeness["per_cent"],
            json!((!may_lack_grains).then_some(100.0)),
            "{shown}"
        );
        assert_eq!(rows.len(), model.len(), "{shown}; calls: {model:?}");
    }
}

#[test]
fn slow_a_query_equals_calling_every_grain() {
    let cluster = Cluster::start_with(HOSTS, &["--idle-timeout", "500ms"]);
    cluster.hosts[0]
        .client()
        .deploy("shape", &built::module_bytes("shape-1"))
        .expect(201);
    TYPES[1..].iter().for_each(|kind| cluster.deploy(kind));
    let mut world = World {
        cluster,
        random: Random::new(seed::of_this_run()),
        away: None,
        is_upgraded: false,
    };
    for round in 0..if soak::is_on() { 100 } else { 6 } {
        world.change_grains();
        let [evicts, toggles_host, deploys] = [0; 3].map(|_| world.pick(3) > 0);
        println!("round {round}: evicts {evicts}, toggles a host {toggles_host}, deploys {deploys}");
        if evicts {
            world.evict();
        }
        if toggles_host {
            world.toggle_host();
        }
        if deploys {
            world.toggle_revision();
        }
        world.wait_for_one_revision();
        TYPES.iter().for_each(|kind| world.check(kind));
    }
}

//! A client of the guest `member`, and the scenarios for rows and indexes that run both on one host and in a cluster.
//!
//! **Not here:** starting, stopping and damaging hosts, which the tests do themselves.

pub mod counts;
pub mod deploys;
pub mod feed;
pub mod lists;
pub mod lookups;
pub mod model;
pub mod unique;
pub mod users;

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use serde_json::{Value, json};

use crate::{Host, Reply, Request, built, wait};

/// Makes a host evict its grains soon enough for a test to wait for that.
pub const EVICTING: [&str; 2] = ["--idle-timeout", "300ms"];

/// The grains of one type that runs `member`. Each request goes to the next of the hosts.
#[derive(Debug)]
pub struct Members<'a> {
    hosts: Vec<&'a Host>,
    kind: &'static str,
    next: AtomicUsize,
}

impl<'a> Members<'a> {
    /// The type `kind`, through those of the hosts that run. Only a type named `member` can call its own grains.
    pub fn on(hosts: &'a [Host], kind: &'static str) -> Members<'a> {
        Members {
            hosts: hosts.iter().filter(|host| host.is_running()).collect(),
            kind,
            next: AtomicUsize::new(0),
        }
    }

    /// Deploys `member` as a new type, and waits until every host has its indexes.
    pub fn deployed(hosts: &'a [Host], kind: &'static str) -> Members<'a> {
        let members = Members::on(hosts, kind);
        members.deploy("member", "").expect(201);
        members.until_complete();
        members
    }

    /// The next host.
    pub fn host(&self) -> &'a Host {
        self.hosts[self.next.fetch_add(1, Ordering::Relaxed) % self.hosts.len()]
    }

    /// Sends a request once.
    pub fn send(&self, request: &Request<'_>) -> Reply {
        self.host().client().send(request)
    }

    /// Repeats a request for as long as it fails with a retryable error.
    pub fn insist(&self, request: &Request<'_>) -> Reply {
        wait::until("a request has a final reply", || {
            let reply = self.send(request);
            let is_final = reply.status < 400 || reply.json()["retryable"] != true;
            if !is_final {
                println!("retrying after {}", reply.text());
            }
            is_final.then_some(reply)
        })
    }

    /// GETs `/v1/ROUTE/TYPE` followed by `rest`.
    pub fn fetch(&self, route: &str, rest: &str) -> Reply {
        self.send(&Request::new("GET", format!("/v1/{route}/{}{rest}", self.kind)))
    }

    /// Calls a method exactly once, even while hosts come and go.
    pub fn call(&self, key: &str, method: &str, args: Value) -> Reply {
        let request = Request::new("POST", format!("/v1/grains/{}/{key}/{method}", self.kind));
        self.insist(&with_new_key(request).body(args.to_string()))
    }

    /// Gives a grain a [`profile`].
    pub fn try_set(&self, key: &str, profile: &Value) -> Reply {
        self.call(key, "set", profile.clone())
    }

    /// Gives a grain a profile without tags or a note.
    #[track_caller]
    pub fn set(&self, key: &str, name: Option<&str>, team: &str, score: i64) {
        self.try_set(key, &profile(name, team, score)).expect(200);
    }

    /// Deletes a grain.
    pub fn delete(&self, key: &str) {
        let request = Request::new("DELETE", format!("/v1/grains/{}/{key}", self.kind));
        self.insist(&with_new_key(request)).expect(204);
    }

    /// A grain's committed state.
    #[track_caller]
    pub fn state(&self, key: &str) -> Value {
        let state = self.fetch("grains", &format!("/{key}?state=true")).value()["state"].take();
        assert!(!state.is_null(), "`{key}` has no state");
        state
    }

    /// The POST of a lookup.
    pub fn lookup(&self, index: &str, lookup: &Value) -> Request<'static> {
        Request::new("POST", format!("/v1/find/{}/{index}", self.kind)).body(lookup.to_string())
    }

    /// Sends a lookup once.
    pub fn find(&self, index: &str, lookup: Value) -> Reply {
        self.send(&self.lookup(index, &lookup))
    }

    /// The keys on a lookup's only page, which has to be complete at the first attempt.
    #[track_caller]
    pub fn keys(&self, index: &str, lookup: Value) -> Vec<String> {
        let page = self.find(index, lookup).value();
        let end = json!([page["cursor"], page["complete"], page["missing"]]);
        assert_eq!(end, json!([null, true, []]), "{page}");
        keys(&page)
    }

    /// The rows of all of a lookup's pages. It waits while the index is incomplete.
    #[track_caller]
    pub fn rows(&self, index: &str, mut lookup: Value) -> Vec<Value> {
        let (mut rows, limit) = (Vec::new(), lookup["limit"].as_u64().unwrap_or(100));
        loop {
            let page = self.insist(&self.lookup(index, &lookup)).value();
            assert!(items(&page["rows"]).len() as u64 <= limit, "{page}");
            rows.extend_from_slice(items(&page["rows"]));
            if page["cursor"].is_null() {
                return rows;
            }
            lookup["cursor"] = page["cursor"].clone();
        }
    }

    /// Deploys a guest, with a query string.
    pub fn deploy(&self, guest: &str, query: &str) -> Reply {
        let request = Request::new("PUT", format!("/v1/modules/{}{query}", self.kind));
        self.send(&request.body(built::module_bytes(guest)))
    }

    /// Deploys `member-2`, and waits until every host knows of it.
    pub fn deploy_second(&self) {
        self.until_current(self.deploy("member-2", "?allow_breaking=true").expect(201));
    }

    /// The report of a dry run of `member-2`.
    pub fn try_second(&self) -> Value {
        let request = Request::dry_run(self.kind, &built::module_bytes("member-2"), "&allow_breaking=true");
        self.send(&request).value()["types"][0]["check"].take()
    }

    /// Goes back to the previous revision, and waits until every host knows of that.
    pub fn roll_back(&self) {
        let report = self.send(&Request::rollback(self.kind, "&allow_breaking=true")).value();
        self.until_revision(&report["types"][0]["module"]["revision"]);
    }

    /// Waits until every host has the revision of a deploy.
    pub fn until_current(&self, deployed: &Reply) {
        assert!(deployed.status < 300, "{}", deployed.text());
        self.until_revision(&deployed.json()["revision"]);
    }

    fn until_revision(&self, revision: &Value) {
        for host in &self.hosts {
            wait::until_equal("every host has the revision", revision.clone(), || {
                host.client().fetch(&format!("/v1/modules/{}", self.kind)).json()["revision"].take()
            });
        }
    }

    /// Waits until every host reports all indexes as complete.
    pub fn until_complete(&self) {
        for host in &self.hosts {
            wait::until_equal("the indexes are complete", Vec::new(), || {
                let status = host.client().fetch(&format!("/v1/indexes/{}", self.kind)).json();
                match status["indexes"].as_array() {
                    Some(indexes) => indexes.iter().filter(|it| it["complete"] != true).cloned().collect(),
                    None => vec![status],
                }
            });
        }
    }

    /// Waits until every host lists these grains as an index's only duplicate. None may call it complete meanwhile.
    pub fn until_duplicate(&self, index: &str, keys: &[&str]) {
        for host in &self.hosts {
            wait::until_equal("the duplicate is listed", Some(vec![json!(keys)]), || {
                let all = host.client().fetch(&format!("/v1/indexes/{}", self.kind)).json();
                let status = all["indexes"].as_array()?.iter().find(|it| it["name"] == index)?;
                assert_eq!(status["complete"], false, "{status}");
                Some(
                    items(&status["duplicates"])
                        .iter()
                        .map(|it| it["keys"].clone())
                        .collect(),
                )
            });
        }
    }

    /// The sum of a metric over the hosts.
    pub fn metric(&self, name: &str) -> f64 {
        self.hosts.iter().map(|host| host.metric(name).unwrap()).sum()
    }

    /// Waits until hosts that are [`EVICTING`] have no grain in memory.
    pub fn until_evicted(&self) {
        wait::until_equal("all grains are evicted", 0.0, || self.metric("granary_activations"));
    }
}

/// The arguments of `set`, which are also the row of the first revision.
pub fn profile(name: Option<&str>, team: &str, score: i64) -> Value {
    json!({"name": name, "team": team, "score": score, "tags": [], "note": ""})
}

/// The elements of an array.
#[track_caller]
pub fn items(array: &Value) -> &[Value] {
    array.as_array().unwrap_or_else(|| panic!("expected an array: {array}"))
}

/// The keys on a page.
#[track_caller]
pub fn keys(page: &Value) -> Vec<String> {
    texts(items(&page["rows"]), "key")
}

/// One text of each object.
#[track_caller]
pub fn texts(objects: &[Value], field: &str) -> Vec<String> {
    Vec::from_iter(objects.iter().map(|it| it[field].as_str().unwrap().to_owned()))
}

fn with_new_key(request: Request<'_>) -> Request<'_> {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    request.header("idempotency-key", &NEXT.fetch_add(1, Ordering::Relaxed).to_string())
}

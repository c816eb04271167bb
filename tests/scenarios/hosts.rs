//! The world of real hosts, reached by HTTP and the command line. Consecutive requests go to different hosts.
//!
//! The scenarios of one test share its hosts. Each begins without types, because those of the one before are deleted.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use granary_core::system::Resolution;
use granary_tests::cli::{Ended, granary};
use granary_tests::mounts::APP;
use granary_tests::portal::{self, Peer};
use granary_tests::postgres::{self, Postgres};
use granary_tests::secrets::Key;
use granary_tests::streams::Events;
use granary_tests::web_server::WebServer;
use granary_tests::{Cluster, Host, Request, built, courier, tasks, wait};
use serde_json::Value;

use crate::world::{DeadLetter, Effects, Failure, Reply, Retried, Scenario, Socket, World, response};

/// `host` or `cluster`: where to run all scenarios, also those that otherwise run only in virtual time.
const TARGET: &str = "GRANARY_SCENARIOS";

type Named<'a> = (&'a str, Scenario);

/// Runs a feature's scenarios on one host, or where `GRANARY_SCENARIOS` says.
pub(crate) fn run_feature(on_hosts: &[Named<'_>], virtual_only: &[Named<'_>]) {
    let all = [on_hosts, virtual_only].concat();
    match std::env::var(TARGET).as_deref() {
        Err(_) => Hosts::start(1, &[]).run(on_hosts),
        Ok("host") => Hosts::start(1, &[]).run(&all),
        Ok("cluster") => Hosts::start(3, &[]).run(&all),
        Ok(other) => panic!("invalid {TARGET} `{other}`: expected host or cluster"),
    }
}

/// Runs scenarios on one host whose storage is PostgreSQL.
pub(crate) fn run_on_postgres(scenarios: &[Named<'_>]) {
    if postgres::is_there("each_feature_works_on_postgres") {
        let server = Postgres::start();
        Hosts::start(1, &["--storage", &server.url(&server.create())]).run(scenarios);
    }
}

/// One host or a cluster.
pub(crate) struct Hosts {
    cluster: Cluster,
    next: Cell<usize>,
    server: WebServer,
    began: Instant,
    /// The types that the running scenario has deployed.
    types: BTreeSet<String>,
    /// The text of each host's `/metrics` when that scenario began, unless they have crashed since.
    earlier_metrics: Vec<String>,
    _key: Key,
}

impl Hosts {
    /// Runs the command line.
    pub(crate) fn cli(&self, words: &[&str]) -> Ended {
        granary(self.host(), words)
    }

    /// The sum of a metric over all hosts. A counter begins with the scenario, and again with each crash.
    #[track_caller]
    pub(crate) fn metric(&self, name: &str) -> f64 {
        let now: f64 = self.cluster.running().map(|host| host.metric(name).expect(name)).sum();
        let earlier = self.earlier_metrics.iter().filter(|_| name.ends_with("_total"));
        now - earlier.filter_map(|text| Host::metric_in(text, name)).sum::<f64>()
    }

    fn start(count: usize, flags: &[&str]) -> Hosts {
        let key = Key::of("a");
        let flags = [&APP[..], &key.flags(), flags].concat();
        Hosts {
            cluster: match count {
                1 => Cluster::of(|| Host::start_with(&flags)),
                _ => Cluster::start_with(count, &flags),
            },
            next: Cell::new(0),
            server: WebServer::start(|request, earlier| {
                let (status, body) = response(&request.path, earlier);
                (status, body.into())
            }),
            began: Instant::now(),
            types: BTreeSet::new(),
            earlier_metrics: Vec::new(),
            _key: key,
        }
    }

    fn run(mut self, scenarios: &[Named<'_>]) {
        for (name, scenario) in scenarios {
            for kind in std::mem::take(&mut self.types) {
                self.delete_type(&kind);
            }
            let metrics = |host: &Host| host.client().fetch("/metrics").text();
            self.earlier_metrics = self.cluster.running().map(metrics).collect();
            println!("scenario {name}, after {:.1?}", self.began.elapsed());
            scenario(&mut self);
        }
    }

    fn delete_type(&self, kind: &str) {
        let deletion = Request::new("DELETE", format!("/v1/modules/{kind}?confirm={kind}"));
        wait::until("the type is deleted", || {
            (self.request(&deletion).json()["done"] == true).then_some(())
        });
        // They outlast their type.
        self.cli(&["dead-letters", "drop", kind, "--all"]).ok();
    }

    fn host(&self) -> &Host {
        let hosts = &self.cluster.hosts;
        &hosts[self.next.replace(self.next.get() + 1) % hosts.len()]
    }

    fn is_cluster(&self) -> bool {
        self.cluster.hosts.len() > 1
    }

    /// Only a cluster may refuse a request for a while, when its grains look for new hosts after a crash.
    fn request(&self, request: &Request<'_>) -> granary_tests::Reply {
        wait::until("the cluster serves", || {
            let reply = self.host().client().send(request);
            let is_refused = self.is_cluster() && reply.status == 503 && reply.json()["committed"] == "no";
            (!is_refused).then_some(reply)
        })
    }

    fn fetch(&self, path: &str) -> Value {
        self.request(&Request::new("GET", format!("/v1/{path}"))).value()
    }

    fn deploy_with(&mut self, guest: &str, deploy: impl FnOnce(&Hosts, &str) -> Value) {
        // A type's other revisions are crates with a number.
        let kind = guest.trim_end_matches(char::is_numeric).trim_end_matches('-');
        let revision = deploy(self, kind);
        for host in self.cluster.running() {
            wait::until_equal("each host has the revision", revision.clone(), || {
                host.client().fetch(&format!("/v1/modules/{kind}")).json()["revision"].take()
            });
        }
        if kind == "portal" {
            portal::publish(self.host());
        }
        self.types.insert(kind.to_owned());
    }
}

impl World for Hosts {
    fn deploy(&mut self, guest: &str) {
        self.deploy_with(guest, |hosts, kind| {
            let deploy = Request::new("PUT", format!("/v1/modules/{kind}?allow_breaking=true"));
            let deployed = hosts.request(&deploy.body(built::module_bytes(guest)));
            deployed.expect(201).json()["revision"].take()
        });
    }

    fn deploy_now(&mut self, guest: &str) {
        self.deploy_with(guest, |hosts, kind| {
            let (host, module) = (hosts.host(), built::module(guest));
            granary(host, &["deploy", module.to_str().unwrap(), "--now"]).ok();
            host.client().fetch(&format!("/v1/modules/{kind}")).value()["revision"].take()
        });
    }

    fn crash(&mut self) {
        self.cluster.hosts.iter_mut().for_each(Host::kill);
        self.cluster.hosts.iter_mut().for_each(Host::start_again);
        if self.is_cluster() {
            self.cluster.settle();
        }
        self.earlier_metrics.clear();
    }

    fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    fn pause(&self, waited: Duration) {
        wait::pause(waited);
    }

    fn hosts(&self) -> Option<&Hosts> {
        Some(self)
    }

    fn invoke(&self, method: &str, args: Value, key: Option<&str>) -> Reply {
        let call = Request::new("POST", format!("/v1/grains/{method}")).body(args.to_string());
        reply(&self.request(&key.iter().fold(call, |call, key| call.header("idempotency-key", key))))
    }

    fn send(&self, method: &str, args: Value) {
        self.request(&courier::send(method, args)).expect(202);
    }

    fn delete(&self, grain: &str) {
        let deletion = Request::new("DELETE", format!("/v1/grains/{grain}"));
        self.request(&deletion).expect(204);
    }

    fn exists(&self, grain: &str) -> bool {
        self.fetch(&format!("grains/{grain}"))["exists"].as_bool().unwrap()
    }

    fn keys(&self, kind: &str) -> Vec<String> {
        each(&self.fetch(&format!("grains/{kind}"))["keys"], text)
    }

    fn effects(&self, grain: &str) -> Effects {
        let effects = courier::effects(self.host(), grain);
        let count = |name: &str| effects[name].as_u64().unwrap();
        let dead_letters = each(&effects["dead_letters"], dead_letter);
        assert_eq!(count("dead_letter_count"), dead_letters.len() as u64);
        Effects {
            schedules: each(&effects["schedules"], |it| it["args"].clone()),
            message_count: count("message_count"),
            messages: each(&effects["messages"], |it| it["args"].clone()),
            request_count: count("request_count"),
            dead_letters,
        }
    }

    fn set_paused(&self, grain: &str, is_paused: bool) {
        let verb = if is_paused { "pause" } else { "resume" };
        self.cli(&["deliveries", verb, grain]).ok();
    }

    fn retry(&self, target: &str, options: &Resolution) -> Retried {
        let mut words = vec!["dead-letters", "retry", target, "--all"];
        words.extend(options.is_forced.then_some("--force"));
        words.extend(options.repeats_failed.then_some("--repeat-failed"));
        words.extend(options.code.iter().flat_map(|code| ["--code", code]));
        words.extend(options.method.iter().flat_map(|method| ["--method", method]));
        let ended = self.cli(&words);
        if ended.code == 0 {
            return Retried::All;
        }
        assert!(ended.expect(1).stderr.contains("--force"), "{ended:?}");
        Retried::SomeNeedForce
    }

    fn start(&self, method: &str, args: Value) -> String {
        tasks::start(self.host(), method, &args.to_string())
    }

    fn tasks(&self, grain: &str) -> Vec<(String, String)> {
        let state = |task: &Value| (format!("{grain}/{}", text(&task["id"])), text(&task["state"]));
        each(&self.fetch(&format!("tasks/{grain}"))["tasks"], state)
    }

    fn try_result(&self, task: &str) -> Option<Reply> {
        let poll = Request::new("GET", format!("/v1/tasks/{task}/result")).header("granary-timeout", "2s");
        Some(self.request(&poll))
            .filter(|it| it.status != 202)
            .map(|it| reply(&it))
    }

    fn cancel(&self, task: &str) {
        tasks::control(self.host(), task, "cancel").expect(200);
    }

    fn kill(&self, task: &str) {
        tasks::control(self.host(), task, "kill").expect(200);
    }

    fn rerun(&self, task: &str) {
        let (grain, id) = task.rsplit_once('/').unwrap();
        self.cli(&["tasks", "rerun", grain, id, "--repeat-effects"]).ok();
    }

    fn drain(&self, grain: &str) {
        self.cli(&["tasks", "drain", grain]).ok();
    }

    fn serve(&self, kind: &str) -> String {
        self.server.allow(self.host(), kind);
        self.server.origin().to_owned()
    }

    fn request_count(&self, path: &str) -> usize {
        self.server.received(path).len()
    }

    fn find(&self, kind: &str, index: &str, lookup: Value) -> Value {
        let request = Request::new("POST", format!("/v1/find/{kind}/{index}")).body(lookup.to_string());
        self.request(&request).value()
    }

    fn subscribe(&self, key: &str, topic: &str) -> Box<dyn FnMut() -> Value + '_> {
        let mut events = Events::open(self.host(), &format!("/v1/events/courier/{key}/{topic}"));
        events.expect("ready");
        Box::new(move || events.expect(""))
    }

    fn connect(&self, key: &str, name: &str) -> Box<dyn Socket + '_> {
        Box::new(Peer::try_open(self.host(), &format!("/socket/{key}?name={name}"), &[]).unwrap())
    }

    fn webhook(&self, key: &str, id: &str, body: Value) -> u16 {
        let request = portal::webhook("github", &format!("/github/{key}"), (id, 0), &body);
        portal::app(self.host()).send(&request).status
    }
}

impl Socket for Peer {
    fn send(&mut self, text: &str) {
        Peer::send(self, &[text]);
    }

    fn receive(&mut self) -> String {
        self.text()
    }

    fn closed(&mut self) -> (u16, String) {
        Peer::closed(self)
    }
}

/// Also asserts that a failure is a complete problem document.
fn reply(reply: &granary_tests::Reply) -> Reply {
    if reply.status == 200 {
        return Ok(reply.json());
    }
    let code = text(&reply.json()["code"]);
    let mut problem = reply.problem(reply.status, &code);
    Err(Failure {
        status: reply.status,
        code,
        detail: text(&problem["detail"]),
        committed: text(&problem["committed"]),
        retryable: problem["retryable"] == true,
        error: problem["error"].take(),
    })
}

fn dead_letter(letter: &Value) -> DeadLetter {
    let (sender, calls) = (&letter["sender"], letter["calls"].as_array().into_iter().flatten());
    DeadLetter {
        id: letter["id"].as_u64().unwrap(),
        code: text(&letter["code"]),
        detail: text(&letter["detail"]),
        schedule: letter["schedule"].as_str().map(str::to_owned),
        sender: (!sender.is_null()).then(|| format!("{}/{}", text(&sender["type"]), text(&sender["key"]))),
        failed_calls: calls.map(|call| call["outcome"] == "failed").collect(),
    }
}

fn each<T>(array: &Value, read: impl Fn(&Value) -> T) -> Vec<T> {
    array.as_array().expect("an array").iter().map(read).collect()
}

#[track_caller]
fn text(value: &Value) -> String {
    value.as_str().expect("a string").to_owned()
}

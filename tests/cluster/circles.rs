//! Calls between grains on different hosts that wait for each other: one call of each circle fails long before its
//! deadline.

use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use granary_tests::occupied::{Occupied, occupy, queued};
use granary_tests::{Cluster, Host, Reply, soak, wait};
use serde_json::{Value, json};

/// The longest median time until a circle is found; a single one may meet a machine that is busy. Measured in soak. In
/// an ordinary run the error code tells, since a circle that isn't found ends with the deadline's code.
const TOLD: Duration = Duration::from_millis(300);
/// So many circles are enough for a median.
const CIRCLES: usize = 15;
/// In so many rounds [`CIRCLES`] transfers meet on any machine.
const ROUNDS: usize = 200;
const START: i64 = 1000;

#[test]
fn slow_circles_of_other_shapes_are_told_at_once() {
    let cluster = Cluster::start(3);
    cluster.deploy("probe");
    let mut places = Places::new(&cluster);
    close_circles(&mut places, 2);
    a_circle_with_a_call_that_was_passed_on_is_told_at_once(&mut places);
    transfers_that_cross_between_hosts_end_at_once_and_no_money_is_lost_or_made(&cluster);
}

/// Two transfers that cross end only when one gives way: soon, long before its deadline.
fn transfers_that_cross_between_hosts_end_at_once_and_no_money_is_lost_or_made(cluster: &Cluster) {
    cluster.deploy("sync-bank");
    let mut client = cluster.hosts[0].client();
    let keys: Vec<String> = (0..12).map(|key| format!("a{key}")).collect();
    for key in &keys {
        client
            .call(&format!("sync-bank/{key}/deposit"), &format!("[{START}]"))
            .expect(200);
    }
    let holder = |key: &String| cluster.holder(&format!("sync-bank/{key}"));
    let one = &keys[0];
    let other = keys
        .iter()
        .find(|key| holder(key) != holder(one))
        .expect("grains are spread");
    let (mut told, mut rounds) = (Vec::new(), 0);
    while told.len() < CIRCLES && rounds < ROUNDS {
        let transfer = |from: &str, to: &str, at: usize| {
            let (path, body) = (format!("sync-bank/{from}/transfer"), json!([to, 1]));
            call_in_background(&cluster.hosts[at % 3], path, &body)
        };
        let both = [transfer(one, other, rounds), transfer(other, one, rounds + 1)];
        rounds += 1;
        for (reply, began, ended) in both.map(|thread| thread.join().unwrap()) {
            if reply.status != 200 {
                reply.problem(508, "deadlock");
                told.push(ended - began);
            }
        }
    }
    assert!(told.len() >= CIRCLES, "{} met in {rounds} rounds", told.len());
    assert_told_at_once(told);
    let sum: i64 = [one, other]
        .map(|key| client.call(&format!("sync-bank/{key}/balance"), "[]").integer())
        .iter()
        .sum();
    assert_eq!(sum, 2 * START);
}

#[test]
fn a_circle_over_three_hosts_is_found_once_and_told_at_once() {
    let cluster = Cluster::start(3);
    cluster.deploy("probe");
    close_circles(&mut Places::new(&cluster), 3);
}

/// On each host a first grain calls a second one, which calls the next host's first grain. The second grains are busy
/// until all others wait, so every circle closes. One call of each circle has to fail, and only one.
fn close_circles(places: &mut Places<'_>, hosts: usize) {
    let cluster = places.cluster;
    let mut told = Vec::new();
    // A circle's grains decide which of its calls fails, so each round takes others.
    for round in 0..12 {
        let [firsts, seconds] = [0, 1].map(|_| (0..hosts).map(|host| places.take(host)).collect::<Vec<String>>());
        let busy: Vec<Occupied> = seconds.iter().map(|key| occupy(&cluster.hosts[0], key)).collect();
        let call = |host: usize| {
            let next = json!(["probe", firsts[(host + 1) % hosts], "add", [1]]);
            let path = format!("probe/{}/call", firsts[host]);
            call_in_background(
                &cluster.hosts[round % 3],
                path,
                &json!(["probe", seconds[host], "call", next]),
            )
        };
        let calls: Vec<_> = (0..hosts).map(call).collect();
        let closed = close(cluster, &seconds, busy);
        let mut codes = Vec::new();
        for call in calls {
            let (reply, _, ended) = call.join().unwrap();
            let outcome = reply.value()["value"].take();
            codes.push(outcome["code"].as_str().unwrap().to_owned());
            if outcome["code"] == "deadlock" {
                told.push(ended.saturating_duration_since(closed));
            }
        }
        codes.sort();
        let mut expected = vec!["deadlock"];
        expected.resize(hosts, "ok");
        assert_eq!(codes, expected, "round {round}: {told:?}");
        for (host, key) in firsts.iter().chain(&seconds).enumerate() {
            assert_eq!(cluster.holder(&format!("probe/{key}")), host % hosts);
        }
    }
    assert_told_at_once(told);
}

/// A grain that has moved is called through its former host, which knows the new one. A circle with such a call is
/// found, too.
fn a_circle_with_a_call_that_was_passed_on_is_told_at_once(places: &mut Places<'_>) {
    let cluster = places.cluster;
    let mut told = Vec::new();
    for round in 0..10 {
        let [one, other] = [0, 1].map(|host| places.take(host));
        let [busy_one, busy_other] = [0, 2].map(|host| places.take(host));
        let mut client = cluster.hosts[0].client();
        let call = |from: &str, through: &str, to: &str| {
            let call = json!(["probe", through, "call", ["probe", to, "add", [1]]]);
            call_in_background(&cluster.hosts[round % 3], format!("probe/{from}/call"), &call)
        };
        // The first host remembers where the other grain is, and isn't told that it moves.
        client
            .call(
                &format!("probe/{one}/call"),
                &json!(["probe", other, "get", []]).to_string(),
            )
            .expect(200);
        cluster.migrate(1, &format!("probe/{other}"), 2);
        let busy = [&busy_one, &busy_other].map(|key| occupy(&cluster.hosts[0], key));
        let calls = [call(&one, &busy_one, &other), call(&other, &busy_other, &one)];
        let closed = close(cluster, &[busy_one, busy_other], busy.into());
        for (reply, _, ended) in calls.map(|call| call.join().unwrap()) {
            if reply.value()["value"]["code"] == "deadlock" {
                told.push(ended.saturating_duration_since(closed));
            }
        }
        assert_eq!(told.len(), round + 1, "{told:?}");
    }
    assert_told_at_once(told);
}

/// Lets the busy grains at `keys` go on once each is called. Returns when the last went on, which closes the circle.
fn close(cluster: &Cluster, keys: &[String], busy: Vec<Occupied>) -> Instant {
    let mut client = cluster.hosts[0].client();
    for key in keys {
        wait::until_equal("the busy grain is called", 1, || queued(&mut client, key));
    }
    busy.into_iter().for_each(Occupied::release);
    Instant::now()
}

/// Checks the median time from a circle's closing to its end.
pub(crate) fn assert_told_at_once(mut told: Vec<Duration>) {
    told.sort();
    let (median, longest) = (told[told.len() / 2], *told.last().unwrap());
    let figure = format!(
        "{} circles were told, the median after {median:?}, the last after {longest:?}",
        told.len()
    );
    soak::measured(&figure, median <= TOLD);
}

/// Calls on a thread; returns the reply with the call's beginning and end.
fn call_in_background(host: &Host, path: String, body: &Value) -> JoinHandle<(Reply, Instant, Instant)> {
    let (mut client, body) = (host.client(), body.to_string());
    std::thread::spawn(move || {
        let began = Instant::now();
        let reply = client.call(&path, &body);
        (reply, began, Instant::now())
    })
}

/// Probes that nobody has called yet, by the host that they will be on.
pub(crate) struct Places<'a> {
    cluster: &'a Cluster,
    ids: Vec<String>,
    free: Vec<Vec<String>>,
    named: usize,
}

impl<'a> Places<'a> {
    pub(crate) fn new(cluster: &'a Cluster) -> Places<'a> {
        let hosts = cluster.hosts.len();
        Places {
            cluster,
            ids: (0..hosts).map(|at| cluster.id(at)).collect(),
            free: vec![Vec::new(); hosts],
            named: 0,
        }
    }

    /// Returns a new key on this host.
    pub(crate) fn take(&mut self, host: usize) -> String {
        let mut client = self.cluster.hosts[0].client();
        loop {
            if let Some(key) = self.free[host].pop() {
                return key;
            }
            let key = format!("p{}", self.named);
            self.named += 1;
            let status = client.fetch(&format!("/v1/grains/probe/{key}")).value();
            let at = self.ids.iter().position(|id| status["host"] == id.as_str());
            self.free[at.unwrap()].push(key);
        }
    }
}

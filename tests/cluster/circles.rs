//! Calls between grains on different hosts that wait for each other: one call of each circle of non-atomic methods fails long
//! before its deadline, and transactions run again.

use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use granary_tests::occupied::{Occupied, occupy, queued};
use granary_tests::{Cluster, Host, Reply, soak, wait};
use serde_json::{Value, json};

/// The longest median time until a circle is found; a single one may meet a machine that is busy. Measured in soak. In
/// an ordinary run the error code tells, since a circle that isn't found ends with the deadline's code.
const TOLD: Duration = Duration::from_millis(300);
/// Pairs of transfers that cross. Not all of them meet.
const ROUNDS: usize = 100;
const START: i64 = 1000;

#[test]
fn slow_circles_of_other_shapes_are_told_at_once() {
    let cluster = Cluster::start(3);
    cluster.deploy("probe");
    let mut places = Places::new(&cluster);
    close_circles(&mut places, 2);
    a_circle_with_a_call_that_was_passed_on_is_told_at_once(&mut places);
    transfers_that_cross_between_hosts_all_succeed(&cluster);
}

/// Of two transfers that cross, one gives way and runs again.
fn transfers_that_cross_between_hosts_all_succeed(cluster: &Cluster) {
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
    for round in 0..ROUNDS {
        let transfer = |from: &str, to: &str, at: usize| {
            let (path, body) = (format!("sync-bank/{from}/transfer"), json!([to, 1]));
            call_in_background(&cluster.hosts[at % 3], path, &body)
        };
        for thread in [transfer(one, other, round), transfer(other, one, round + 1)] {
            thread.join().unwrap().0.expect(200);
        }
    }
    let balances = [one, other].map(|key| client.call(&format!("sync-bank/{key}/balance"), "[]").integer());
    assert_eq!(balances, [START; 2]);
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
            let path = format!("probe/{}/call_separately", firsts[host]);
            call_in_background(
                &cluster.hosts[round % 3],
                path,
                &json!(["probe", seconds[host], "call_separately", next]),
            )
        };
        let calls: Vec<_> = (0..hosts).map(call).collect();
        let closed = close(cluster, &seconds, busy);
        let mut codes = Vec::new();
        for call in calls {
            let (reply, ended) = call.join().unwrap();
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
            let call = json!(["probe", through, "call_separately", ["probe", to, "add", [1]]]);
            call_in_background(
                &cluster.hosts[round % 3],
                format!("probe/{from}/call_separately"),
                &call,
            )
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
        for (reply, ended) in calls.map(|call| call.join().unwrap()) {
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

/// Calls on a thread; returns the reply with the time of its arrival.
fn call_in_background(host: &Host, path: String, body: &Value) -> JoinHandle<(Reply, Instant)> {
    let (mut client, body) = (host.client(), body.to_string());
    std::thread::spawn(move || (client.call(&path, &body), Instant::now()))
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

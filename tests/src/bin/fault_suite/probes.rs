//! Measures availability by writing to a few grains through every host.
//!
//! Each pair of grain and host has its own thread, so a call that hangs delays no other measurement.

use std::ops::Range;
use std::sync::Mutex;
use std::time::Duration;

use granary_tests::Request;

use crate::clients::{Outcome, Session};
use crate::outage::{self, Phase, Reach};
use crate::testbed::Testbed;

/// The type of the probed grains.
pub(crate) const GUEST: &str = "counter";
/// Every host starts out with this many probed grains, so that any victim has some to lose.
const GRAINS_PER_HOST: usize = 2;
/// Keys to try before concluding that placement avoids a host.
const MAX_KEYS: usize = 500;
/// The pause after each call. An outage is the time between two successes, so it includes one pause.
const PAUSE: Duration = Duration::from_millis(400);

/// Calls one grain through one host.
#[derive(Debug)]
pub(crate) struct Probe {
    key: String,
    /// The grain's host and replicas before the fault.
    owner: usize,
    replicas: Vec<usize>,
    pub(crate) host: usize,
    served: Mutex<Vec<Duration>>,
}

/// Creates the grains and returns their probes.
pub(crate) fn place(testbed: &Testbed<'_>) -> Vec<Probe> {
    let index = |id: &serde_json::Value| testbed.ids.iter().position(|known| id == known).unwrap();
    let mut client = testbed.cluster.hosts[0].client();
    let mut missing = vec![GRAINS_PER_HOST; testbed.ids.len()];
    let mut probes = Vec::new();
    for key in (0..MAX_KEYS).map(|number| format!("probe-{number}")) {
        client.call(&format!("{GUEST}/{key}/add"), "[1]").expect(200);
        let status = client.fetch(&format!("/v1/grains/{GUEST}/{key}")).value();
        let owner = index(&status["host"]);
        if missing[owner] == 0 {
            continue;
        }
        missing[owner] -= 1;
        let replicas: Vec<usize> = status["replicas"].as_array().unwrap().iter().map(index).collect();
        // With a database, a host needs no other one.
        let is_shared = testbed.database.is_some();
        assert_eq!(replicas.len(), if is_shared { 0 } else { 3 }, "{status}");
        probes.extend((0..testbed.cluster.hosts.len()).map(|host| Probe {
            key: key.clone(),
            owner,
            replicas: if is_shared { vec![host] } else { replicas.clone() },
            host,
            served: Mutex::default(),
        }));
        if missing.iter().all(|count| *count == 0) {
            return probes;
        }
    }
    panic!("{MAX_KEYS} grains did not cover all hosts; missing by host: {missing:?}");
}

impl Probe {
    /// Calls the grain until the scenario ends.
    pub(crate) fn run(&self, session: &mut Session<'_>) {
        let request = Request::new("POST", format!("/v1/grains/{GUEST}/{}/add", self.key)).body("[1]");
        session.pause_up_to(PAUSE);
        while !session.is_over() {
            if let Outcome::Done(_) = session.send(self.host, &self.key, &request) {
                self.served.lock().unwrap().push(session.now());
            }
            std::thread::sleep(PAUSE);
        }
    }

    /// Whether the host has to serve the grain and has not done so since this time.
    pub(crate) fn is_waiting(&self, reach: &Reach, since: Duration) -> bool {
        let served = self.served.lock().unwrap();
        reach.has_majority(self.host, &self.replicas) && served.last().is_none_or(|last| *last < since)
    }

    pub(crate) fn was_served_since(&self, since: Duration) -> bool {
        self.served.lock().unwrap().last().is_some_and(|last| *last >= since)
    }

    pub(crate) fn longest_outage(&self, phases: &[Phase]) -> Range<Duration> {
        outage::longest(phases, self.host, &self.replicas, &self.served.lock().unwrap())
    }

    pub(crate) fn describe(&self) -> String {
        let (key, owner, replicas, host) = (&self.key, self.owner, &self.replicas, self.host);
        format!("{key} (on host {owner}, replicas {replicas:?}) through host {host}")
    }
}

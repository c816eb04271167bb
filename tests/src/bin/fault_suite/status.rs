//! Compares what each host's status claims during a fault with the grains that really answer through it.

use std::time::Duration;

use granary_tests::{Client, Request};
use serde_json::Value;

use crate::clients::Clients;
use crate::outage::{LIMIT, Reach};
use crate::probes::Probe;
use crate::testbed::{Testbed, address};

/// Panics if a status stays untrue for as long as an outage may last.
pub(crate) fn check(testbed: &Testbed<'_>, clients: &Clients, probes: &[Probe], reach: &Reach) {
    let began = clients.now();
    for host in testbed.running() {
        let group = reach.0.iter().find(|group| group.contains(&host));
        while let Some(claims_all) = claims_all(host) {
            let silent = probes
                .iter()
                .find(|probe| probe.host == host && !probe.was_served_since(began));
            let untruth = match (claims_all, silent) {
                // With a database, no slot has a quorum to lose, but a host may be cut off from the directory.
                (true, Some(_)) if group.is_none() && testbed.database.is_some() => break,
                (true, Some(probe)) => format!("shows no outage, but {} does not answer", probe.describe()),
                (false, _) if group.is_some_and(|group| group.len() + 1 >= testbed.order.len()) => {
                    "shows an outage, but at most one host is away".to_owned()
                }
                _ => break,
            };
            assert!(clients.now() < began + LIMIT, "the status of host {host} {untruth}");
            std::thread::sleep(Duration::from_millis(250));
        }
    }
}

/// Whether the host says that it can serve every grain; `None` if it does not respond.
fn claims_all(host: usize) -> Option<bool> {
    let mut client = Client::new(address(host)).with_timeout(Duration::from_secs(1));
    let view: Value = client.try_send(&Request::new("GET", "/v1/cluster")).ok()?.json();
    // A host that has withdrawn says only that: it hears nobody, so it cannot count the slots without a quorum.
    let is_connected = view["withdrawn"] != true && view["database"]["available"] != false;
    Some(is_connected && view["cluster"]["slots_without_quorum"] == 0)
}

//! Grains whose first turn runs before their replicas have confirmed that they are new.

use std::time::Duration;

use granary_tests::{Cluster, postgres};

const SPECULATIONS: &str = "granary_cluster_speculations_total";
const ABORTED: &str = "granary_cluster_speculations_aborted_total";
/// Enough that each host is the first replica of several.
const KEYS: usize = 100;
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);

fn total(cluster: &Cluster, metric: &str) -> usize {
    let of_hosts = cluster.running().map(|host| host.metric(metric).unwrap());
    of_hosts.sum::<f64>() as usize
}

#[test]
fn slow_first_calls_run_speculatively_and_once() {
    if postgres::is_selected() {
        return;
    }
    let mut cluster = Cluster::start(3);
    cluster.deploy("probe");
    let mut client = cluster.hosts[0].client();
    for key in 0..KEYS {
        assert_eq!(client.call(&format!("probe/new{key}/add"), "[1]").integer(), 1);
    }
    // A host that is suspected for a moment makes the others take two rounds.
    assert!(total(&cluster, SPECULATIONS) > 0);

    // Looking at an absent grain leaves a promise on its replicas, which later refuse all lower ballots in its slot.
    // The host that misses this asks too low.
    cluster.hosts[2].stop();
    cluster.hosts[0].served("probe/sink/add", "[0]");
    for key in 0..KEYS {
        let path = format!("/v1/dead-letters?type=probe&key=absent{key}");
        client.fetch(&path).expect(200);
    }
    // Messages for it are queued until the dial fails, which no metric shows.
    std::thread::sleep(2 * DIAL_TIMEOUT);
    cluster.hosts[2].start_again();
    cluster.settle();
    for key in (0..KEYS).step_by(2) {
        assert_eq!(client.call(&format!("probe/absent{key}/add"), "[1]").integer(), 1);
        // Unlike a transaction's, this call would outlast its caller's abort.
        let path = format!("probe/absent{}/call_separately", key + 1);
        let outcome = client.call(&path, r#"["probe", "sink", "add", [1]]"#).value();
        assert_eq!(outcome["value"], 1 + key / 2, "an aborted turn calls nobody");
    }
    assert!(total(&cluster, ABORTED) > 0);
}

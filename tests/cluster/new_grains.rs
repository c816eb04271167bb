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
    cluster.deploy("counter");
    let mut client = cluster.hosts[0].client();
    for key in 0..KEYS {
        assert_eq!(client.call(&format!("counter/new{key}/add"), "[1]").integer(), 1);
    }
    // A host that is suspected for a moment makes the others take two rounds.
    assert!(total(&cluster, SPECULATIONS) > 0);

    // Looking at an absent grain leaves a promise on its replicas, which later refuse all lower ballots in its slot.
    // The host that misses this asks too low.
    cluster.hosts[2].stop();
    cluster.hosts[0].served("counter/sink/add", "[0]");
    for key in 0..KEYS {
        let path = format!("/v1/dead-letters?type=counter&key=absent{key}");
        client.fetch(&path).expect(200);
    }
    // Messages for it are queued until the dial fails, which no metric shows.
    std::thread::sleep(2 * DIAL_TIMEOUT);
    cluster.hosts[2].start_again();
    cluster.settle();
    for key in 0..KEYS {
        let (method, args, result) = [("add", "[1]", 1), ("mirror", r#"["sink"]"#, 0)][key % 2];
        assert_eq!(
            client.call(&format!("counter/absent{key}/{method}"), args).integer(),
            result
        );
    }
    assert!(total(&cluster, ABORTED) > 0);
    let sink = client.fetch("/v1/grains/counter/sink/get");
    let commits: usize = sink.expect(200).header("granary-seq").unwrap().parse().unwrap();
    assert_eq!(commits, 1 + KEYS / 2, "an aborted turn calls nobody");
}

//! Calls that go straight to their grain's host.

use granary_tests::{Cluster, port, wait};

use super::{Driver, balance, connect, deposit};

/// Adds a host that publishes its address.
fn join_published(cluster: &mut Cluster) -> usize {
    let address = port::own().to_string();
    let at = cluster.join_with(&["--listen", &address, "--direct-url", &format!("http://{address}")]);
    cluster.settle();
    at
}

/// Moves each client's wallet to a host, and makes deposits until they go straight there.
fn follow(cluster: &Cluster, at: usize, clients: &mut [Driver], sums: &mut [i64]) {
    let unforwarded = || cluster.hosts[at].counted("granary_cluster_arrivals_total", "hops", "0");
    for (client, sum) in clients.iter_mut().zip(sums) {
        let mut call = |client: &mut Driver| {
            *sum += 1;
            assert_eq!(client.ok(&deposit(1)), *sum, "{}", client.name);
        };
        call(client);
        cluster.migrate(0, &format!("wallet/{}", client.name), at);
        wait::until(&format!("{} calls the grain's host", client.name), || {
            let before = unforwarded();
            (0..5).for_each(|_| call(client));
            (unforwarded() >= before + 5).then_some(())
        });
    }
}

#[test]
fn slow_clients_follow_their_grain_and_fall_back() {
    let mut cluster = Cluster::start(2);
    cluster.deploy("wallet");
    let (mut clients, mut sums) = (connect(&[cluster.hosts[0].url()]), [0; 4]);
    // The clients have never heard of either host.
    for _ in 0..2 {
        let at = join_published(&mut cluster);
        follow(&cluster, at, &mut clients, &mut sums);
    }
    cluster.hosts[3].kill();
    for (client, sum) in clients.iter_mut().zip(sums) {
        assert_eq!(client.ok(&deposit(1)), sum + 1, "{}", client.name);
        assert_eq!(balance(&cluster.hosts[0], client), sum + 1);
    }
}

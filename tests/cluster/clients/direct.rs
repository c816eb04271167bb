//! Calls that go straight to their grain's host.

use granary_tests::keys::{Keys, user_flags};
use granary_tests::{Client, Cluster, Request, port, wait};
use serde_json::json;

use super::{Driver, balance, connect, deposit, host_with};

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
fn clients_follow_their_grain_and_fall_back() {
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

#[test]
fn another_cluster_at_a_hosts_address_runs_no_calls() {
    let mut other = host_with(&[]);
    other.kill();
    let mut cluster = Cluster::start(2);
    cluster.deploy("wallet");
    let (mut clients, mut sums) = (connect(&[cluster.hosts[0].url()]), [0; 4]);
    let at = join_published(&mut cluster);
    other.set_flags(&["--listen", &cluster.hosts[at].address().to_string()]);
    follow(&cluster, at, &mut clients, &mut sums);
    cluster.hosts[at].kill();
    other.start_again();
    for (client, sum) in clients.iter_mut().zip(sums) {
        assert_eq!(client.ok(&deposit(1)), sum + 1, "{}", client.name);
        assert_eq!(balance(&other, client), 0);
    }
}

#[test]
fn end_users_get_no_address() {
    let keys = Keys::generate();
    let mut cluster = Cluster::start_with(1, &user_flags("--users-public-key", &keys.path("public.pem")));
    let published = join_published(&mut cluster);
    let ask = |at| Request::new("GET", format!("/v1/cluster/hosts/{}/url", cluster.id(at)));
    let mut client = cluster.hosts[0].client();
    assert_eq!(client.send(&ask(0)).json(), json!({"url": null}));
    assert_eq!(
        client.send(&ask(published)).json(),
        json!({"url": cluster.hosts[published].url()})
    );
    let bearer = format!("Bearer {}", keys.token(json!({"sub": "ann"})));
    Client::new(cluster.hosts[0].address())
        .send(&ask(published).header("authorization", &bearer))
        .problem(403, "forbidden");
}

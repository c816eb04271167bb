//! Deleted grains stay deleted, and their keys can be used again, whatever crashes in between.

use granary_tests::{Client, Cluster, Host, Request, wait};

/// A counter's value, once a host answers for the grain.
fn value(client: &mut Client, key: &str) -> i64 {
    let get = Request::new("GET", format!("/v1/grains/counter/{key}/get"));
    wait::until("the grain answers", || {
        let reply = client.send(&get);
        (reply.status == 200).then(|| reply.integer())
    })
}

/// Adds without an idempotency key, so that no stored reply is kept beyond a deletion.
fn add_unrepeatably(client: &mut Client, key: &str, n: i64) -> i64 {
    client.call(&format!("counter/{key}/add"), &format!("[{n}]")).integer()
}

/// Adds once, by requests under one key until one is acknowledged.
fn add(client: &mut Client, key: &str, n: i64, once: &str) -> i64 {
    let add = Request::new("POST", format!("/v1/grains/counter/{key}/add"))
        .header("idempotency-key", once)
        .body(format!("[{n}]"));
    wait::until("the commit is acknowledged", || {
        let reply = client.send(&add);
        (reply.status == 200).then(|| reply.integer())
    })
}

fn delete(client: &mut Client, key: &str) {
    let delete = Request::new("DELETE", format!("/v1/grains/counter/{key}"));
    wait::until("the deletion is acknowledged", || {
        (client.send(&delete).status == 204).then_some(())
    });
}

/// Unless told otherwise a host is a cluster of one; a host that is `--alone` may become that later.
#[test]
fn slow_a_key_that_was_deleted_is_used_again_after_a_crash() {
    let one = ["--cluster-listen", "127.0.0.1:0"];
    let starts: [(&[&str], &[&str]); 3] = [(&one, &one), (&["--alone"], &one), (&["--alone"], &["--alone"])];
    for (first, later) in starts {
        let mut host = Host::start_with(first);
        host.deploy("counter");
        assert_eq!(add_unrepeatably(&mut host.client(), "alice", 30), 30);
        assert_eq!(add(&mut host.client(), "bob", 1, "b"), 1);
        delete(&mut host.client(), "alice");
        host.kill();
        host.set_flags(later);
        host.start_again();
        assert_eq!(value(&mut host.client(), "alice"), 0, "{first:?}, {later:?}");
        assert_eq!(add(&mut host.client(), "alice", 1, "c"), 1);
        assert_eq!(value(&mut host.client(), "bob"), 1);
        // Starts read both the log and the files that an orderly stop makes of it.
        for ends_well in [false, true, false] {
            if ends_well {
                assert!(host.stop().success());
            } else {
                host.kill();
            }
            host.start_again();
            assert_eq!(value(&mut host.client(), "alice"), 1, "{first:?}, {later:?}");
        }
    }
}

/// All hosts of a cluster crash at once between the deletion and the key's next use.
#[test]
fn what_three_hosts_have_deleted_stays_deleted_when_all_of_them_crash() {
    let mut cluster = Cluster::start(3);
    cluster.deploy("counter");
    for number in 0..6 {
        let (key, client) = (format!("k{number}"), &mut cluster.hosts[number % 3].client());
        // Half of the grains have replies that are kept for repeats.
        if number % 2 == 0 {
            add(client, &key, 5, &key);
        } else {
            add_unrepeatably(client, &key, 5);
        }
        delete(client, &key);
    }
    for round in 0..2 {
        cluster.hosts.iter_mut().for_each(Host::kill);
        cluster.hosts.iter_mut().for_each(Host::start_again);
        for number in 0..6 {
            let (key, client) = (format!("k{number}"), &mut cluster.hosts[(number + round) % 3].client());
            // The second half is used again from the first round on.
            let expected = if number < 3 { 0 } else { round as i64 };
            assert_eq!(value(client, &key), expected, "{key} in round {round}");
            if number >= 3 {
                add(client, &key, 1, &format!("{key}-{round}"));
            }
        }
    }
}

#[test]
fn slow_a_host_without_a_majority_says_nothing_of_a_state() {
    let cluster = Cluster::start(3);
    cluster.deploy("counter");
    let client = &mut cluster.hosts[0].client();
    // Both grains are active on the host that will be cut off.
    for key in ["gone", "there"] {
        add(client, key, 5, key);
        cluster.migrate(0, &format!("counter/{key}"), 0);
    }
    delete(client, "gone");
    assert_eq!(value(client, "gone"), 0);
    cluster.freeze(1, true);
    cluster.freeze(2, true);
    let hurried = |method, path: &str| Request::new(method, path).header("granary-timeout", "1s");
    let deletion = hurried("DELETE", "/v1/grains/counter/gone");
    let repeat = hurried("POST", "/v1/grains/counter/there/add")
        .header("idempotency-key", "there")
        .body("[5]");
    for request in [deletion, repeat] {
        let reply = client.send(&request);
        assert!([503, 504].contains(&reply.status), "{} {}", reply.status, reply.text());
    }
    cluster.freeze(1, false);
    cluster.freeze(2, false);
    cluster.settle();
    assert_eq!(add(client, "there", 5, "there"), 5, "the stored reply");
    delete(client, "gone");
}

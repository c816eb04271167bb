//! Queries over all grains of a type: each grain counts once, wherever it is, and an answer says what it lacks.

use granary_tests::query::ask;
use granary_tests::{Cluster, Request, built, port, wait};
use serde_json::json;

const GRAINS: u64 = 300;

#[test]
fn each_grain_counts_once_and_what_is_missing_is_said() {
    let mut cluster = Cluster::start(3);
    cluster.deploy("counter");
    let mut client = cluster.hosts[0].client();
    for number in 1..=GRAINS {
        client
            .call(&format!("counter/{number}/add"), &format!("[{number}]"))
            .expect(200);
    }
    // Some are in memory where they have no place by their hash.
    for number in 1..=5 {
        cluster.migrate(0, &format!("counter/{number}"), number % 3);
    }
    let sum = json!({ "value": GRAINS * (GRAINS + 1) / 2, "count": GRAINS });
    for host in &cluster.hosts {
        let (lines, completeness) = ask(&mut host.client(), "counter/get?reduce=sum");
        assert_eq!(
            (&lines[..], &completeness["per_cent"]),
            (&[sum.clone()][..], &json!(100.0)),
            "{completeness}"
        );
    }
    let (mut listed, _) = ask(&mut client, "counter/get?prefix=29&where=%3E290");
    listed.sort_by_key(|line| line["value"].as_u64());
    let expected = (291..300).map(|number: u64| json!({ "key": number.to_string(), "value": number }));
    assert!(listed.into_iter().eq(expected));

    cluster.deploy("probe");
    for bit in 0..30 {
        let add = format!("probe/bit{bit}/add");
        client.call(&add, &format!("[{}]", 1 << bit)).expect(200);
    }
    let (lines, _) = ask(&mut client, "probe/get?reduce=bits()");
    assert_eq!(lines, [json!({ "value": (1 << 30) - 1, "count": 30 })]);

    // Two of three replicas have every commit between them, and so a whole answer.
    let dead = cluster.id(2);
    cluster.hosts[2].kill();
    let (lines, completeness) = ask(&mut client, "counter/get?reduce=sum");
    assert_eq!(
        (&lines[..], &completeness["per_cent"]),
        (&[sum.clone()][..], &json!(100.0)),
        "{completeness}"
    );
    assert_eq!(completeness["hosts"]["silent"], json!([dead]));

    // One alone can't know whether its replicas are all the grains, or are current.
    cluster.freeze(1, true);
    let (_, completeness) = ask(&mut client, "counter/get?reduce=sum&deadline=2s");
    assert!(completeness["per_cent"].is_null(), "{completeness}");
    assert_eq!(completeness["hosts"]["answered"], 1);
    cluster.freeze(1, false);
}

#[test]
fn replicas_that_missed_commits_are_not_believed() {
    let mut cluster = Cluster::start_with(3, &["--idle-timeout", "500ms"]);
    cluster.deploy("counter");
    let mut client = cluster.hosts[0].client();
    let evict = |cluster: &Cluster| {
        for host in cluster.running() {
            wait::until_equal("all grains are evicted", Some(0.0), || {
                host.metric("granary_activations")
            });
        }
    };
    for key in 0..20 {
        client.call(&format!("counter/{key}/add"), "[1]").expect(200);
    }
    cluster.hosts[2].stop();
    for key in 0..15 {
        client.call(&format!("counter/{key}/add"), "[99]").expect(200);
    }
    for key in 15..20 {
        client
            .send(&Request::new("DELETE", format!("/v1/grains/counter/{key}")))
            .expect(204);
    }
    evict(&cluster);
    // The only quorum is then one replica that is current and one that is behind.
    cluster.hosts[1].stop();
    cluster.hosts[2].start_again();
    // A query gives no share if its host is behind on the configuration.
    let configuration = |host: usize| cluster.hosts[host].view()["cluster"]["configuration"].take();
    wait::until("the restarted host has caught up", || {
        (configuration(2) == configuration(0)).then_some(())
    });
    for host in [2, 0] {
        let (lines, completeness) = ask(&mut cluster.hosts[host].client(), "counter/get?reduce=sum&deadline=60s");
        let expected = (&[json!({"value": 1500, "count": 15})][..], &json!(100.0));
        assert_eq!((&lines[..], &completeness["per_cent"]), expected, "{completeness}");
    }
}

/// Two hosts run `GRANARY_PREVIOUS_BIN`, if that is set.
#[test]
fn hosts_of_the_previous_release_take_part() {
    let mut cluster = Cluster::start(1);
    for _ in 0..2 {
        let mut host = granary_tests::cluster::prepared_member(port::own(), &[]);
        host.set_binary(&built::previous());
        cluster.admit(host);
    }
    cluster.settle();
    cluster.deploy("counter");
    let mut client = cluster.hosts[0].client();
    for key in 0..20 {
        client.call(&format!("counter/{key}/add"), "[5]").expect(200);
    }
    for host in &cluster.hosts {
        let (lines, completeness) = ask(&mut host.client(), "counter/get?reduce=sum&where=%3E1&deadline=60s");
        let expected = (&[json!({"value": 100, "count": 20})][..], &json!(100.0));
        assert_eq!((&lines[..], &completeness["per_cent"]), expected, "{completeness}");
        assert_eq!(completeness["hosts"]["silent"], json!([]));
    }
}

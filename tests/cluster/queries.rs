//! Queries over all grains of a type: each grain counts once, wherever it is, and an answer says what it lacks.

use granary_tests::Cluster;
use granary_tests::query::ask;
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

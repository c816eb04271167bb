//! One cluster that uses each feature through hosts other than the grain's. It shows the wiring, and no rule.

use granary_tests::cli::granary;
use granary_tests::query::ask;
use granary_tests::streams::Events;
use granary_tests::{Cluster, Host, Request, built, courier, files, tasks, wait};
use serde_json::json;

#[test]
fn smoke_transactions_indexes_tasks_events_blobs_and_deploys_work_across_hosts() {
    let cluster = Cluster::start(3);
    for guest in ["teller", "machine", "courier", "files"] {
        cluster.deploy(guest);
    }
    a_transaction_commits_on_all_hosts_or_on_none(&cluster);
    every_host_finds_and_guards_the_rows(&cluster);
    a_task_calls_another_host_and_moves_while_it_waits(&cluster);
    every_host_gets_an_event(&cluster);
    every_host_serves_the_blobs(&cluster);
    a_deploy_and_a_rollback_reach_every_host(&cluster);
}

fn balances(host: &Host) -> [i64; 3] {
    [0, 1, 2].map(|key| host.served(&format!("teller/{key}/balance"), "[]").integer())
}

/// Leaves an account with a name on each host.
fn a_transaction_commits_on_all_hosts_or_on_none(cluster: &Cluster) {
    let mut client = cluster.hosts[1].client();
    for at in 0..3 {
        let open = json!([[{"add": 100}, {"name": format!("name-{at}")}]]);
        client.call(&format!("teller/{at}/run"), &open.to_string()).expect(200);
        cluster.migrate(1, &format!("teller/{at}"), at);
    }
    let pay = |cents: i64| json!([[{"call": ["1", [{"add": 1}]]}, {"call": ["2", [{"add": 2}]]}, {"add": -cents}]]);
    client.call("teller/0/run", &pay(3).to_string()).expect(200);
    client
        .call("teller/0/run", &pay(1000).to_string())
        .problem(422, "guest_error");
    assert_eq!(balances(&cluster.hosts[2]), [97, 101, 102]);
}

fn every_host_finds_and_guards_the_rows(cluster: &Cluster) {
    for host in &cluster.hosts {
        let page = wait::until("the index is complete", || {
            let page = host.client().fetch("/v1/find/teller/by_name?equals=name-2").json();
            (page["complete"] == true).then_some(page)
        });
        assert_eq!(
            page["rows"][0]["row"],
            json!({"name": "name-2", "cents": 102}),
            "{page}"
        );
        let (lines, _) = ask(&mut host.client(), "teller/balance?reduce=sum&deadline=60s");
        assert_eq!(lines, [json!({"value": 300, "count": 3})]);
    }
    let taken = cluster.hosts[1]
        .client()
        .call("teller/0/run", r#"[[{"name": "name-2"}]]"#);
    assert_eq!(taken.problem(409, "duplicate")["error"]["holder"], "2");
}

fn a_task_calls_another_host_and_moves_while_it_waits(cluster: &Cluster) {
    let charge = json!({"call": ["teller", "2", "add", [-2], null]});
    let task = tasks::start(
        &cluster.hosts[0],
        "machine/a/run",
        &json!([["signal", charge]]).to_string(),
    );
    tasks::until_waiting(&cluster.hosts[1], &task, "signal");
    for to in [0, 1] {
        cluster.migrate(2, "machine/a", to);
    }
    cluster.hosts[2].client().call("machine/a/paid", "[7]").expect(200);
    assert_eq!(tasks::result(&cluster.hosts[0], &task).value(), json!([7, null]));
    assert_eq!(balances(&cluster.hosts[0]), [97, 101, 100]);
}

fn every_host_gets_an_event(cluster: &Cluster) {
    let subscribe = |host| {
        let mut events = Events::open(host, "/v1/events/courier/a/news");
        events.expect("ready");
        events
    };
    let subscribers = Vec::from_iter(cluster.hosts.iter().map(subscribe));
    courier::call(&cluster.hosts[0], "a", "announce", json!([1])).expect(200);
    for mut events in subscribers {
        assert_eq!(events.expect(""), 1);
    }
}

fn every_host_serves_the_blobs(cluster: &Cluster) {
    let send = |at: usize, request: &Request<'_>| cluster.hosts[at].client().send(request);
    send(0, &files::first_request("a", "put-100", false)).expect(200);
    let url = send(1, &files::first_request("a", "upload-1000", true));
    send(2, &files::upload(&url, "upload-1000")).expect(200);
    for host in &cluster.hosts {
        assert_eq!(
            files::read_all(&mut host.client(), "a").unwrap(),
            ["put-100", "upload-1000"]
        );
    }
}

fn a_deploy_and_a_rollback_reach_every_host(cluster: &Cluster) {
    let until_all_run = |version: u32| {
        for host in &cluster.hosts {
            wait::until_equal("the revision runs", json!([version]), || {
                tasks::result(host, &tasks::start(host, "machine/a/run", r#"[["version"]]"#)).value()
            });
        }
    };
    let second = built::module_bytes("machine-2");
    cluster.hosts[1].client().deploy("machine", &second).expect(201);
    until_all_run(2);
    granary(&cluster.hosts[2], &["rollback", "machine"]).ok();
    until_all_run(1);
    assert_eq!(cluster.hosts[0].served("machine/a/notes", "[]").value(), json!([7]));
}

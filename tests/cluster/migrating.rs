//! Grains that migrate while they are called, and hosts that leave.

use granary_tests::seed::{self, Random};
use granary_tests::{Cluster, Request, wait};

use crate::writers::{self, Writers};

#[test]
fn a_grain_migrates_from_host_to_host_under_load_without_a_failed_call() {
    let mut random = Random::new(seed::of_this_run());
    let cluster = Cluster::start(3);
    cluster.deploy("counter");
    let writers = Writers::start(&cluster, 4, 2, &mut random);
    writers.until_acknowledged(100);
    let mut longest = 0;
    for round in 0..20 {
        let reply = cluster.migrate((round / 3) % 3, "counter/w0-0", round % 3);
        longest = longest.max(reply.json()["pause_us"].as_u64().unwrap());
        assert_eq!(cluster.holder("counter/w0-0"), round % 3);
        writers.until_acknowledged(50);
    }
    assert_eq!(writers.failures(), [""; 0], "migrating fails no call");
    println!("the longest pause of 20 migrations: {longest} us");
    writers::check(&cluster, writers.stop());
    the_reply_to_a_forwarded_call_names_the_grains_host(&cluster);
    a_refused_migration_names_its_cause_and_leaves_the_grain(cluster);
}

fn the_reply_to_a_forwarded_call_names_the_grains_host(cluster: &Cluster) {
    cluster.hosts[0].client().call("counter/a/add", "[1]").integer();
    for holder in [1, 2] {
        cluster.migrate(0, "counter/a", holder);
        for (at, host) in cluster.hosts.iter().enumerate() {
            let id = cluster.id(at);
            assert_eq!(
                host.client().fetch("/healthz").header("granary-host"),
                Some(id.as_str())
            );
            for (method, args) in [("add", "[1]"), ("get", "[]")] {
                let reply = host.client().call(&format!("counter/a/{method}"), args);
                reply.integer();
                let expected = (at != holder).then(|| cluster.id(holder));
                assert_eq!(
                    reply.header("granary-grain-host"),
                    expected.as_deref(),
                    "{method} at {at}"
                );
            }
        }
    }
}

#[test]
fn slow_the_reply_at_a_tasks_deadline_names_the_grains_host() {
    let cluster = Cluster::start(3);
    cluster.deploy("worker");
    let start = |at: usize, (name, value)| {
        let request = Request::new("POST", "/v1/grains/worker/a/approval").header(name, value);
        cluster.hosts[at].client().send(&request.body("[3600000]"))
    };
    start(0, ("prefer", "respond-async")).expect(202);
    let holder = cluster.holder("worker/a");
    let reply = start((holder + 1) % 3, ("granary-timeout", "2s"));
    assert_eq!(
        reply.expect(202).header("granary-grain-host"),
        Some(&*cluster.id(holder))
    );
}

fn a_refused_migration_names_its_cause_and_leaves_the_grain(mut cluster: Cluster) {
    cluster.hosts[0].client().call("counter/a/add", "[1]").integer();
    cluster.migrate(0, "counter/a", 0);
    let target = cluster.id(2);
    let migrate = |cluster: &Cluster, kind: &str| {
        let body = format!(r#"{{"type": "{kind}", "key": "a", "host": "{target}"}}"#);
        let request = Request::new("POST", "/v1/cluster/migrate").body(body);
        cluster.hosts[0].owner().send(&request)
    };
    migrate(&cluster, "countr").problem(404, "unknown_type");

    cluster.hosts[2].kill();
    wait::until("the host is known to be down", || {
        let members = cluster.hosts[0].view()["members"].as_array()?.clone();
        members.iter().any(|member| member["state"] == "down").then_some(())
    });
    let refused = migrate(&cluster, "counter").problem(503, "no_quorum");
    assert!(refused["detail"].as_str().unwrap().contains("is down"), "{refused}");
    assert_eq!(cluster.holder("counter/a"), 0);
}

#[test]
fn slow_a_grain_can_be_inspected_although_two_hosts_each_believe_it_is_on_the_other() {
    let cluster = Cluster::start_with(3, &["--idle-timeout", "2s"]);
    cluster.deploy("counter");
    // What the hosts cache depends on where a grain begins.
    let grains: Vec<String> = (0..16).map(|key| format!("counter/{key}")).collect();
    for grain in &grains {
        let add = || cluster.hosts[0].client().call(&format!("{grain}/add"), "[1]").integer();
        add();
        cluster.migrate(0, grain, 1);
        assert_eq!(add(), 2);
        // The first host has cached the second, which now remembers handing the grain to the first.
        cluster.migrate(0, grain, 0);
    }
    wait::until_equal("the grains are evicted", Some(0.0), || {
        cluster.hosts[0].metric("granary_activations")
    });
    for host in &cluster.hosts {
        for grain in &grains {
            let status = host.client().fetch(&format!("/v1/grains/{grain}")).value();
            assert_eq!((&status["exists"], &status["resident"]), (&true.into(), &false.into()));
        }
    }
}

#[test]
fn slow_a_drained_host_is_left_by_all_grains_without_a_failed_call_and_can_be_stopped() {
    let mut random = Random::new(seed::of_this_run());
    let mut cluster = Cluster::start(4);
    cluster.deploy("counter");
    let writers = Writers::start(&cluster, 6, 8, &mut random);
    writers.until_acknowledged(300);
    let drain = Request::new("POST", "/v1/cluster/drain");
    cluster.hosts[3].owner().send(&drain).expect(202);
    let gone = cluster.id(3);
    wait::until("the host is drained", || {
        let view = cluster.hosts[3].view();
        let own = view["members"]
            .as_array()
            .unwrap()
            .iter()
            .find(|member| member["host"] == gone.as_str())
            .unwrap()
            .clone();
        (view["cluster"]["activations"] == 0 && own["slots"] == 0).then_some(())
    });
    writers.until_acknowledged(300);
    assert_eq!(writers.failures(), [""; 0], "draining fails no call");
    // The host takes calls until it's stopped; clients are told of the others first.
    let mut drained = cluster.hosts.pop().unwrap();
    writers.retarget(&cluster);
    writers.until_acknowledged(300);
    assert!(drained.stop().success());
    writers.until_acknowledged(300);
    cluster.settle();
    writers::check(&cluster, writers.stop());
}

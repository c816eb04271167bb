//! More calls to a host's grains than it can do, by another host and by itself.

use std::num::NonZero;
use std::thread::available_parallelism;

use granary_tests::{Client, Cluster, Host, Request, wait};

/// More than the 64 calls per worker thread that start without being queued.
const CALLS_A_THREAD: usize = 200;
const PASSED_ON: &str = "granary_cluster_surplus_refused_total";
const BY_HTTP: &str = "granary_http_surplus_refused_total";

#[test]
fn slow_a_host_refuses_the_surplus_that_others_pass_on_to_it() {
    // The first host refuses nearly every call that has to wait, and the second none.
    let mut cluster = Cluster::start_first(&["--http-latency", "1ms"]);
    cluster.join_with(&["--http-latency", "60s"]);
    cluster.settle();
    cluster.deploy("probe");
    let keys: Vec<usize> = (0..200)
        .filter(|key| {
            cluster.hosts[0]
                .client()
                .call(&format!("probe/busy-{key}/add"), "[1]")
                .expect(200);
            cluster.holder(&format!("probe/busy-{key}")) == 0
        })
        .take(40)
        .collect();
    let refused = |host: usize, metric: &str| cluster.hosts[host].metric(metric).unwrap();
    flood(&cluster.hosts[1], &keys);
    assert!(refused(0, PASSED_ON) > 0.0);
    assert_eq!(refused(1, BY_HTTP), 0.0);
    flood(&cluster.hosts[0], &keys);
    assert!(refused(0, BY_HTTP) > 0.0);
}

/// Has a host take many calls at a time, until some are refused.
fn flood(host: &Host, keys: &[usize]) {
    let calls = CALLS_A_THREAD * available_parallelism().map_or(1, NonZero::get);
    let mut clients: Vec<Client> = (0..calls).map(|_| host.client()).collect();
    wait::until("some calls are refused", || {
        for (client, key) in clients.iter_mut().zip(keys.iter().cycle()) {
            let call = Request::new("POST", format!("/v1/grains/{}", path(*key)));
            client.write(&call.body("[200000]")).unwrap();
        }
        let refused = clients.iter_mut().filter_map(|client| {
            let reply = client.read().unwrap();
            (reply.status != 200).then(|| {
                reply.problem(503, "overloaded");
                assert!(reply.header("retry-after").is_some());
            })
        });
        (refused.count() > 0).then_some(())
    });
}

fn path(key: usize) -> String {
    format!("probe/busy-{key}/compute")
}

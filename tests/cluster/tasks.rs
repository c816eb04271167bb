//! Tasks in a cluster whose hosts die and hand grains over.

use granary_tests::tasks::{read, result, start, until_waiting};
use granary_tests::{Cluster, wait};

#[test]
fn a_task_survives_migration_and_fail_over_while_its_caller_waits_elsewhere() {
    let mut cluster = Cluster::start(3);
    cluster.deploy("worker");
    cluster.deploy("job");
    let approval = start(&cluster.hosts[2], "worker/a/approval", "[3600000]");
    cluster.migrate(2, "worker/a", 0).expect(200);
    until_waiting(&cluster.hosts[1], &approval, "signal");
    assert_eq!(read(&cluster.hosts[2], "shared", "get"), 0);
    cluster.migrate(2, "worker/shared", 0);
    let start_job = |n: usize| start(&cluster.hosts[1 + n % 2], &format!("job/{n}/run"), r#"["shared", 0]"#);
    (0..40).for_each(|n| drop(start_job(n)));
    cluster.hosts[0].kill();

    let [_, one, other] = &cluster.hosts[..] else {
        unreachable!()
    };
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| result(one, &approval).value());
        wait::until("the signal is accepted", || {
            let request = granary_tests::Request::new("POST", "/v1/grains/worker/a/approve");
            let reply = other
                .client()
                .send(&request.header("idempotency-key", "k").body(r#"["yes"]"#));
            (reply.status == 200).then_some(())
        });
        assert_eq!(waiting.join().unwrap(), "yes");
    });
    wait::until_equal("every job has called", 40, || read(other, "shared", "get"));
    // Each workflow deletes its grain after it has ended.
    wait::until("every job has ended", || {
        let keys = one.client().fetch("/v1/grains/job");
        (keys.status == 200 && keys.json()["keys"] == serde_json::json!([])).then_some(())
    });
    assert_eq!(read(one, "shared", "get"), 40);
}

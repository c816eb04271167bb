//! Unique IDs, passed-on errors and deleted types in a cluster.

use granary_tests::{Cluster, Host, Reply, Request, built, wait};

/// The reply with this status, once the cluster gives it.
fn eventually(host: &Host, request: &Request<'_>, status: u16) -> Reply {
    wait::until("the request gets its status", || {
        Some(host.client().send(request)).filter(|reply| reply.status == status)
    })
}

fn call(path: &str, body: &str) -> Request<'static> {
    Request::new("POST", format!("/v1/grains/{path}")).body(body)
}

#[test]
fn slow_ids_and_a_callees_status_are_the_same_on_every_host() {
    let cluster = Cluster::start(3);
    cluster.deploy("invoice");
    let ids = call("invoice/a/ids", r#"[["refusing"]]"#).header("idempotency-key", "k");
    let first = cluster.hosts[0].client().send(&ids).value();
    // The calls below change nothing, so they would not create the grains that are to migrate.
    let line = r#"["67e55044-10b1-426f-9247-bb680e5fe0c8", "1", "2026-03-01T00:00:00Z", "2026-04-01T00:00:00Z"]"#;
    for key in ["a", "refusing"] {
        cluster.hosts[0]
            .client()
            .call(&format!("invoice/{key}/add"), line)
            .expect(200);
    }
    for at in 0..3 {
        cluster.migrate(at, "invoice/a", at).expect(200);
        cluster.migrate(at, "invoice/refusing", (at + 1) % 3).expect(200);
        assert_eq!(cluster.hosts[at].client().send(&ids).value(), first);
        cluster.hosts[at].client().call("invoice/a/wrap", "[]").expect(409);
    }
}

#[test]
fn slow_a_host_that_missed_a_deletion_brings_no_grain_back() {
    let mut cluster = Cluster::start(3);
    cluster.deploy("counter");
    let delete = Request::new("DELETE", "/v1/modules/counter?confirm=counter");
    let deploy = Request::new("PUT", "/v1/modules/counter").body(built::module_bytes("counter"));
    for key in 0..12 {
        eventually(&cluster.hosts[2], &call(&format!("counter/{key}/add"), "[5]"), 200);
    }
    cluster.hosts[2].kill();
    eventually(&cluster.hosts[0], &delete, 200);
    let get = call("counter/0/get", "[]");
    cluster.hosts[1].client().send(&get).problem(404, "unknown_type");
    // The same module as before, so only the revisions tell the old grains from the new.
    eventually(&cluster.hosts[1], &deploy, 201);
    assert_eq!(
        eventually(&cluster.hosts[0], &call("counter/0/add", "[1]"), 200).integer(),
        1
    );

    cluster.hosts[2].start_again();
    for key in 0..12 {
        let value = eventually(&cluster.hosts[2], &call(&format!("counter/{key}/get"), "[]"), 200);
        assert_eq!(value.integer(), i64::from(key == 0), "counter/{key}");
    }
    wait::until_equal("only the new grain is listed", serde_json::json!(["0"]), || {
        cluster.hosts[2].client().fetch("/v1/grains/counter").json()["keys"].clone()
    });
}

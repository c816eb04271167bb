//! A grain costs what it changed: parking, init hooks, and garbage that is no state.

use std::collections::BTreeSet;
use std::path::Path;

use granary_tests::cli::granary;
use granary_tests::{Client, Host, built, wait};
use serde_json::json;

fn until_metric(host: &Host, name: &str, value: f64) {
    wait::until_equal(name, Some(value), || host.metric(name));
}

/// The bytes of the grain's last commit.
fn commit_bytes(client: &mut Client, grain: &str) -> u64 {
    let status = client.fetch(&format!("/v1/grains/{grain}?turns=true")).value();
    status["turns"][0]["commit_bytes"]
        .as_u64()
        .unwrap_or_else(|| panic!("{status}"))
}

pub(crate) fn is_on_disk(folder: &Path, text: &str) -> bool {
    std::fs::read_dir(folder).unwrap().any(|entry| {
        let path = entry.unwrap().path();
        match path.is_dir() {
            true => is_on_disk(&path, text),
            false => memchr::memmem::find(&std::fs::read(path).unwrap_or_default(), text.as_bytes()).is_some(),
        }
    })
}

#[test]
fn small_grains_share_instances_through_traps_restarts_and_crashes() {
    const GRAINS: i64 = 40;
    for tracking in ["auto", "compare"] {
        let mut host = Host::start_with(&["--dirty-tracking", tracking]);
        host.deploy("probe");
        let mut client = host.client();
        let add = |client: &mut Client, round: i64| {
            for key in 1..=GRAINS {
                let sum = client.call(&format!("probe/{key}/add"), &format!("[{key}]")).integer();
                assert_eq!(sum, round * key, "{tracking}");
            }
        };
        add(&mut client, 1);
        client.call("probe/large/fill", "[1000000, 7]").expect(200);
        let checksum = client.call("probe/large/checksum", "").value();
        client.call("probe/1/trap_after_write", "[100]").problem(500, "trap");
        client.call("probe/2/grow", "[3]").expect(200);
        for depth in 0..10 {
            client
                .call(&format!("probe/chain{}/add", "%2B".repeat(depth)), "[1]")
                .expect(200);
        }
        // Each of those grains holds an instance while it waits for the next.
        assert_eq!(client.call("probe/chain/chain", "[9]").integer(), 9);
        add(&mut client, 2);
        until_metric(&host, "granary_parked_grains", (GRAINS + 10) as f64);
        let [taken, vacant] =
            ["granary_slots_taken", "granary_vacant_instances"].map(|name| host.metric(name).unwrap());
        assert!(taken <= 20.0 && vacant >= 1.0, "{taken} slots, {vacant} vacant");
        let each = host.metric("granary_parked_bytes").unwrap() / (GRAINS + 10) as f64;
        assert!(each < 2_000.0, "{each} bytes per parked grain");

        // The second restart hands on records that nobody has decoded.
        host.restart();
        host.restart();
        add(&mut client, 3);
        assert_eq!(client.call("probe/large/checksum", "").value(), checksum);
        let counts = ["granary_resumed_total", "granary_loads_total"].map(|name| host.metric(name).unwrap());
        assert_eq!(counts, [(GRAINS + 1) as f64, 0.0]);
        host.kill();
        host.start_again();
        add(&mut host.client(), 4);
    }
}

#[test]
fn max_resident_counts_grains_from_before_a_restart_and_refuses_when_all_are_busy() {
    let host = Host::start_with(&["--max-resident", "4"]);
    host.deploy("probe");
    let mut client = host.client();
    for round in 0..2 {
        for key in 0..4 {
            assert_eq!(client.call(&format!("probe/{round}-{key}/add"), "[1]").integer(), 1);
            let resident = ["granary_activations", "granary_handed_over_grains"].map(|name| host.metric(name).unwrap());
            assert!(resident[0] + resident[1] <= 4.0, "{resident:?}");
        }
        host.restart();
    }
    client.call("probe/chain/chain", "[4]").problem(503, "overloaded");
}

#[test]
fn status_has_the_size_of_a_parked_grain() {
    let host = Host::start();
    host.deploy("probe");
    let mut client = host.client();
    client.call("probe/small/add", "[1]").expect(200);
    let mut parked_bytes = |key| client.fetch(&format!("/v1/grains/probe/{key}")).value()["parked_bytes"].as_u64();
    assert!(wait::until("the grain is parked", || parked_bytes("small")) < 8_000);
    assert_eq!(parked_bytes("unknown"), None);
}

#[test]
fn freed_memory_is_in_no_commit() {
    let host = Host::start();
    host.deploy("probe");
    let mut client = host.client();
    for (grain, state_bytes) in [("probe/small", 0), ("probe/large", 1_000_000)] {
        client
            .call(&format!("{grain}/fill"), &format!("[{state_bytes}, 7]"))
            .expect(200);
        let reply = client.call(&format!("{grain}/texts"), "[12000]");
        assert!(reply.expect(200).text().len() > 1_200_000);
        client.call(&format!("{grain}/add"), "[1]").expect(200);
        let after_read = commit_bytes(&mut client, grain);
        client.call(&format!("{grain}/churn"), "[1, 100000]").expect(200);
        let after_churn = commit_bytes(&mut client, grain);
        assert!(
            after_read < 2_000 && after_churn < 2_000,
            "{grain}: {after_read}, {after_churn}"
        );
    }

    let (rejected, kept) = ("4929-1863-5570-2048", "key-7395-0261-8834");
    client
        .call("probe/small/fail", &json!([rejected]).to_string())
        .problem(422, "guest_error");
    client
        .call("probe/small/echo", &json!([rejected]).to_string())
        .expect(200);
    client.call("probe/small/add", "[1]").expect(200);
    client.call(&format!("probe/{kept}/add"), "[1]").expect(200);
    let log = host.fullest_segment();
    assert!(
        is_on_disk(log.parent().unwrap(), kept),
        "the search finds what is stored"
    );
    assert!(!is_on_disk(log.parent().unwrap(), rejected));
}

#[test]
fn an_init_hook_runs_once_for_all_grains_and_each_has_its_own_hash_seed() {
    let host = Host::start();
    let mut client = host.client();
    let first_commit = |client: &mut Client, key: &str| {
        let grain = format!("probe-relaxed/{key}");
        assert_eq!(client.call(&format!("{grain}/add"), "[5]").integer(), 5);
        assert_eq!(client.call(&format!("{grain}/square"), "[9999]").integer(), 99_980_001);
        commit_bytes(client, &grain)
    };
    // Uploaded as the compiler wrote it, the module runs its hook in each grain.
    host.deploy("probe-relaxed");
    assert!(first_commit(&mut client, "old") > 20_000);
    assert_eq!(
        client.fetch("/v1/modules/probe-relaxed/footprint").json()["parked"],
        false
    );

    let deployed = granary(&host, &["deploy", built::module("probe-relaxed").to_str().unwrap()]);
    let lines: Vec<&str> = deployed.ok().lines().collect();
    assert!(lines[0].starts_with("probe-relaxed revision 2 deployed"), "{lines:?}");
    assert!(
        lines[1].contains(" B of memory and ") && lines[1].contains("share a base image"),
        "{lines:?}"
    );
    assert!(first_commit(&mut client, "new") < 1_500);
    assert_eq!(client.call("probe-relaxed/old/add", "[1]").integer(), 6);
    let random = |key| client.call(&format!("probe-relaxed/{key}/random"), "").text();
    assert_eq!(BTreeSet::from(["a", "b", "old", "new"].map(random)).len(), 4);
}

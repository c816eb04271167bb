//! Grains near their memory limit: warnings, upgrades, exports, imports and inspection.

use granary_tests::Host;
use granary_tests::cli::granary;
use granary_tests::rows::{call, deploy, failure};
use serde_json::{Value, json};

/// In JSON, a row with these names takes eleven times its 16 bytes of memory.
const LONG_NAMES: &str = "a_name_that_is_far_longer_than_the_number_that_it_labels_1 \
                          a_name_that_is_far_longer_than_the_number_that_it_labels_2 \
                          a_name_that_is_far_longer_than_the_number_that_it_labels_3";

#[test]
fn slow_a_state_whose_json_is_many_times_the_memory_limit_is_upgraded_inspected_exported_and_imported() {
    let host = Host::start_with(&["--memory-limit", "2MiB", "--upgrade-timeout", "1m"]);
    let rows = 48 << 10;
    deploy(&host, &format!("|{LONG_NAMES}|"));
    call(&host, "rows/a", "append", json!([rows]));
    deploy(&host, &format!("added|{LONG_NAMES}|"));
    assert_eq!(call(&host, "rows/a", "set", json!(["added", 7])), 2);

    let shown = granary(&host, &["inspect", "rows/a", "--state"]).ok().to_owned();
    assert!(shown.len() > 4 * (2 << 20), "{}", shown.len());
    let state: Value = serde_json::from_str(&shown).unwrap();
    assert_eq!(state["rows"].as_array().unwrap().len(), rows);

    let file = host.scratch().join("rows.jsonl");
    let file = file.to_str().unwrap();
    granary(&host, &["export", "rows", "--output", file]).ok();
    call(&host, "rows/a", "set", json!(["added", 8]));
    granary(&host, &["import", "rows", file, "--overwrite"]).ok();
    assert!(granary(&host, &["inspect", "rows/a", "--state"]).ok() == shown);
}

#[test]
fn slow_the_cpu_time_of_an_upgrade_follows_the_size_of_the_grain() {
    let host = Host::start_with(&["--upgrade-timeout", "100ms"]);
    deploy(&host, "||");
    for (grain, kib) in [("rows/small", 1), ("rows/large", 8 << 10)] {
        call(&host, grain, "reserve", json!([kib]));
    }
    deploy(&host, "||endless");
    for (grain, limit) in [("rows/small", "limit of 100 ms"), ("rows/large", "limit of 300 ms")] {
        assert_eq!(call(&host, grain, "append", json!([1])), 1);
        let reason = failure(&host, grain);
        assert!(
            reason.contains(limit) && reason.contains("--upgrade-timeout"),
            "{reason}"
        );
    }
}

#[test]
fn a_growing_vector_uses_the_whole_limit_with_warnings_and_an_explanation() {
    let host = Host::start_with(&["--memory-limit", "32MiB"]);
    deploy(&host, "||");
    // A vector that moved as it grew would not get past the third step.
    for (mib, warnings) in [(4, 0), (8, 0), (16, 0), (24, 1), (25, 1), (29, 2), (30, 2)] {
        call(&host, "rows/a", "reserve", json!([mib << 10]));
        let counted = host.metric("granary_memory_limit_warnings_total");
        assert_eq!(counted, Some(f64::from(warnings)), "{mib} MiB");
    }
    host.has_logged("a grain is near its memory limit");
    let problem = host
        .client()
        .call("rows/a/reserve", "[40000]")
        .problem(500, "memory_limit");
    assert!(problem["detail"].as_str().unwrap().contains("split it"), "{problem}");
    let logs = host.client().fetch("/v1/logs").text();
    assert_eq!(logs.matches("% of its memory limit").count(), 2, "{logs}");
    assert!(
        logs.contains("memory allocation of") && !logs.contains("RUST_BACKTRACE"),
        "{logs}"
    );
}

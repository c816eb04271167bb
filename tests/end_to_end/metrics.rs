//! docs/reference/metrics.md lists what `/metrics` shows, and the alerts and the dashboard use nothing else.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use granary_tests::{Host, Request, built, tasks, wait};

/// What Prometheus appends to a histogram's name for its series.
const OF_HISTOGRAMS: [&str; 3] = ["_bucket", "_sum", "_count"];

#[test]
fn the_documentation_lists_every_metric() {
    // The cluster's metrics are those of a host that others may join.
    let host = Host::start_with(&["--cluster-listen", "127.0.0.1:0"]);
    let shown = shown(&host.client().fetch("/metrics").expect(200).text());
    assert!(shown.len() > 50, "{shown:?}");
    let documented = documented();
    let missing: Vec<_> = shown.iter().filter(|metric| !documented.contains(metric)).collect();
    let unknown: Vec<_> = documented.iter().filter(|metric| !shown.contains(metric)).collect();
    assert!(
        missing.is_empty() && unknown.is_empty(),
        "docs/reference/metrics.md lacks {missing:#?} and has {unknown:#?}, which no host shows"
    );
}

#[test]
fn alerts_and_dashboard_use_documented_metrics() {
    let kinds: BTreeMap<String, String> = documented()
        .into_iter()
        .map(|(name, kind)| (name.split('{').next().unwrap().to_owned(), kind))
        .collect();
    for path in [
        "tools/packaging/prometheus/alerts.yml",
        "tools/packaging/prometheus/alerts_test.yml",
        "tools/packaging/grafana/granary.json",
    ] {
        let text = read(path);
        let used: BTreeSet<&str> = text
            .split(|letter: char| !(letter.is_ascii_alphanumeric() || letter == '_'))
            .filter(|word| word.starts_with("granary_"))
            .collect();
        assert!(!used.is_empty(), "{path}");
        for name in used {
            let histogram = OF_HISTOGRAMS.iter().find_map(|suffix| name.strip_suffix(suffix));
            let is_series = histogram.is_some_and(|name| kinds.get(name).is_some_and(|kind| kind == "histogram"));
            assert!(
                is_series || kinds.get(name).is_some_and(|kind| kind != "histogram"),
                "{path} uses {name}, which docs/reference/metrics.md doesn't list"
            );
        }
    }
}

#[test]
fn the_runbook_has_a_remedy_for_every_alert() {
    let names = |path: &str| -> BTreeSet<String> {
        let text = read(path);
        let words = text.split(|letter: char| !letter.is_ascii_alphabetic());
        words
            .filter(|word| word.starts_with("Granary") && *word != "Granary")
            .map(str::to_owned)
            .collect()
    };
    assert_eq!(
        names("tools/packaging/prometheus/alerts.yml"),
        names("docs/operations/runbook.md")
    );
}

#[test]
fn slow_waits_for_changes_and_tasks_are_no_latency_and_a_cancellation_is_told_from_a_failure() {
    let host = Host::start();
    host.deploy("member");
    host.deploy("worker");
    let cursor = host.client().fetch("/v1/changes/member").value()["cursor"].take();
    let poll = format!("/v1/changes/member?wait=300ms&cursor={}", cursor.as_str().unwrap());
    check_uncounted(&host, 0.3, || _ = host.client().fetch(&poll).expect(200));

    let task = tasks::start(&host, "worker/a/nap", "[3600000]");
    let result = Request::new("GET", format!("/v1/tasks/{task}/result")).header("granary-timeout", "300ms");
    check_uncounted(&host, 0.25, || _ = host.client().send(&result).expect(202));

    tasks::control(&host, &task, "cancel").expect(200);
    wait::until_equal("the task is counted", [Some(1.0); 2], || {
        ["granary_tasks_failed_total", "granary_tasks_cancelled_total"].map(|name| host.metric(name))
    });
}

/// Checks that the latency histogram leaves out this much of a request's time, however slow the rest of it is.
#[track_caller]
fn check_uncounted(host: &Host, seconds: f64, request: impl FnOnce()) {
    let counted = || host.metric("granary_http_request_seconds_sum").unwrap();
    let (began, before) = (Instant::now(), counted());
    request();
    let (latency, took) = (counted() - before, began.elapsed().as_secs_f64());
    assert!(latency <= took - seconds, "{latency} s of {took} s are counted");
}

/// The metrics of the documentation: each one's name, with its labels in braces if it has any, and its kind.
fn documented() -> Vec<(String, String)> {
    let text = read("docs/reference/metrics.md");
    let rows = text.lines().filter_map(|line| line.strip_prefix("| `granary_"));
    let metrics = rows.map(|row| {
        let (name, rest) = row.split_once("` | ").expect("a row begins with one name");
        let (kind, _) = rest.split_once(" | ").expect("the kind comes next");
        (format!("granary_{name}"), kind.to_owned())
    });
    let metrics: Vec<_> = metrics.collect();
    let once: BTreeSet<_> = metrics.iter().collect();
    assert_eq!(
        once.len(),
        metrics.len(),
        "docs/reference/metrics.md lists a metric twice"
    );
    metrics
}

/// The metrics that a host shows, as [`documented`] gives them.
fn shown(text: &str) -> Vec<(String, String)> {
    let kinds = text
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
    let metrics = kinds.map(|(name, kind)| {
        let start = format!("{name}{}{{", if kind == "histogram" { "_count" } else { "" });
        let labels = text.lines().find_map(|line| {
            let pairs = line.strip_prefix(&start)?.split("\",");
            let labels = Vec::from_iter(pairs.filter_map(|pair| Some(pair.split_once('=')?.0)));
            Some(format!("{{{}}}", labels.join(",")))
        });
        (format!("{name}{}", labels.unwrap_or_default()), kind.to_owned())
    });
    metrics.collect()
}

fn read(path: &str) -> String {
    std::fs::read_to_string(built::repository().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

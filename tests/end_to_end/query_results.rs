//! What a query makes of values: decimals, groups, limits, and what it says about mistakes and missing grains.

use granary_tests::query::ask;
use granary_tests::{Host, Request, built, cli, occupied, wait};
use serde_json::{Value, json};

const TOTALS: [&str; 6] = ["39.98", "0.10", "0.2", "100", "9.5", "9.50"];

/// A host with an outlet for each of [`TOTALS`].
fn outlets() -> Host {
    let host = Host::start();
    host.deploy("outlet");
    for (at, total) in TOTALS.iter().enumerate() {
        let outlet = json!({
            "total": total, "zip": "12345", "visits": 999_999_999_999_999_999_u64,
            "labels": {"tier": "gold", "land": "de", "size": "s"}, "tags": ["a", "b", "c", "d"],
        });
        host.client()
            .call(&format!("outlet/s{at}/set"), &json!([outlet]).to_string())
            .expect(200);
    }
    host
}

fn summaries(host: &Host, options: &str) -> (Vec<Value>, Value) {
    ask(&mut host.client(), &format!("outlet/summary?deadline=60s&{options}"))
}

/// One field of each row.
fn column(rows: &[Value], name: &str) -> Value {
    rows.iter().map(|row| row[name].clone()).collect()
}

#[test]
fn results_are_aggregated_and_mistakes_are_reported() {
    let host = outlets();
    values_are_summed_ordered_and_grouped_by_meaning(&host);
    mistakes_and_limits_are_reported(&host);
}

fn values_are_summed_ordered_and_grouped_by_meaning(host: &Host) {
    for (options, field, expected) in [
        ("reduce=sum&path=/total", "value", json!(["159.28"])),
        ("reduce=min&path=/total", "value", json!(["0.10"])),
        ("reduce=max&path=/total", "value", json!(["100"])),
        ("reduce=avg&path=/total&where=/total%3C1", "value", json!(["0.15"])),
        ("reduce=top(2)&path=/total", "value", json!(["100", "39.98"])),
        ("reduce=count&where=/total%3D%3D9.5", "value", json!([2])),
        (
            "reduce=count&group=/total",
            "group",
            json!(["0.1", "0.2", "9.5", "39.98", "100"]),
        ),
        ("reduce=count&group=/labels", "value", json!([6])),
        ("reduce=count&group=/tags", "group", json!([["a", "b", "c", "d"]])),
        ("reduce=histogram&path=/total", "from", json!([0.1, 0.2, 5, 20, 100])),
        (
            "reduce=histogram&path=/visits",
            "to",
            json!([1_000_000_000_000_000_000_u64]),
        ),
    ] {
        let (rows, completeness) = summaries(host, options);
        assert_eq!(column(&rows, field), expected, "{options}");
        let end = (&completeness["per_cent"], &completeness["warnings"]);
        assert_eq!(end, (&json!(100.0), &json!([])), "{options}");
    }
}

fn mistakes_and_limits_are_reported(host: &Host) {
    for (options, codes) in [
        ("reduce=sum&path=/zip", json!(["no_numbers"])),
        ("reduce=sum&path=/totl", json!(["path_not_found", "no_numbers"])),
        ("reduce=count&group=/totl", json!(["path_not_found"])),
        ("where=/zip%3Dnone&where=/totl%3E1", json!(["path_not_found"])),
        ("where=/zip%3D12345", json!(["not_comparable"])),
        ("where=/zip%3D%2212345%22", json!([])),
    ] {
        let warnings = summaries(host, options).1["warnings"].clone();
        assert_eq!(column(warnings.as_array().unwrap(), "code"), codes, "{options}");
    }
    for (options, rows, cut) in [
        ("limit=2", 2, json!("limit")),
        ("limit=7", 6, Value::Null),
        ("limit=2&reduce=count&group=/total", 2, json!("limit")),
        ("limit=5&reduce=count&group=/total", 5, Value::Null),
        ("limit=1&reduce=top&path=/total", 1, json!("limit")),
    ] {
        let (lines, completeness) = summaries(host, options);
        assert_eq!((lines.len(), &completeness["cut"]), (rows, &cut), "{options}");
    }
    let wrong = Request::new("POST", "/v1/query/outlet/summary?where=/visits%3D%3E2");
    let problem = host.client().send(&wrong).problem(400, "bad_arguments");
    assert!(problem["detail"].as_str().unwrap().contains("`/level>=3`"), "{problem}");

    let query = |more: &[&str]| {
        cli::granary(
            host,
            &[&["query", "outlet", "summary", "--require-complete"], more].concat(),
        )
    };
    assert_eq!(query(&["--reduce", "sum", "--path", "/total"]).ok(), "\"159.28\"");
    assert!(
        query(&["--path", "/totl"])
            .expect(0)
            .stderr
            .contains("`/totl` was not found")
    );
    assert!(query(&["--limit", "2"]).expect(1).stderr.contains("partial"));
}

#[test]
fn slow_a_query_ends_at_its_deadline_and_says_what_it_lacks() {
    let host = Host::start();
    short_deadlines_never_overstate_the_share(&host);
    a_busy_grain_is_waited_for_until_the_deadline(&host);
}

fn a_busy_grain_is_waited_for_until_the_deadline(host: &Host) {
    host.deploy("probe");
    let busy = occupied::occupy(host, "busy");
    // Its first turn makes the grain exist, and the second one keeps it busy.
    let gate = busy.gate().to_owned();
    busy.release();
    let mut client = host.client();
    client.call(&format!("probe/{gate}/add"), "[1]").expect(200);
    let mut waiting = host.client();
    let wait_at = Request::new("POST", "/v1/grains/probe/busy/wait_at").header("granary-timeout", "60s");
    waiting.write(&wait_at.body(json!([gate]).to_string())).unwrap();
    let words = ["query", "probe", "get", "--deadline", "500ms", "--require-complete"];
    wait::until("the query names the busy grain", || {
        let ended = cli::granary(host, &words);
        ended.stderr.contains("busy: ").then(|| assert_eq!(ended.code, 1))
    });
    std::thread::scope(|scope| {
        let query = scope.spawn(|| ask(&mut host.client(), "probe/get?prefix=busy&deadline=60s"));
        wait::until_equal("the query's call is queued", 1, || {
            occupied::queued(&mut client, "busy")
        });
        client
            .send(&Request::new("DELETE", format!("/v1/grains/probe/{gate}")))
            .expect(204);
        let (rows, completeness) = query.join().unwrap();
        assert!(rows.contains(&json!({"key": "busy", "value": 0})), "{rows:?}");
        assert_eq!(completeness["per_cent"], 100.0, "{completeness}");
    });
}

#[test]
fn slow_stored_grains_answer_with_the_code_that_a_call_runs() {
    let mut host = Host::start();
    host.client()
        .deploy("shape", &built::module_bytes("shape-1"))
        .expect(201);
    // The upgrade of the last one fails.
    for key in ["a", "b", "c-error"] {
        host.client().call(&format!("shape/{key}/add"), "[5]").expect(200);
    }
    host.stop();
    host.start_again();
    let mut client = host.client();
    assert!(client.deploy("shape", &built::module_bytes("shape-2")).status < 300);
    let (rows, completeness) = ask(&mut client, "shape/shape?reduce=sum&deadline=60s");
    assert_eq!(
        (&rows[0]["value"], &completeness["per_cent"]),
        (&json!(2 + 2 + 1), &json!(100.0))
    );
}

fn short_deadlines_never_overstate_the_share(host: &Host) {
    const GRAINS: u32 = 100;
    host.deploy("counter");
    let mut client = host.client();
    for key in 0..GRAINS {
        client.call(&format!("counter/{key}/add"), "[1]").expect(200);
    }
    for millis in [1, 1, 2, 3, 5, 10, 20, 50] {
        let (rows, completeness) = ask(&mut client, &format!("counter/get?reduce=count&deadline={millis}ms"));
        let share = completeness["per_cent"].as_f64().unwrap_or(0.0);
        assert!(share <= rows[0]["value"].as_f64().unwrap(), "{rows:?} {completeness}");
        assert!(share == 100.0 || completeness["cut"] == "deadline", "{completeness}");
    }
}

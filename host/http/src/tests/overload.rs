//! Queueing and load shedding as clients see them, on a paused clock.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;

use super::script::Served;
use super::wire::Got;
use crate::HttpConfig;

/// Calls `method` on this many connections at once, each with its own key. Returns the responses and their latencies.
async fn burst(served: &Served, calls: usize, method: &str, headers: &'static str) -> Vec<(Got, Duration)> {
    let body = if method == "wait" { "[1000]" } else { "" };
    let mut clients = JoinSet::new();
    for key in 0..calls {
        let mut wire = served.connect().await;
        let path = format!("/v1/grains/counter/k{key}/{method}");
        clients.spawn(async move {
            let sent = Instant::now();
            (wire.ask("POST", &path, headers, body).await, sent.elapsed())
        });
    }
    clients.join_all().await
}

#[tokio::test(start_paused = true)]
async fn a_burst_is_queued_and_not_refused() {
    let served = Served::start().await;
    let responses = burst(&served, 500, "wait", "").await;
    assert!(responses.iter().all(|(got, _)| got.status == 200));
    // Time in the queue counts against the deadline.
    let mut timeouts: Vec<Duration> = served.calls().iter().map(|call| call.timeout).collect();
    timeouts.sort();
    assert_eq!((timeouts.len(), timeouts[499]), (500, Duration::from_secs(10)));
    assert!(timeouts[0] < timeouts[499]);
}

#[tokio::test(start_paused = true)]
async fn calls_that_would_wait_beyond_the_latency_target_are_refused_and_do_not_run() {
    let config = HttpConfig {
        latency_target: Some(Duration::from_millis(5)),
        ..HttpConfig::default()
    };
    let served = Served::with(config).await;
    let mut refused = burst(&served, 500, "wait", "").await;
    refused.retain(|(got, _)| got.status != 200);
    assert!((1..=500 - 64).contains(&refused.len()), "{}", refused.len());
    for (got, _) in &refused {
        assert_eq!(got.problem(503, "overloaded")["committed"], "no");
        assert_eq!(got.header("retry-after"), Some("1"));
    }
    assert_eq!(served.calls().len(), 500 - refused.len());
    assert_eq!(served.api.metrics.surplus_refused.get(), refused.len() as u64);
}

#[tokio::test(start_paused = true)]
async fn many_refusals_are_paced_but_not_beyond_the_deadline() {
    for (headers, slowest_ms) in [("", 200), ("granary-timeout: 50ms\r\n", 50)] {
        let served = Served::start().await;
        let responses = burst(&served, 300, "full", headers).await;
        assert!(responses.iter().all(|(got, _)| got.status == 429));
        let latencies = || responses.iter().map(|(_, latency)| latency.as_millis());
        assert_eq!((latencies().min(), latencies().max()), (Some(0), Some(slowest_ms)));
    }
}

//! A planned restart waits for slow work while other callers are served.

use std::time::Duration;

use axum::body::Body;
use axum::routing::get;
use futures_util::stream::unfold;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until};

use crate::connection::arrival::Entrance;
use crate::connection::listener::Listener;
use crate::connection::{self, AtRest, Ending};
use crate::server::serve_api;
use crate::tests::script::Served;
use crate::tests::wire::{Dialer, Pipe, Wire, port};

const ADD: &str = "/v1/grains/counter/a/add";
const WAIT: &str = "/v1/grains/counter/a/wait";

/// A listener that can be told to restart.
struct Host {
    dialer: Dialer,
    order: oneshot::Sender<()>,
    /// Returns the connections that are handed over.
    paused: JoinHandle<Vec<AtRest<Pipe>>>,
    _script: Served,
}

/// What a caller with quick calls saw until the host had paused. Times are in milliseconds.
#[derive(Debug)]
struct Seen {
    took: u128,
    longest_wait: u128,
    handed_over: usize,
}

impl Host {
    async fn start() -> Host {
        Host::with_turn_of(Duration::ZERO).await
    }

    /// Starts a host with a running turn whose caller has left.
    async fn with_turn_of(length: Duration) -> Host {
        let script = Served::start().await;
        let (listener, dialer) = port(script.address, Entrance::Port);
        let (order, ordered) = oneshot::channel();
        let end = async {
            ordered.await.unwrap();
            Ending::Restart
        };
        let turn_end = Instant::now() + length;
        let served = serve_api(listener, script.api.clone(), end, move || sleep_until(turn_end));
        Host {
            dialer,
            order,
            paused: tokio::spawn(async { served.await.unwrap().1 }),
            _script: script,
        }
    }

    async fn connect(&self) -> Wire {
        self.dialer.connect().await.unwrap()
    }

    async fn begin_call(&self, ms: u64) -> Wire {
        let mut wire = self.connect().await;
        wire.send("POST", WAIT, "", &format!("[{ms}]")).await;
        wire
    }

    async fn restart(self) -> Seen {
        // Lets the host read what was sent.
        sleep(Duration::from_millis(1)).await;
        let began = Instant::now();
        self.order.send(()).unwrap();
        let (mut answered, mut longest) = (began, Duration::ZERO);
        let calls = async {
            loop {
                sleep(Duration::from_millis(7)).await;
                let mut wire = self.dialer.connect().await.unwrap();
                assert_eq!(wire.ask("POST", ADD, "", "[1]").await.status, 200);
                longest = longest.max(answered.elapsed());
                answered = Instant::now();
                assert!(began.elapsed() < Duration::from_secs(60), "the host never pauses");
            }
        };
        let handed_over = tokio::select! {
            biased;
            paused = self.paused => paused.unwrap().len(),
            () = calls => unreachable!(),
        };
        Seen {
            took: began.elapsed().as_millis(),
            longest_wait: longest.max(answered.elapsed()).as_millis(),
            handed_over,
        }
    }
}

#[track_caller]
fn assert_served_for(seen: &Seen, ms: u128) {
    assert!(seen.took.abs_diff(ms) < 20 && seen.longest_wait < 120, "{seen:?}");
}

#[tokio::test(start_paused = true)]
async fn a_slow_call_finishes_while_others_are_served_also_on_their_old_connections() {
    let host = Host::start().await;
    let (mut slow, mut idle) = (host.begin_call(3_000).await, host.connect().await);
    idle.write(format!("POST {ADD} HTTP/1.1\r\nhost: localhost\r\ncontent-le"))
        .await;
    let (seen, ()) = tokio::join!(host.restart(), async {
        sleep(Duration::from_secs(1)).await;
        idle.write("ngth: 3\r\n\r\n[2]").await;
        assert_eq!(idle.reply(true).await.body, "[2]");
    });
    assert_served_for(&seen, 3_000);
    assert_eq!(seen.handed_over, 1);
    assert_eq!(slow.reply(true).await.status, 200);
}

#[tokio::test(start_paused = true)]
async fn a_slow_upload_finishes_while_others_are_served() {
    let host = Host::start().await;
    let mut slow = host.connect().await;
    slow.write(format!(
        "POST {ADD} HTTP/1.1\r\nhost: localhost\r\ncontent-length: 3\r\n\r\n[5"
    ))
    .await;
    let (seen, reply) = tokio::join!(host.restart(), async {
        sleep(Duration::from_secs(4)).await;
        slow.write("]").await;
        slow.reply(true).await
    });
    assert_served_for(&seen, 4_000);
    assert_eq!(reply.body, "[5]");
}

#[tokio::test(start_paused = true)]
async fn a_turn_without_a_caller_finishes_while_others_are_served() {
    let host = Host::with_turn_of(Duration::from_secs(2)).await;
    assert_served_for(&host.restart().await, 2_000);
}

#[tokio::test(start_paused = true)]
async fn work_that_outlasts_the_drain_timeout_is_aborted_without_a_longer_pause() {
    let host = Host::with_turn_of(Duration::from_secs(50)).await;
    let mut endless = host.begin_call(50_000).await;
    let mut unread = host.connect().await;
    unread.send("POST", "/v1/grains/counter/a/big", "", "[4000000]").await;
    assert_served_for(&host.restart().await, 10_000);
    assert!(endless.is_closed().await);
}

#[tokio::test(start_paused = true)]
async fn a_log_stream_ends_at_once_and_says_where_to_resume() {
    let host = Host::start().await;
    let mut follower = host.connect().await;
    follower.send("GET", "/v1/logs?follow=true", "", "").await;
    follower.until("\nid: ").await;
    assert_served_for(&host.restart().await, 0);
    let rest = follower.until("\n0\r\n").await;
    assert!(rest.contains("id: "), "{rest}");
}

#[tokio::test(start_paused = true)]
async fn overlapping_slow_calls_all_finish_and_do_not_postpone_the_restart_for_long() {
    let host = Host::start().await;
    let mut calls = Vec::new();
    for number in 0..40 {
        let mut wire = host.connect().await;
        calls.push(tokio::spawn(async move {
            sleep(Duration::from_millis(50 * number)).await;
            wire.send("POST", WAIT, "", "[330]").await;
            wire
        }));
    }
    let (order, paused) = (host.order, host.paused);
    sleep(Duration::from_millis(75)).await;
    let began = Instant::now();
    order.send(()).unwrap();
    let handed_over = paused.await.unwrap();
    assert!(began.elapsed() < Duration::from_millis(1_500), "{:?}", began.elapsed());
    // Connections whose call had not begun were handed over, and all others were answered.
    let answered = 40 - handed_over.len();
    assert!((2..40).contains(&answered), "{answered}");
    for call in calls.into_iter().take(answered) {
        assert_eq!(call.await.unwrap().reply(true).await.status, 200);
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_is_handed_over_after_a_streamed_response_but_not_in_the_middle_of_it() {
    // Like a query's result: a line every second.
    let lines = || async {
        Body::from_stream(unfold(1, |number| async move {
            sleep(Duration::from_secs(1)).await;
            (number <= 3).then(|| (std::io::Result::Ok(format!("line {number}\n")), number + 1))
        }))
    };
    let script = Served::start().await;
    for (restart_after, is_handed_over) in [(1_500, false), (5_000, true)] {
        let (mut listener, dialer) = port(script.address, Entrance::Port);
        let mut wire = dialer.connect().await.unwrap();
        let routes = axum::Router::new().route("/healthz", get(lines));
        let (order, ending) = watch::channel(None);
        let accepted = listener.accept().await.unwrap();
        let served = tokio::spawn(connection::run(script.api.clone(), routes, accepted, ending));
        wire.send("GET", "/healthz", "", "").await;
        sleep(Duration::from_millis(restart_after)).await;
        order.send_replace(Some(Ending::Restart));
        assert_eq!(served.await.unwrap().is_some(), is_handed_over);
        assert!(wire.until("\n0\r\n").await.contains("line 3"));
    }
}

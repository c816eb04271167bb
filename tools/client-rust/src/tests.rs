//! The client against scripted servers, for what a real host rarely does.
//!
//! **Not here:** the scenarios that all clients share, which run on real hosts (`tests/cluster/clients.rs`).

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::timeout;

use crate::{AnyError, Client, Committed, Error, Stream};

const EVENTS: &str = "HTTP/1.1 200 OK\r\ngranary-request-id: 1\r\ncontent-type: text/event-stream\r\n";

/// Answers every request with `response`, and leaves the connection open.
fn serve(response: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            let response = response.clone();
            std::thread::spawn(move || {
                let mut requests = BufReader::new(&socket);
                while skip_request(&mut requests).is_some() && (&socket).write_all(response.as_bytes()).is_ok() {}
            });
        }
    });
    url
}

fn skip_request(requests: &mut impl BufRead) -> Option<()> {
    let mut length = 0;
    loop {
        let line = requests.by_ref().lines().next()?.ok()?;
        if let Some(value) = line.strip_prefix("content-length: ") {
            length = value.parse().unwrap();
        } else if line.is_empty() {
            return requests.read_exact(&mut vec![0; length]).ok();
        }
    }
}

fn replying(status: u16, headers: &str, body: &str) -> String {
    serve(format!(
        "HTTP/1.1 {status} \r\n{headers}content-length: {}\r\n\r\n{body}",
        body.len()
    ))
}

fn host(status: u16, body: &str) -> String {
    replying(status, "granary-request-id: 1\r\n", body)
}

fn streaming(events: &str) -> String {
    serve(format!("{EVENTS}\r\n{events}"))
}

fn run<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.unwrap().block_on(future)
}

async fn call(client: &Client) -> Result<u8, Error<AnyError>> {
    client.call("a", "b", "m", &()).await
}

async fn watch(client: &Client) -> Result<Stream<u8, AnyError>, Error<AnyError>> {
    client.call("a", "b", "m", &()).watch().await
}

#[test]
fn a_host_that_accepts_a_stream_and_sends_only_comments_is_left() {
    let silent = streaming(": alive\n\n");
    let ending = streaming("data: 1\n\nevent: end\ndata: {\"code\": \"moved\", \"retryable\": true}\n\n");
    let builder = Client::builder([silent.clone(), ending, silent, streaming("data: 2\n\n")]);
    // Shorter than the timeout for a connection without any bytes, which must not be what leaves the host.
    let builder = builder.timeout(Duration::from_secs(30));
    let client = builder.attempt_timeout(Duration::from_millis(1)).build().unwrap();
    run(async {
        let mut values = watch(&client).await.unwrap();
        while values.next().await.unwrap().unwrap() != 2 {}
    });
}

#[test]
fn a_caller_that_gives_up_on_a_silent_stream_gets_the_next_host() {
    let builder = Client::builder([streaming(": alive\n\n"), streaming("data: 1\n\n")]);
    let client = builder.attempt_timeout(Duration::from_secs(60)).build().unwrap();
    run(async {
        // A slow machine may miss the healthy host too, so the timeout grows.
        for ms in [200, 400, 800, 1600, 3200, 6400] {
            if let Ok(values) = timeout(Duration::from_millis(ms), watch(&client)).await {
                return assert_eq!(values.unwrap().next().await.unwrap().unwrap(), 1);
            }
        }
        panic!("the client has stayed with the silent host");
    });
}

#[test]
fn a_gateways_outage_is_retried_even_if_its_json_has_a_code() {
    let after = |first| run(call(&Client::builder([first, host(200, "1")]).build().unwrap()));
    for status in [408, 429, 503] {
        assert_eq!(after(replying(status, "", r#"{"code": "Unavailable"}"#)).unwrap(), 1);
    }
    let trap = after(host(500, r#"{"code": "trap", "committed": "no"}"#)).unwrap_err();
    assert_eq!((trap.code(), trap.committed()), ("trap", Committed::No));
}

/// In a `select!`, a stream that is renewing the token is not polled while another branch makes a call.
#[test]
fn a_request_that_is_not_polled_does_not_block_the_renewal_of_the_token() {
    let renewals = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&renewals);
    let builder = Client::builder([host(200, "1")]).token_source(move || {
        counted.fetch_add(1, Ordering::Relaxed);
        tokio::task::yield_now().map(|()| Ok::<_, String>("token".to_owned()))
    });
    let client = builder.build().unwrap();
    run(async {
        let mut suspended = Box::pin(watch(&client));
        assert!((&mut suspended).now_or_never().is_none());
        assert_eq!(call(&client).await.unwrap(), 1);
    });
    assert_eq!(renewals.load(Ordering::Relaxed), 1);
}

#[test]
fn a_token_source_that_hangs_or_fails_runs_again() {
    let renewals = AtomicUsize::new(0);
    let builder = Client::builder([host(200, "1")]).token_source(move || {
        let renewal = renewals.fetch_add(1, Ordering::Relaxed);
        async move {
            match renewal {
                0 => std::future::pending().await,
                1 => Err("offline"),
                _ => Ok("token".to_owned()),
            }
        }
    });
    let client = builder.build().unwrap();
    run(async {
        let hurried = client.call::<u8>("a", "b", "m", &()).timeout(Duration::from_millis(20));
        let (_, patient) = futures_util::future::join(hurried.into_future(), call(&client)).await;
        assert_eq!(patient.unwrap(), 1);
    });
}

#[test]
fn a_client_outlives_the_runtime_of_its_connections() {
    let client = Client::new(host(200, "1")).unwrap();
    for _ in 0..3 {
        let once = client.call::<u8>("a", "b", "m", &()).without_retries();
        assert_eq!(run(once.into_future()).unwrap(), 1);
    }
}

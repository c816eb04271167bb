//! Connections beyond the limits. One that asks for the host's health, metrics or status gets that one response, because
//! operators need those most when the host is full. All others are told why they are closed.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::activity::{ActivityTracker, TrackedStream};
use super::arrival::{Ends, Entrance};
use super::listener::{Accepted, Stream};
use super::tls::{Handshake, Offer};
use super::{FIRST_REQUEST_WAIT, last_words, protocol};
use crate::access::request_id;
use crate::api::Api;
use crate::error::HttpError;
use crate::exchange::answer;

/// Connections beyond the limits that are open at a time. Further ones are refused unread.
const OPEN_LIMIT: usize = 128;
/// From this many on, the oldest gives way to the next, so that idle clients cannot keep a probe out.
const WAITING_LIMIT: usize = 96;
/// How long an operator's request may take. The status waits 5 s for other hosts.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const HEAD_BYTES: usize = 1024;

const HEALTH: [&str; 2] = ["/healthz", "/readyz"];
/// The metrics, and what `granary status` reads.
const STATUS: [&str; 7] = [
    "/metrics",
    "/v1/apps",
    "/v1/cluster",
    "/v1/cluster/blobs",
    "/v1/modules",
    "/v1/deliveries",
    "/v1/stalled-tasks",
];

/// The tasks of a listener's connections beyond the limits.
#[derive(Default)]
pub(crate) struct Overflow {
    pub(crate) tasks: JoinSet<()>,
    /// A message tells a connection to give way. Its channel closes once it has, or is an operator's. Oldest first.
    waiting: VecDeque<mpsc::Sender<()>>,
}

/// One such connection, without its stream.
struct Excess {
    api: Arc<Api>,
    routes: axum::Router,
    ends: Ends,
    refusal: HttpError,
    displaced: mpsc::Receiver<()>,
}

impl Overflow {
    pub(crate) async fn take<S: Stream>(
        &mut self,
        (api, routes): (&Arc<Api>, &axum::Router),
        Accepted { stream, ends, unread }: Accepted<S>,
        refusal: HttpError,
    ) {
        self.waiting.retain(|waiting| !waiting.is_closed());
        if self.waiting.len() >= WAITING_LIMIT
            && let Some(oldest) = self.waiting.pop_front()
            && oldest.try_send(()).is_ok()
        {
            // A burst would otherwise fill `OPEN_LIMIT` with displaced tasks that have yet to run.
            oldest.closed().await;
        }
        while self.tasks.try_join_next().is_some() {}
        if self.tasks.len() >= OPEN_LIMIT {
            api.metrics.connections_refused.inc();
            if api.tls_for(ends).is_none() {
                write_at_once(stream, &refusal.into_bytes(request_id::fresh(), &api.host)).await;
            }
            return;
        }
        let (waiting, displaced) = mpsc::channel(1);
        self.waiting.push_back(waiting);
        let (api, routes) = (api.clone(), routes.clone());
        let connection = Excess {
            api,
            routes,
            ends,
            refusal,
            displaced,
        };
        self.tasks.spawn(connection.open(stream, unread));
    }
}

impl Excess {
    async fn open<S: Stream>(mut self, stream: S, unread: Vec<u8>) {
        let api = self.api.clone();
        let Some(tls) = api.tls_for(self.ends) else {
            return self.serve(stream, unread).await;
        };
        let handshake = timeout(FIRST_REQUEST_WAIT, tls.accept(stream, Offer::Http1));
        match self.unless_displaced(handshake).await {
            Some(Ok(Ok(Handshake::Http1(stream)))) => self.serve(stream, unread).await,
            _ => api.metrics.connections_refused.inc(),
        }
    }

    async fn serve(mut self, mut stream: impl Stream, mut head: Vec<u8>) {
        let read = timeout(FIRST_REQUEST_WAIT, read_line(&mut stream, &mut head));
        let is_displaced = self.unless_displaced(read).await.is_none();
        let (api, ends) = (&self.api, self.ends);
        if is_operators(&head, ends.entrance) {
            self.displaced.close();
            let routes = &self.routes;
            let service =
                service_fn(|request| async move { Ok::<_, Infallible>(answer(api, routes, ends, request).await) });
            let stream = TokioIo::new(TrackedStream::new(stream, head, ActivityTracker::default()));
            let served = protocol(&api.config)
                .keep_alive(false)
                .serve_connection(stream, service);
            if !matches!(timeout(REQUEST_TIMEOUT, served).await, Ok(Ok(()))) {
                tracing::debug!(peer = %ends.peer, "a connection beyond the limit closed before its response");
            }
            return;
        }
        api.metrics.connections_refused.inc();
        if is_displaced {
            return write_at_once(stream, &self.refusal.into_bytes(request_id::fresh(), &api.host)).await;
        }
        tokio::select! {
            biased;
            () = last_words(stream, self.refusal, &api.host) => {}
            _ = self.displaced.recv() => {}
        }
    }

    async fn unless_displaced<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            done = work => Some(done),
            _ = self.displaced.recv() => None,
        }
    }
}

/// Reads until `head` has a whole line, or no more can be expected.
async fn read_line(stream: &mut (impl AsyncRead + Unpin), head: &mut Vec<u8>) {
    head.reserve(HEAD_BYTES);
    while !head.contains(&b'\n') && head.len() < HEAD_BYTES && matches!(stream.read_buf(head).await, Ok(1..)) {}
}

/// Whether a request that begins like this is served beyond the limits. Its caller is authorized as always.
fn is_operators(head: &[u8], entrance: Entrance) -> bool {
    // HAProxy's default check.
    if head.starts_with(b"OPTIONS / ") {
        return entrance != Entrance::App;
    }
    let mut words = head.split(|byte| matches!(byte, b' ' | b'?'));
    let (Some(b"GET" | b"HEAD"), Some(path)) = (words.next(), words.next()) else {
        return false;
    };
    let is_in = |paths: &[&str]| paths.iter().any(|known| known.as_bytes() == path);
    is_in(&HEALTH) || (entrance != Entrance::App && is_in(&STATUS))
}

/// Writes as much as the connection takes without waiting.
async fn write_at_once(mut stream: impl AsyncWrite + Unpin, bytes: &[u8]) {
    std::future::poll_fn(|cx| {
        let _ = Pin::new(&mut stream).poll_write(cx, bytes);
        Poll::Ready(())
    })
    .await;
}

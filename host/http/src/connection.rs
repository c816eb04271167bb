//! One connection: its requests one after the other, until it rests too long, comes too slowly, or the host stops.

pub(super) mod activity;
pub(super) mod arrival;
pub(super) mod descriptors;
mod http2;
pub(super) mod listener;
pub(super) mod overflow;
pub(super) mod per_ip;
pub(super) mod tls;

use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::http::{Request, Version};
use granary_core::api::Code;
use http_body_util::{BodyExt, Either};
use hyper::body::{Body, Incoming};
use hyper::header::{CONNECTION, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

use self::activity::{ActivityTracker, Phase, TrackedStream};
use self::arrival::{Ends, Entrance};
use self::listener::{Accepted, Stream};
use self::tls::{Handshake, Offer, Tls};
use super::access::request_id;
use super::api::Api;
use super::arguments::body::SLOWEST;
use super::blobs::download::Pausable;
use super::config::HttpConfig;
use super::error::HttpError;
use super::exchange::answer;
use super::routes::logs::Endless;
use super::wakeups::WakeFilter;
use super::{ReplyBody, Response};

/// The most bytes that are still read from a client after the host's last words.
const LINGER_LIMIT: usize = 1 << 20;
/// How often in a header timeout a connection is looked at: a timeout is that part too long at most.
const LOOKS: u32 = 8;
/// How long a TLS connection that has to close waits for a request: for a new client's first, or a busy client's next.
/// The latter is within the first grace period of a restart.
const FIRST_REQUEST_WAIT: Duration = Duration::from_secs(1);
const NEXT_REQUEST_WAIT: Duration = Duration::from_millis(50);

/// Why a host takes no more requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The host stops.
    Stop,
    /// Another process of this host goes on, also with connections that are at rest.
    Restart,
}

/// A connection without an open request, with bytes that were read and not used.
pub(super) type AtRest<S> = (S, Vec<u8>);

/// Answers a connection's requests until it closes or `end` is set; then the open requests are the last. Returns the
/// connection if it can go on in another process, which one with TLS cannot.
pub(super) async fn run<S: Stream>(
    api: Arc<Api>,
    rest: axum::Router,
    accepted: Accepted<S>,
    end: watch::Receiver<Option<Ending>>,
) -> Option<AtRest<S>> {
    match api.tls_for(accepted.ends) {
        None => serve_http1(&api, rest, accepted, end).await,
        Some(tls) => {
            // Boxed, so that plain connections need no room for it.
            Box::pin(serve_tls(&api, rest, (tls, accepted), end)).await;
            None
        }
    }
}

async fn serve_tls<S: Stream>(
    api: &Arc<Api>,
    rest: axum::Router,
    (tls, Accepted { stream, ends, .. }): (&Tls, Accepted<S>),
    end: watch::Receiver<Option<Ending>>,
) {
    let given_up = async {
        ended(end.clone()).await;
        tokio::time::sleep(FIRST_REQUEST_WAIT).await;
    };
    let handshake = tokio::select! {
        handshake = tokio::time::timeout(api.config.header_timeout, tls.accept(stream, Offer::Both)) => handshake,
        () = given_up => return,
    };
    match handshake.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok(Handshake::Http2(stream)) => Box::pin(http2::serve(api, rest, (stream, ends), end)).await,
        Ok(Handshake::Http1(stream)) => {
            let unread = Vec::new();
            Box::pin(serve_http1(api, rest, Accepted { stream, ends, unread }, end)).await;
        }
        Ok(Handshake::Plain(stream)) => {
            api.metrics.refused(Code::BadArguments);
            let refusal = HttpError::new(Code::BadArguments, "this port speaks TLS: use https:// in the URL");
            last_words(stream, refusal, &api.host).await;
        }
        Err(error) => {
            tracing::debug!(peer = %ends.peer, %error, "TLS handshake failed");
            api.metrics.handshakes_failed.inc();
        }
    }
}

impl Api {
    /// The TLS that a connection must speak, if any.
    pub(super) fn tls_for(&self, ends: Ends) -> Option<&Tls> {
        self.security
            .tls
            .as_ref()
            .filter(|_| ends.entrance != Entrance::OwnerSocket)
    }
}

/// Serves HTTP/1.1. After an upgrade the connection is its handler's, and no longer counts towards the limits.
async fn serve_http1<S: Stream>(
    api: &Arc<Api>,
    rest: axum::Router,
    Accepted { stream, ends, unread }: Accepted<S>,
    end: watch::Receiver<Option<Ending>>,
) -> Option<AtRest<S>> {
    let (activity, is_closing) = (ActivityTracker::default(), AtomicBool::new(false));
    let service = service_fn(|request| exchange((api, &rest, ends), (&activity, &is_closing), request));
    let tracked = TokioIo::new(TrackedStream::new(stream, unread, activity.clone()));
    let mut connection = protocol(&api.config).serve_connection(tracked, service).with_upgrades();
    let mut looks = looks(&api.config);
    let mut since = (activity.phase_and_turn(), Instant::now());
    let mut reading = Reading::default();
    let mut ended = std::pin::pin!(ended(end));
    let (mut filter, mut closes_at_next_look) = (WakeFilter::default(), false);
    loop {
        tokio::select! {
            biased;
            closed = poll_fn(|cx| filter.poll(&mut connection, cx)) => {
                if let Err(error) = closed {
                    explain(api, connection.into_parts()?.io.into_inner(), ends, &error).await;
                }
                return None;
            }
            ending = &mut ended, if !is_closing.load(Ordering::Relaxed) => {
                let is_suspended = ending == Ending::Restart && activity.is_at_rest();
                // Nothing was read or written since the connection was polled, so what the library has read is all.
                // The next process takes every connection that it gets for one of the API's.
                if is_suspended && api.tls_for(ends).is_none() && ends.entrance != Entrance::App {
                    let http1::Parts { io, read_buf, .. } = connection.into_parts()?;
                    return Some(io.into_inner().at_rest(&read_buf));
                }
                is_closing.store(true, Ordering::Relaxed);
                closes_at_next_look = is_suspended;
                match is_suspended {
                    true => looks.reset_after(wait_for_request(&activity)),
                    false => std::pin::Pin::new(&mut connection).graceful_shutdown(),
                }
            }
            now = looks.tick() => {
                if std::mem::take(&mut closes_at_next_look) {
                    std::pin::Pin::new(&mut connection).graceful_shutdown();
                }
                if reading.is_too_slow(now, activity.stuck(), reply_timeout(api, &activity)) {
                    tracing::debug!(peer = %ends.peer, "closing a connection: the client is not reading responses");
                    api.metrics.slow_readers.inc();
                    return None;
                }
                let beat = activity.phase_and_turn();
                if beat != since.0 {
                    since = (beat, now);
                    continue;
                }
                let unchanged = now - since.1;
                match beat.0 {
                    Phase::Heading if unchanged >= api.config.header_timeout => {
                        api.metrics.refused(Code::SlowClient);
                        let io = connection.into_parts()?.io;
                        last_words(io.into_inner().stream, too_slow(), &api.host).await;
                        return None;
                    }
                    _ if activity.is_endless() => activity.look(),
                    Phase::Resting if unchanged >= api.config.idle_timeout && activity.stuck().is_none() => return None,
                    Phase::Heading | Phase::Resting => {}
                    Phase::Busy => activity.look(),
                }
            }
        }
    }
}

fn reply_timeout(api: &Api, activity: &ActivityTracker) -> Duration {
    api.config.reply_timeout + Pausable::TIME * activity.is_pausable().into()
}

/// Answers one request of an HTTP/1.1 connection.
async fn exchange(
    (api, rest, ends): (&Arc<Api>, &axum::Router, Ends),
    (activity, is_closing): (&ActivityTracker, &AtomicBool),
    request: Request<Incoming>,
) -> Result<Response, Infallible> {
    activity.busy();
    let has_chunks = request.version() != Version::HTTP_10;
    let mut response = answer(api, rest, ends, request).await;
    if !has_chunks && response.body().size_hint().exact().is_none() {
        activity.begin_unframed();
    }
    if response.extensions().get::<Endless>().is_some() {
        activity.begin_endless();
    }
    activity.set_pausable(response.extensions().get::<Pausable>().is_some());
    if is_closing.load(Ordering::Relaxed) && !response.status().is_informational() {
        response
            .headers_mut()
            .insert(CONNECTION, HeaderValue::from_static("close"));
    }
    activity.rest();
    Ok(response.map(|body| tracked_body(body, activity)))
}

/// How long a restart leaves an idle TLS connection open. Closing it just as a request is sent would fail that request,
/// so a client that is about to send one gets to do so, and reads `connection: close` in the response.
fn wait_for_request(activity: &ActivityTracker) -> Duration {
    match activity.phase_and_turn() {
        (Phase::Resting, 1..) => NEXT_REQUEST_WAIT,
        _ => FIRST_REQUEST_WAIT,
    }
}

/// Marks the connection as streaming until the library drops a body that is produced piece by piece, such as a query's
/// result. Between two pieces the connection would otherwise look idle, and a restart would cut the response short.
fn tracked_body(body: ReplyBody, activity: &ActivityTracker) -> ReplyBody {
    match body {
        Either::Right(body) if body.size_hint().exact().is_none() => {
            let streaming = activity.streaming();
            Either::Right(axum::body::Body::new(body.map_frame(move |frame| {
                let _held = &streaming;
                frame
            })))
        }
        whole => whole,
    }
}

/// The rules of HTTP that each connection follows.
fn protocol(config: &HttpConfig) -> http1::Builder {
    let mut protocol = http1::Builder::new();
    protocol
        .header_read_timeout(None)
        // A client that has sent its request may end its own half at once, and still reads its reply.
        .half_close(true)
        .max_buf_size(config.header_limit)
        .max_header_size(config.header_limit);
    protocol
}

/// Waits until the host takes no more requests.
async fn ended(mut end: watch::Receiver<Option<Ending>>) -> Ending {
    let ending = end.wait_for(Option::is_some).await;
    // An error means that the listener is gone without a word, which is a stop as well.
    ending.ok().and_then(|ending| *ending).unwrap_or(Ending::Stop)
}

/// The times at which a connection is looked at.
fn looks(config: &HttpConfig) -> Interval {
    let look = config.header_timeout.min(config.reply_timeout) / LOOKS;
    let look = look.max(Duration::from_millis(1));
    let mut looks = interval_at(Instant::now() + look, look);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    looks
}

/// Tells a client whose bytes can't be read as HTTP what is wrong with them.
async fn explain(
    api: &Api,
    tracked: TrackedStream<impl AsyncRead + AsyncWrite + Unpin>,
    ends: Ends,
    error: &hyper::Error,
) {
    tracing::debug!(peer = %ends.peer, %error, "connection closed");
    // A preface of HTTP/2 is the one thing that the library doesn't answer at all.
    let status = tracked.kept_back.or(error.is_parse().then_some(505));
    let Some(status) = status.filter(|_| tracked.activity.stuck().is_none()) else {
        return;
    };
    let refusal = HttpError::unreadable(status, &api.config);
    api.metrics.refused(refusal.code());
    last_words(tracked.stream, refusal, &api.host).await;
}

fn too_slow() -> HttpError {
    HttpError::new(Code::SlowClient, "timed out reading the request headers")
}

/// Since when a client hasn't taken all that it was sent.
#[derive(Debug, Default)]
struct Reading {
    /// When the client was first seen not to take all, and how many bytes it had taken by then.
    since: Option<(Instant, u64)>,
}

impl Reading {
    /// Whether a client takes less than [`SLOWEST`] bytes a second once `time` is over. `stuck` holds the bytes that
    /// the client has taken, if there are more for it: taking a byte now and then makes no difference.
    fn is_too_slow(&mut self, now: Instant, stuck: Option<u64>, time: Duration) -> bool {
        let Some(taken) = stuck else {
            self.since = None;
            return false;
        };
        let (since, before) = *self.since.get_or_insert((now, taken));
        let earned = (taken - before) as f64 / SLOWEST as f64;
        now - since > time + Duration::from_secs_f64(earned)
    }
}

/// Answers without a request: the client hears why the connection closes, if it still listens.
pub(super) async fn last_words(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    refusal: HttpError,
    host: &HeaderValue,
) {
    let reply = refusal.into_bytes(request_id::fresh(), host);
    // A client that doesn't take a kilobyte doesn't hear the reply. Bytes that the client still sends are read for a
    // moment: the system would throw the reply away if the connection closed under it.
    let said = tokio::time::timeout(Duration::from_secs(1), async {
        stream.write_all(&reply).await?;
        stream.shutdown().await?;
        // On the heap, or every connection's task would have room for it.
        let mut left = vec![0; 4096];
        let mut length = 0;
        while length < LINGER_LIMIT {
            match stream.read(&mut left).await? {
                0 => break,
                more => length += more,
            }
        }
        io::Result::Ok(())
    });
    let _ = said.await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_has_its_time_and_more_for_what_it_takes() {
        let start = Instant::now();
        let at = |seconds: u64| start + Duration::from_secs(seconds);
        let time = Duration::from_secs(10);
        let mut reading = Reading::default();
        assert!(!reading.is_too_slow(at(0), Some(5), time));
        assert!(!reading.is_too_slow(at(10), Some(5), time));
        assert!(!reading.is_too_slow(at(11), Some(5 + 2 * SLOWEST as u64), time));
        assert!(reading.is_too_slow(at(13), Some(5 + 2 * SLOWEST as u64), time));
        let mut reading = Reading::default();
        assert!(!reading.is_too_slow(at(0), Some(5), time));
        assert!(!reading.is_too_slow(at(9), None, time), "it took all");
        assert!(
            !reading.is_too_slow(at(12), Some(9), time),
            "the next reply has its own time"
        );
    }
}

//! Live reads and subscriptions: server-sent events that are opened again after a disconnection or a retryable error.

use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use std::{fmt, io};

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, StreamExt};
use granary_sdk::Committed;
use http_body_util::BodyExt;
use hyper::Method;
use hyper::body::Incoming;
use serde::de::DeserializeOwned;
use sse_stream::{Sse, SseByteStream};
use tokio::time::{Instant, sleep, timeout};

use crate::error::Problem;
use crate::exchange::{Exchange, backoff};
use crate::request::decode;
use crate::transport::causes;
use crate::{Client, Error, Untyped};

/// A host sends a comment every 15 s.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(35);
/// A connection that ends sooner counts as a failure, so that a host which accepts and closes gets a backoff too.
const STABLE: Duration = Duration::from_secs(5);

/// The values of a live read, the events of a topic, or the rows of a lookup. Dropping it closes its connection.
///
/// Live reads and subscriptions reconnect for as long as they are polled. They end after an error that a retry cannot
/// fix, such as `forbidden`, and continue after any other that they yield.
#[must_use = "a stream does nothing until it is polled"]
pub struct Stream<T, E = Untyped>(pub(crate) BoxStream<'static, Result<T, Error<E>>>);

/// An event of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event<T> {
    /// What the grain has published.
    pub data: T,
    /// Resumes a subscription after this event. An ephemeral event has none.
    pub cursor: Option<String>,
}

/// A subscription that has not begun. Await it to get a [`Stream`] of all events from then on.
///
/// If events are no longer kept, or the grain was deleted or restored, the stream yields the error `gap` and continues
/// with the events that are kept.
#[derive(Debug)]
#[must_use = "a subscription does nothing until it is awaited"]
pub struct Subscription<T> {
    client: Client,
    exchange: Exchange,
    cursor: Option<String>,
    event: PhantomData<fn() -> T>,
}

impl<T, E> Stream<T, E> {
    /// Waits for the next item. Dropping the future loses none.
    pub async fn next(&mut self) -> Option<Result<T, Error<E>>> {
        self.0.next().await
    }
}

impl<T, E> futures_util::Stream for Stream<T, E> {
    type Item = Result<T, Error<E>>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context)
    }
}

impl<T, E> fmt::Debug for Stream<T, E> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Stream").finish_non_exhaustive()
    }
}

impl<T> Subscription<T> {
    pub(crate) fn new(client: &Client, path: &[&str]) -> Self {
        Self {
            client: client.clone(),
            exchange: Exchange::new(client, Method::GET, path),
            cursor: None,
            event: PhantomData,
        }
    }

    /// Begins after the event with this cursor, or with `start` at the first event.
    pub fn cursor(self, cursor: impl Into<String>) -> Self {
        let cursor = Some(cursor.into());
        Self { cursor, ..self }
    }
}

impl<T: DeserializeOwned + 'static> IntoFuture for Subscription<T> {
    type Output = Result<Stream<Event<T>>, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let feed = Feed::new(&self.client, self.exchange, self.cursor);
        Box::pin(async move {
            let messages = feed.open().await.map_err(Problem::untyped)?;
            let events = messages.filter(|message| std::future::ready(!matches!(message, Message::Ready)));
            Ok(Stream(Box::pin(events.map(|message| {
                let (json, cursor) = message.into_data().map_err(Problem::untyped)?;
                let data = decode(json.as_bytes()).map_err(Problem::untyped)?;
                Ok(Event { data, cursor })
            }))))
        })
    }
}

/// Opens the stream of a live read or a live list.
pub(crate) async fn watch<T: 'static, E: 'static>(
    client: &Client,
    exchange: Exchange,
    decode: fn(&str) -> Result<T, Problem>,
    error: fn(Problem) -> Error<E>,
) -> Result<Stream<T, E>, Problem> {
    Ok(values(Feed::new(client, exchange, None).open().await?, decode, error))
}

/// The stream that takes the place of an open one. Like that after a disconnection, it connects for as long as it is polled.
pub(crate) fn watch_again<T: 'static>(
    client: &Client,
    exchange: Exchange,
    decode: fn(&str) -> Result<T, Problem>,
) -> Stream<T> {
    values(Feed::new(client, exchange, None).messages(), decode, Problem::untyped)
}

fn values<T: 'static, E: 'static>(
    messages: BoxStream<'static, Message>,
    decode: fn(&str) -> Result<T, Problem>,
    error: fn(Problem) -> Error<E>,
) -> Stream<T, E> {
    let value = move |message: Message| message.into_data().and_then(|(json, _)| decode(&json)).map_err(error);
    Stream(Box::pin(messages.map(value)))
}

enum Message {
    Ready,
    Data(String, Option<String>),
    /// The stream continues.
    Failed(Problem),
    Ended(Problem),
}

impl Message {
    fn into_data(self) -> Result<(String, Option<String>), Problem> {
        match self {
            Message::Data(json, cursor) => Ok((json, cursor)),
            Message::Failed(problem) | Message::Ended(problem) => Err(problem.committed(Committed::No)),
            Message::Ready => Err(Problem::bad_reply("a live read has received a subscription's `ready`")),
        }
    }
}

/// One stream, across its connections.
struct Feed {
    client: Client,
    exchange: Exchange,
    cursor: Option<String>,
    connection: Option<Connection>,
    failures: usize,
}

struct Connection {
    events: BoxStream<'static, Result<Sse, sse_stream::Error>>,
    host: usize,
    opened: Instant,
    has_begun: bool,
}

impl Feed {
    fn new(client: &Client, mut exchange: Exchange, cursor: Option<String>) -> Self {
        exchange.is_stream = true;
        exchange.headers.push(("accept", "text/event-stream"));
        Self {
            client: client.clone(),
            exchange,
            cursor,
            connection: None,
            failures: 0,
        }
    }

    /// Returns after the first message. Until then a subscription has no cursor, and a reconnection could skip events.
    async fn open(mut self) -> Result<BoxStream<'static, Message>, Problem> {
        let deadline = Instant::now().checked_add(self.exchange.timeout);
        let first = match self.next(deadline).await {
            Message::Ended(problem) => return Err(problem.committed(Committed::No)),
            first => first,
        };
        Ok(Box::pin(stream::iter([first]).chain(self.messages())))
    }

    fn messages(self) -> BoxStream<'static, Message> {
        let messages = stream::unfold(Some(self), |feed| async {
            let mut feed = feed?;
            let message = feed.next(None).await;
            let goes_on = !matches!(message, Message::Ended(_));
            Some((message, goes_on.then_some(feed)))
        });
        Box::pin(messages.fuse())
    }

    async fn next(&mut self, deadline: Option<Instant>) -> Message {
        let left = || deadline.map_or(Duration::MAX, |deadline| deadline - Instant::now());
        loop {
            if self.connection.is_none()
                && let Err(problem) = self.connect(left()).await
            {
                return Message::Ended(problem);
            }
            // A host that is cut off from its cluster accepts a stream, and then sends only comments.
            let connection = self.connection.as_mut().expect("it has connected");
            let limit = match std::mem::replace(&mut connection.has_begun, true) {
                true => Duration::MAX,
                false => self.exchange.silence().min(left()),
            };
            let (host, opened) = (connection.host, connection.opened);
            let late = |_| Err(Problem::transient("deadline", "the stream has not begun in time"));
            let (Client(shared), silence) = (self.client.clone(), self.exchange.silence());
            let message = timeout(limit, self.receive());
            let outcome = match limit {
                // A stream that has begun may be quiet for any time.
                Duration::MAX => message.await,
                _ => shared.failover.wait(host, silence, message).await,
            };
            let problem = match outcome.unwrap_or_else(late) {
                Ok(message) => {
                    shared.failover.record_response(host);
                    return message;
                }
                Err(problem) => problem,
            };
            self.connection = None;
            if problem.retryable {
                shared.failover.leave(host);
            }
            // The next request is refused too, and that replaces the token.
            let renews = &*problem.code == "unauthenticated" && self.client.0.transport.token.is_renewable();
            if !(problem.retryable || renews) || left().is_zero() {
                return Message::Ended(problem);
            }
            let Problem { code, detail, .. } = problem;
            tracing::info!(stream = self.exchange.path.join("/"), code, detail, "reconnecting");
            if opened.elapsed() >= STABLE {
                self.failures = 0;
            }
            sleep(backoff(self.failures).min(left())).await;
            self.failures += 1;
        }
    }

    async fn connect(&mut self, timeout: Duration) -> Result<(), Problem> {
        let mut exchange = self.exchange.clone();
        (exchange.timeout, exchange.retries) = (timeout, true);
        exchange
            .query
            .extend(self.cursor.clone().map(|cursor| ("cursor".to_owned(), cursor)));
        let reply = exchange.run(&self.client).await?;
        self.connection = Some(Connection {
            events: events(reply.events.expect("the exchange is a stream")),
            host: reply.host,
            opened: Instant::now(),
            has_begun: false,
        });
        Ok(())
    }

    /// The connection's next message, or why it has ended.
    async fn receive(&mut self) -> Result<Message, Problem> {
        let Connection { events, .. } = self.connection.as_mut().expect("the caller has connected");
        let lost = |why: String| Problem::transient("disconnected", why);
        loop {
            let event = events
                .next()
                .await
                .ok_or_else(|| lost("the host has closed the stream".to_owned()))?;
            let Sse { event, data, id, .. } = event.map_err(|error| lost(causes(&error)))?;
            let Some(data) = data else { continue };
            self.cursor = id.clone().or(self.cursor.take());
            let gap = |why: &str| Message::Failed(Problem::new("gap", why).with_json(data.clone()));
            return match event.as_deref() {
                None | Some("message") => Ok(Message::Data(data, id)),
                Some("ready") => Ok(Message::Ready),
                Some("gap") => Ok(gap("the subscription has missed events that are no longer kept")),
                Some("reset") => Ok(gap(
                    "the topic's history has changed, because its grain was deleted or restored",
                )),
                Some("failed") => Ok(Message::Failed(decode(data.as_bytes())?)),
                Some("end") => Err(decode(data.as_bytes())?),
                Some(_) => continue,
            };
        }
    }
}

/// The timeout is on the bytes, because the parser hides the comments that show that the host is alive.
fn events(body: Incoming) -> BoxStream<'static, Result<Sse, sse_stream::Error>> {
    let chunks = stream::unfold(body.into_data_stream(), |mut body| async {
        let chunk = match timeout(SILENCE_TIMEOUT, body.next()).await {
            Ok(chunk) => chunk?.map_err(io::Error::other),
            Err(_) => Err(io::ErrorKind::TimedOut.into()),
        };
        Some((chunk, body))
    });
    Box::pin(SseByteStream::new(chunks))
}

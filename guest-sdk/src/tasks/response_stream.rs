//! An HTTP response that a task reads while it arrives. Each part of the body is one wait.

use std::collections::VecDeque;
use std::mem;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use serde::Deserialize;

use crate::Bytes;
use crate::effects::{FetchError, Response, find_header, millis};

use super::WaitError;
use super::event_stream::{EventDecoder, ServerEvent};
use super::futures::decode;
use super::protocol::Kind;
use super::scope::Scope;
use super::wait::Wait;

/// The most that is collected of a body or of one event, so that a server cannot exhaust the grain's memory. It is the
/// host's limit for a whole response.
const COLLECTED_BYTES: usize = 4 << 20;

/// The future of [`Task::fetch_stream`](super::Task::fetch_stream), which has an example.
#[derive(Debug)]
#[must_use = "a task's request is not sent unless it is awaited"]
pub struct PendingStream {
    pub(super) wait: Wait,
    pub(super) scope: Rc<Scope>,
}

/// A response whose body is still arriving, as returned by [`Task::fetch_stream`](super::Task::fetch_stream), which has
/// an example. Dropping it closes the connection.
///
/// A read that has to wait ends the task's step, so each chunk costs a commit. A read whose future is dropped, as by
/// [`Task::timeout`](super::Task::timeout), loses nothing. Once a read has failed, all later ones fail too.
#[derive(Debug)]
pub struct ResponseStream {
    /// The status code. Redirects are not followed.
    pub status: u16,
    /// The names and values of the headers, in order.
    pub headers: Vec<(String, String)>,
    scope: Rc<Scope>,
    unread: VecDeque<u8>,
    rest: Rest,
    events: EventDecoder,
}

/// What follows the bytes that have arrived.
#[derive(Debug)]
enum Rest {
    /// The host has more of the request with this number. The wait outlasts a read's future, because the host cancels a
    /// request whose wait is withdrawn.
    More {
        request: u64,
        wait: Option<Wait>,
    },
    End,
    Failed(WaitError),
}

/// The value of a `fetch` or `body` wait. Only the first part has a status and headers.
#[derive(Deserialize)]
struct Part {
    #[serde(default)]
    status: u16,
    #[serde(default)]
    headers: Vec<(String, String)>,
    body: Bytes,
    /// The request's number, unless this part is the last.
    more: Option<u64>,
}

impl PendingStream {
    /// Like [`PendingFetch::retry_for`](super::PendingFetch::retry_for), but nothing is repeated once the head has been
    /// returned. A status is retried only if the whole response fits into its first chunk.
    ///
    /// # Panics
    /// If the future has already been polled.
    #[track_caller]
    pub fn retry_for(mut self, duration: Duration) -> Self {
        self.wait.retry_for(millis(duration));
        self
    }
}

impl Future for PendingStream {
    type Output = Result<ResponseStream, WaitError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        poll_part(&mut self.wait, cx.waker()).map_ok(|part| ResponseStream {
            status: part.status,
            headers: part.headers,
            scope: Rc::clone(&self.scope),
            unread: part.body.0.into(),
            rest: Rest::of(part.more),
            events: EventDecoder::default(),
        })
    }
}

impl ResponseStream {
    /// Returns whether the status is 2xx.
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// Returns the value of the first header with this name, ignoring case.
    pub fn header(&self, name: &str) -> Option<&str> {
        find_header(&self.headers, name)
    }

    /// Returns the next bytes of the body, or `None` at its end. A chunk is never empty, and can end within a character.
    ///
    /// # Errors
    /// `connect_failed` if the connection broke or the host crashed, `timeout` if the server was silent for the
    /// request's [timeout](crate::effects::Request::timeout), and `cancelled`.
    pub async fn next_chunk(&mut self) -> Result<Option<Vec<u8>>, WaitError> {
        Ok(self.fill().await?.then(|| mem::take(&mut self.unread).into()))
    }

    /// Returns the next event of a `text/event-stream` body, or `None` at its end. As in a browser, an event that lacks
    /// its closing empty line is discarded.
    ///
    /// # Errors
    /// As for [`next_chunk`](Self::next_chunk), and `response_too_large` for an event above 4 MiB.
    pub async fn next_event(&mut self) -> Result<Option<ServerEvent>, WaitError> {
        while self.fill().await? {
            while let Some(byte) = self.unread.pop_front() {
                if let Some(event) = self.events.push(byte) {
                    return Ok(Some(event));
                }
                if self.events.len() > COLLECTED_BYTES {
                    return Err(self.fail(too_large("an event of the response")));
                }
            }
        }
        Ok(None)
    }

    /// Reads the rest of the body, such as that of an error, and returns it with the status and the headers.
    ///
    /// # Errors
    /// As for [`next_chunk`](Self::next_chunk), and `response_too_large` above 4 MiB.
    pub async fn into_response(mut self) -> Result<Response, WaitError> {
        let mut response = Response::new(self.status, []);
        response.headers = mem::take(&mut self.headers);
        while let Some(chunk) = self.next_chunk().await? {
            if response.body.len() + chunk.len() > COLLECTED_BYTES {
                return Err(too_large("the response body"));
            }
            response.body.extend(chunk);
        }
        Ok(response)
    }

    /// Waits until there are unread bytes, and returns false if the body has ended instead.
    async fn fill(&mut self) -> Result<bool, WaitError> {
        while self.unread.is_empty() {
            let wait = match &mut self.rest {
                Rest::More { request, wait } => {
                    wait.get_or_insert_with(|| Wait::new(&self.scope, Ok(Kind::Body(*request))))
                }
                Rest::End => return Ok(false),
                Rest::Failed(error) => return Err(error.clone()),
            };
            match std::future::poll_fn(|cx| poll_part(wait, cx.waker())).await {
                Ok(part) => (self.unread, self.rest) = (part.body.0.into(), Rest::of(part.more)),
                Err(error) => return Err(self.fail(error)),
            }
        }
        Ok(true)
    }

    fn fail(&mut self, error: WaitError) -> WaitError {
        self.close();
        (self.unread, self.events) = Default::default();
        self.rest = Rest::Failed(error.clone());
        error
    }

    /// Outside its own task, a stream can have no effect. The host then closes it at its timeout or the task's end.
    fn close(&self) {
        if let Rest::More { request, .. } = self.rest
            && self.scope.is_running.get()
            && let Err(error) = self.scope.ctx.link.cancel_fetch(request)
        {
            log::warn!("a streamed response stays open until its timeout: {error}");
        }
    }
}

impl Drop for ResponseStream {
    fn drop(&mut self) {
        self.close();
    }
}

impl Rest {
    fn of(more: Option<u64>) -> Self {
        more.map_or(Self::End, |request| Self::More { request, wait: None })
    }
}

fn poll_part(wait: &mut Wait, waker: &Waker) -> Poll<Result<Part, WaitError>> {
    let json = ready!(wait.poll(waker, None)).map_err(WaitError::of)?;
    let part: Result<Part, FetchError> = decode(&json, "the HTTP response")?;
    Poll::Ready(part.map_err(WaitError::from))
}

fn too_large(what: &str) -> WaitError {
    let why = format!("{what} exceeds 4 MiB: read it with `next_chunk`");
    WaitError::new("response_too_large", why)
}

//! Reads a response in parts, no faster than its task takes them, and without a limit on the total.
//!
//! Each part costs its grain two commits, so what arrives close together becomes one part. A crash after the first part
//! breaks the response, whereas one before it repeats the request. So that part waits until it has something to say.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use hyper::ext::ReasonPhrase;
use tokio::time::{Instant, timeout_at};

use super::decoding::Decoder;
use super::response::{EVENT_STREAM, Response, has_type, is_close_delimited, is_unexpected_eof};
use super::{Attempt, interrupted, timed_out};
use crate::chunks::{incomplete_secret, mask};
use crate::failure::{Failure, FailureCode};
use crate::latin1;
use crate::limits::encoded_len;
use crate::request::Request;
use crate::retry::Ending;

/// The largest part of a document, and of an event stream, whose parts take much more CPU time per byte.
const DOCUMENT_PART: usize = 256 << 10;
const EVENTS_PART: usize = 32 << 10;
/// How long a part that is not full collects bytes after its first one, on an idle host and on a busy one. Bytes that come
/// this long after the previous part wait only at the gate.
const INTERVAL: Duration = Duration::from_millis(25);
const BUSY_INTERVAL: Duration = Duration::from_millis(45);
/// Between those, the interval is this multiple of the time that the previous part took. Most of a part's cost does not
/// depend on its size, so a host whose queues grow relieves itself with fewer and larger parts. The gate does the rest.
const INTERVAL_FACTOR: u32 = 16;
/// How long to wait for the frames behind one that has arrived, which hyper passes on one at a time, and for how many.
const LINGER: Duration = Duration::from_millis(1);
const LINGERED_FRAMES: u32 = 16;
/// How long the first part waits: for the first byte of a stream, and for the last one of a document.
const FIRST_BYTE_WAIT: Duration = Duration::from_secs(1);
const DOCUMENT_WAIT: Duration = Duration::from_secs(5);

/// A piece of a response. Only the first has a status and headers.
#[derive(Clone, Debug)]
pub struct Part {
    pub response: Response,
    pub is_last: bool,
}

/// Takes a response while it arrives.
pub trait Receiver: Send {
    /// For a request that publishes its response.
    fn chunk(&mut self, _: crate::Chunk) {}

    /// For a request in parts. Returns whether the next one is wanted.
    fn part(&mut self, _: Part) -> impl Future<Output = bool> + Send {
        async { false }
    }
}

impl Receiver for () {}

impl Attempt<'_> {
    /// A response that is complete within its first part is returned instead. Otherwise the result has only the status.
    pub(super) async fn read_parts(
        &mut self,
        response: hyper::Response<Incoming>,
        receiver: &mut impl Receiver,
    ) -> Result<Response, (Ending, Failure)> {
        let (request, (head, body)) = (self.request, response.into_parts());
        let is_events = has_type(&head.headers, EVENT_STREAM);
        let is_document =
            !is_events && (body.size_hint().exact().is_some() || has_type(&head.headers, "application/json"));
        let mut reader = Reader {
            is_close_delimited: is_close_delimited(&head.headers, &body),
            body,
            decoder: Decoder::of(&head.headers),
            encoded: Bytes::new(),
            limit: if is_events { EVENTS_PART } else { DOCUMENT_PART },
            pending: Vec::new(),
            ready: 0,
            ready_since: Instant::now(),
            interval: Duration::ZERO,
            held: Duration::ZERO,
            has_ended: false,
            failure: None,
        };
        // What is pending, which may exceed a part by a frame, and the part in its encoded form.
        let length = reader.body.size_hint().exact().filter(|_| reader.decoder.is_none());
        let largest = length.unwrap_or(u64::MAX).min(reader.limit as u64) as usize;
        self.slot.cover(&mut self.memory, encoded_len(3 * largest)).await;
        let (status, reason) = (head.status.as_u16(), head.extensions.get::<ReasonPhrase>());
        let mut reason = reason.map(|reason| latin1::decode(reason.as_bytes()));
        let headers = head
            .headers
            .iter()
            .map(|(name, value)| (name.to_string(), latin1::decode(value.as_bytes())));
        let mut first = Some(headers.collect::<Vec<_>>());
        let mut earliest = Instant::now() + if is_document { DOCUMENT_WAIT } else { Duration::ZERO };
        loop {
            let latest = first.is_some().then(|| earliest.max(Instant::now() + FIRST_BYTE_WAIT));
            let body = reader.next(self, earliest, latest).await?;
            let (is_first, is_last) = (first.is_some(), reader.has_ended && reader.pending.is_empty());
            let (headers, own_reason) = (first.take().unwrap_or_default(), reason.take());
            let response = Response {
                status,
                own_reason,
                headers,
                body,
            }
            .masked(self.grant.masked());
            if is_first && is_last {
                return Ok(response);
            }
            let sent = Instant::now();
            let part = Part { response, is_last };
            let unread = |_| {
                let message = format!("the task has not read the response from {} in time", request.origin());
                (Ending::Permanent, FailureCode::Timeout.because(message))
            };
            let is_wanted = timeout_at(sent + request.timeout, reader.read_during(self, receiver.part(part))).await;
            reader.interval = ((reader.held + sent.elapsed()) * INTERVAL_FACTOR).clamp(INTERVAL, BUSY_INTERVAL);
            earliest = sent + reader.interval;
            if !is_wanted.map_err(unread)? {
                // Another host may have taken the request over, so this must not pass for its response.
                let message = format!("the response from {} was abandoned", request.origin());
                return Err((Ending::Permanent, FailureCode::Unknown.because(message)));
            }
            if is_last {
                return Ok(Response {
                    status,
                    ..Response::default()
                });
            }
        }
    }
}

struct Reader {
    body: Incoming,
    decoder: Option<Decoder>,
    /// What the decoder has yet to get of the last frame.
    encoded: Bytes,
    is_close_delimited: bool,
    limit: usize,
    pending: Vec<u8>,
    /// The pending bytes that cannot be the beginning of a secret.
    ready: usize,
    /// When the first of them was read.
    ready_since: Instant,
    interval: Duration,
    /// How long the last part has waited at the gate.
    held: Duration,
    has_ended: bool,
    /// Reported after the bytes before it.
    failure: Option<(Ending, Failure)>,
}

impl Reader {
    /// Returns a part that is full or the last, or else one with some bytes after `earliest`, or any at `latest`.
    async fn next(
        &mut self,
        attempt: &Attempt<'_>,
        earliest: Instant,
        latest: Option<Instant>,
    ) -> Result<Vec<u8>, (Ending, Failure)> {
        let (request, mut due, mut lingered) = (attempt.request, None, 0);
        while self.wants_more() {
            if self.ready > 0 && lingered < LINGERED_FRAMES {
                let (soon, end) = (Instant::now() + LINGER, self.end_of_batch(earliest));
                (due, lingered) = (Some(end.max(soon)), lingered + u32::from(soon > end));
            }
            let until = due.or(latest);
            match timeout_at(until.unwrap_or(Instant::now() + request.timeout), self.read(attempt)).await {
                Ok(()) => {}
                Err(_) if until.is_some() => break,
                Err(_) => return Err(timed_out(request)),
            }
        }
        self.held = Duration::ZERO;
        if latest.is_none() && self.wants_more() {
            let began = Instant::now();
            self.read_during(attempt, attempt.gate.pass()).await;
            self.held = began.elapsed();
        }
        // A request that fails before its first part is one that packages retry.
        if let Some(failure) = self.failure.take_if(|_| self.ready == 0 || latest.is_some()) {
            return Err(failure);
        }
        let len = self.ready.min(self.limit);
        self.ready -= len;
        Ok(self.pending.drain(..len).collect())
    }

    /// Counting from a part's first byte instead of the previous part makes fewer parts, and no byte reaches the gate
    /// later than the interval either way.
    fn end_of_batch(&self, earliest: Instant) -> Instant {
        match self.ready_since < earliest {
            true => earliest.max(self.ready_since + self.interval),
            false => earliest,
        }
    }

    /// Reads the next part while `delivery` runs. Otherwise frames would queue up in the socket of a busy host, whose
    /// parts would then stay small just when they need to grow.
    async fn read_during<T>(&mut self, attempt: &Attempt<'_>, delivery: impl Future<Output = T>) -> T {
        let mut delivery = std::pin::pin!(delivery);
        loop {
            tokio::select! {
                biased;
                output = &mut delivery => return output,
                () = self.read(attempt), if self.wants_more() => {}
            }
        }
    }

    fn wants_more(&self) -> bool {
        !self.has_ended && self.failure.is_none() && self.ready < self.limit
    }

    /// Takes a frame, or decodes a piece of one. Loses nothing if it is cancelled.
    async fn read(&mut self, attempt: &Attempt<'_>) {
        let request = attempt.request;
        if let Some(decoder) = self.decoder.as_mut().filter(|_| !self.encoded.is_empty()) {
            return match decoder.decode(&mut self.encoded) {
                Ok(bytes) => self.push(attempt, &bytes),
                Err(error) => self.failure = Some(undecodable(request, &error)),
            };
        }
        match self.body.frame().await {
            Some(Ok(frame)) if self.decoder.is_some() => self.encoded = frame.into_data().unwrap_or_default(),
            Some(Ok(frame)) => self.push(attempt, &frame.into_data().unwrap_or_default()),
            Some(Err(error)) if !(self.is_close_delimited && is_unexpected_eof(&error)) => {
                self.failure = Some(interrupted(request, &error));
            }
            _ => match self.decoder.as_mut().map_or(Ok(()), Decoder::finish) {
                Ok(()) => (self.has_ended, self.ready) = (true, self.pending.len()),
                Err(error) => self.failure = Some(undecodable(request, &error)),
            },
        }
    }

    fn push(&mut self, attempt: &Attempt<'_>, bytes: &[u8]) {
        if self.ready == 0 {
            self.ready_since = Instant::now();
        }
        self.pending.extend_from_slice(bytes);
        let unchecked = &mut self.pending[self.ready..];
        attempt.grant.masked().for_each(|secret| mask(unchecked, secret));
        self.ready += unchecked.len() - incomplete_secret(unchecked, attempt.grant.masked());
    }
}

fn undecodable(request: &Request, error: &std::io::Error) -> (Ending, Failure) {
    let message = format!("cannot decompress the response from {}: {error}", request.origin());
    (Ending::Permanent, FailureCode::BadReply.because(message))
}

//! Reads a response within its attempt's deadline and its share of the host's memory.

use std::error::Error;
use std::io::ErrorKind;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use tokio::time::{Instant, timeout_at};

use super::{Attempt, interrupted, timed_out};
use crate::chunks::{Chunk, Splitter, mask};
use crate::failure::{Failure, FailureCode};
use crate::limits::encoded_len;
use crate::request::{BODY_LIMIT, PUBLISHED_LIMIT};
use crate::retry::Ending;

pub(super) const EVENT_STREAM: &str = "text/event-stream";

/// A complete response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Response {
    pub status: u16,
    /// The server's text for the status, if that is not the usual one. Only a response in parts has it.
    pub own_reason: Option<String>,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

impl Attempt<'_> {
    pub(super) async fn read(
        &mut self,
        response: hyper::Response<Incoming>,
        mut on_chunk: impl FnMut(Chunk),
    ) -> Result<Response, (Ending, Failure)> {
        let (request, (head, mut frames)) = (self.request, response.into_parts());
        let is_streamed = request.stream_to().is_some() && head.status.is_success();
        if is_streamed {
            self.slot.allow_published();
        }
        let limit = if is_streamed { PUBLISHED_LIMIT } else { BODY_LIMIT };
        let secrets = || self.grant.masked().cloned().collect();
        let mut splitter = is_streamed.then(|| Splitter::new(has_type(&head.headers, EVENT_STREAM), secrets()));
        let mut split = |bytes: Option<&[u8]>| {
            if let Some(splitter) = &mut splitter {
                splitter.push(bytes, &mut on_chunk);
            }
        };
        let is_close_delimited = is_close_delimited(&head.headers, &frames);
        let header_len = |(name, value): (&HeaderName, &HeaderValue)| name.as_str().len() + value.len();
        let header_bytes: usize = head.headers.iter().map(header_len).sum();
        let (mut body, mut chunk) = (Vec::new(), Bytes::new());
        loop {
            // What the server has announced counts too, so that an oversized response fails before it is read.
            let announced = usize::try_from(frames.size_hint().lower()).unwrap_or(usize::MAX);
            let expected = announced.saturating_add(body.len() + chunk.len());
            if expected > limit {
                let origin = request.origin();
                let message = format!("the response from {origin} is larger than {limit} bytes");
                return Err((Ending::Permanent, FailureCode::ResponseTooLarge.because(message)));
            }
            // The server is not to blame for this wait, and failing would discard a response that it has produced.
            let (began, covered) = (Instant::now(), encoded_len(expected));
            self.slot.cover(&mut self.memory, header_bytes + covered).await;
            self.deadline += began.elapsed();
            if body.capacity() < expected {
                // Grows by a third instead of doubling, which would exceed what is covered.
                body.reserve_exact(covered - body.len());
            }
            body.extend_from_slice(&chunk);
            split(Some(&std::mem::take(&mut chunk)));
            chunk = match timeout_at(self.deadline, frames.frame()).await {
                Ok(Some(Ok(frame))) => frame.into_data().unwrap_or_default(),
                // Many servers close without TLS's `close_notify`. Like curl, take that as the end of a body that has no
                // other; a length or chunked framing still detects truncation.
                Ok(Some(Err(error))) if is_close_delimited && is_unexpected_eof(&error) => break,
                Ok(Some(Err(error))) => return Err(interrupted(request, &error)),
                Ok(None) => break,
                Err(_) => return Err(timed_out(request)),
            };
        }
        split(None);
        Ok(Response {
            status: head.status.as_u16(),
            own_reason: None,
            headers: headers_as_text(&head.headers),
            body,
        })
    }
}

impl Response {
    /// The text for the status.
    pub fn reason(&self) -> &str {
        let usual = || hyper::StatusCode::from_u16(self.status).ok()?.canonical_reason();
        self.own_reason.as_deref().or_else(usual).unwrap_or_default()
    }

    /// Overwrites secrets that the server has echoed, as error messages often do. An encoded copy is not found.
    pub(super) fn masked<'a>(mut self, secrets: impl Iterator<Item = &'a String>) -> Response {
        for secret in secrets {
            let stars = "*".repeat(secret.len());
            for value in self
                .headers
                .iter_mut()
                .map(|(_, value)| value)
                .chain(&mut self.own_reason)
            {
                *value = value.replace(secret, &stars);
            }
            mask(&mut self.body, secret);
        }
        self
    }
}

fn headers_as_text(headers: &HeaderMap) -> Vec<(String, String)> {
    let text = |(name, value): (&HeaderName, &HeaderValue)| {
        (name.to_string(), String::from_utf8_lossy(value.as_bytes()).into_owned())
    };
    headers.iter().map(text).collect()
}

pub(super) fn has_type(headers: &HeaderMap, wanted: &str) -> bool {
    let media_type = headers
        .get(header::CONTENT_TYPE)
        .and_then(|value| value.to_str().ok()?.split(';').next());
    media_type.is_some_and(|media_type| media_type.trim().eq_ignore_ascii_case(wanted))
}

pub(super) fn is_close_delimited(headers: &HeaderMap, body: &Incoming) -> bool {
    body.size_hint().exact().is_none() && !is_chunked(headers)
}

/// RFC 9112, section 6.3: only the final transfer coding frames the body.
fn is_chunked(headers: &HeaderMap) -> bool {
    let codings = headers.get_all(header::TRANSFER_ENCODING).iter().next_back();
    let last = codings.and_then(|value| value.to_str().ok()?.rsplit(',').next());
    last.is_some_and(|coding| coding.trim().eq_ignore_ascii_case("chunked"))
}

pub(super) fn is_unexpected_eof(error: &(dyn Error + 'static)) -> bool {
    let mut causes = std::iter::successors(Some(error), |&error| error.source());
    let io_error = causes.find_map(|cause| cause.downcast_ref::<std::io::Error>());
    io_error.is_some_and(|error| error.kind() == ErrorKind::UnexpectedEof)
}

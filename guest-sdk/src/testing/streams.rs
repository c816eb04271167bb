//! Responses that the test sends piece by piece. As on a host, a task gets each part only when it asks for it.

use std::collections::VecDeque;

use granary_core::system::PartReceipt;
use granary_local::Outgoing;
use serde_json::json;

use crate::bytes;
use crate::effects::{FetchError, FetchResult, Request, Response};

use super::Host;
use super::requests::request_of;

/// The server's end of a streamed response, as returned by [`Host::respond_stream`].
///
/// Each method that sends something also [settles](Host::settle). Once the task has closed the response, nothing that is
/// sent arrives.
#[derive(Debug)]
pub struct BodyWriter<'h> {
    host: &'h Host,
    outgoing: Outgoing,
    request: Request,
}

#[derive(Debug)]
pub(super) struct Stream {
    outgoing: Outgoing,
    /// How many parts the task has taken.
    taken: u32,
    /// The others, as JSON.
    parts: VecDeque<String>,
    /// What ends the request after them.
    result: Option<String>,
}

impl Host {
    /// [Settles](Self::settle), and sends `head` to the oldest pending request of
    /// [`Task::fetch_stream`](crate::tasks::Task::fetch_stream), which has an example. Its body is the first chunk.
    ///
    /// The response fails with `timeout` if the task gets no chunk for the request's timeout.
    ///
    /// # Panics
    /// If there is no such request.
    #[track_caller]
    pub fn respond_stream(&self, head: Response) -> BodyWriter<'_> {
        let mut pending = self.unanswered_requests().into_iter().map(|it| (request_of(&it), it));
        let Some((request, outgoing)) = pending.find(|(request, _)| request.is_streamed) else {
            panic!("no task waits for the response to a `fetch_stream`: answer a `fetch` with `host.respond`");
        };
        let Response { status, headers, body } = head;
        let first = json!({ "Ok": { "status": status, "headers": headers, "body": body, "more": outgoing.id.number } });
        self.notes().requests.streams.push(Stream {
            outgoing: outgoing.clone(),
            taken: 0,
            parts: [first.to_string()].into(),
            result: None,
        });
        self.settle();
        BodyWriter {
            host: self,
            outgoing,
            request,
        }
    }

    /// Offers each stream's task its next part, and returns whether anything has changed.
    pub(super) fn offer_parts(&self) -> bool {
        // The engine writes to the notes, so they must not be locked while it runs.
        let mut streams = std::mem::take(&mut self.notes().requests.streams);
        let mut has_changed = false;
        streams.retain_mut(|stream| {
            let receipt = self.offer_part(stream);
            has_changed |= receipt != PartReceipt::NotYet;
            receipt != PartReceipt::Unwanted
        });
        self.notes().requests.streams = streams;
        has_changed
    }

    /// Returns `Unwanted` once the stream is over.
    fn offer_part(&self, stream: &mut Stream) -> PartReceipt {
        if !self.local().requests().iter().any(|it| stream.answers(it)) {
            return PartReceipt::Unwanted;
        }
        match (stream.parts.front(), &stream.result) {
            (Some(part), _) => {
                let receipt = self.local().respond_in_part(&stream.outgoing, stream.taken, part);
                let receipt = receipt.expect("an idle grain takes a part");
                if receipt == PartReceipt::Taken {
                    stream.parts.pop_front();
                    stream.taken += 1;
                }
                receipt
            }
            (None, Some(result)) => {
                self.local().respond(&stream.outgoing, result);
                PartReceipt::Unwanted
            }
            (None, None) => PartReceipt::NotYet,
        }
    }
}

impl BodyWriter<'_> {
    /// Returns the request that this answers.
    pub fn request(&self) -> &Request {
        &self.request
    }

    /// Sends a chunk of the body.
    pub fn write(&self, chunk: impl AsRef<[u8]>) {
        let part = json!({ "Ok": { "body": bytes::encode(chunk.as_ref()), "more": self.outgoing.id.number } });
        self.send(|stream| stream.parts.push_back(part.to_string()));
    }

    /// Ends the body.
    pub fn end(self) {
        let last = json!({ "Ok": { "body": "" } }).to_string();
        self.send(|stream| {
            stream.parts.push_back(last.clone());
            stream.result = Some(last);
        });
    }

    /// Breaks the response off with an error code. A broken connection or a crash of the host has `connect_failed`.
    pub fn fail(self, code: &str) {
        let failure = FetchResult::Err(FetchError::new(code, "the test has broken off the response"));
        self.send(|stream| stream.result = Some(json!(failure).to_string()));
    }

    /// [Settles](Host::settle), and returns whether the response is over, because the task has dropped it, has ended,
    /// or has run into the request's timeout.
    pub fn is_closed(&self) -> bool {
        self.host.settle();
        let streams = &self.host.notes().requests.streams;
        !streams.iter().any(|stream| stream.answers(&self.outgoing))
    }

    fn send(&self, change: impl FnOnce(&mut Stream)) {
        let mut notes = self.host.notes();
        if let Some(stream) = notes.requests.streams.iter_mut().find(|it| it.answers(&self.outgoing)) {
            change(stream);
        }
        drop(notes);
        self.host.settle();
    }
}

impl Stream {
    pub(super) fn answers(&self, request: &Outgoing) -> bool {
        (&self.outgoing.grain, self.outgoing.id) == (&request.grain, request.id)
    }
}

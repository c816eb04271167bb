//! Sends the small calls that are ready for one peer on a single stream.
//!
//! The stream carries one request with all of them. Responses return on it in groups, as they complete, so no call waits
//! for a slower one. A batch has its own stream rather than a share of a long-lived one, because only a finished stream
//! tells a stopping host that its responses have arrived.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use quinn::SendStream;
use serde::{Deserialize, Serialize, Serializer};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::allowance::SMALL;
use super::events::{HandlerFuture, RpcOutcome};
use super::link::Link;
use super::message::{self, MESSAGE_MOST, Writer};
use super::peer_connection::{Call, PeerConnection, unanswered};
use crate::transport::CallError;
use crate::wakeups::after_ready_tasks;
use crate::wire::{self, Topic};

/// A longer request has a stream of its own.
const MAX_REQUEST_BYTES: usize = 1 << 10;
/// The calls of a batch.
const MAX_CALLS: usize = 64;
/// The bytes of their requests, without the lengths. A batch never waits for the receiver's allowance, or a small call could
/// end up behind the large one that has made it.
const MAX_BYTES: usize = SMALL - 2 * (MAX_CALLS + 1);
/// A longer response follows the shorter ones that are ready, in a group of its own.
const LONG_RESPONSE_BYTES: usize = 16 << 10;
/// What a group adds to a single response.
const GROUP_OVERHEAD: usize = 8;

/// Bytes that serde copies at once, instead of one by one.
#[derive(Deserialize)]
struct Raw<'a>(&'a [u8]);

impl Serialize for Raw<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

/// An [`RpcOutcome`] in a group.
#[derive(Serialize, Deserialize)]
enum Response<'a> {
    With(#[serde(borrow)] Raw<'a>),
    NotTaken,
    Lost,
}

/// Responses, each with its position in the batch.
type Group<'a> = Vec<(u8, Response<'a>)>;

/// Whether a request may go into a batch.
pub(super) fn fits(request: &[u8]) -> bool {
    request.len() <= MAX_REQUEST_BYTES && request.first() == Some(&(Topic::Grains as u8))
}

impl PeerConnection {
    /// Like [`PeerConnection::ask`], together with the calls that the workers' ready tasks are about to make.
    pub(super) async fn ask_in_batch(
        self: Arc<Self>,
        request: Bytes,
        timeout: Duration,
        workers: &Handle,
    ) -> Result<Bytes, CallError> {
        let (reply, response) = oneshot::channel();
        let is_first = {
            let mut calls = self.outbox.lock().expect("no panic under this lock");
            calls.push(Call {
                request,
                timeout,
                reply,
            });
            calls.len() == 1
        };
        if is_first {
            workers.spawn(self.flush());
        }
        response.await.unwrap_or_else(|_| RpcOutcome::Lost.into_result())
    }

    async fn flush(self: Arc<Self>) {
        after_ready_tasks().await;
        let mut calls = std::mem::take(&mut *self.outbox.lock().expect("no panic under this lock"));
        loop {
            let rest = calls.split_off(batch_len(&calls));
            let batch = self.clone().send_until_timeout(calls);
            if rest.is_empty() {
                return batch.await;
            }
            tokio::spawn(batch);
            calls = rest;
        }
    }

    async fn send_until_timeout(self: Arc<Self>, mut calls: Vec<Call>) {
        let timeout = calls.iter().map(|call| call.timeout).max().unwrap_or_default();
        let sent = tokio::time::timeout(timeout, self.send_batch(&mut calls)).await;
        if let Err(error) = sent.unwrap_or_else(|_| Err(CallError::timed_out())) {
            for call in calls {
                // The caller may have gone.
                let _ = call.reply.send(Err(error.clone()));
            }
        }
    }

    /// After an error, `calls` has those that were not sent.
    async fn send_batch(self: &Arc<Self>, calls: &mut Vec<Call>) -> Result<(), CallError> {
        let link = self.connected().await.map_err(CallError::NotSent)?;
        // A call whose caller has given up meanwhile must not start late.
        calls.retain(|call| !call.reply.is_closed());
        if calls.len() > 1 {
            return self.exchange(&link, calls).await;
        } else if let Some(call) = calls.pop() {
            self.clone().send_alone(call).await;
        }
        Ok(())
    }

    async fn send_alone(self: Arc<Self>, mut call: Call) {
        tokio::select! {
            biased;
            () = call.reply.closed() => {}
            response = self.ask(call.request) => drop(call.reply.send(response)),
        }
    }

    async fn exchange(&self, link: &Link, calls: &mut Vec<Call>) -> Result<(), CallError> {
        let (connection, _request) = (&link.connection, link.request());
        let unsent = |error: &dyn std::error::Error| CallError::NotSent(error.to_string());
        let (mut send, mut receive) = connection.open_bi().await.map_err(|error| unsent(&error))?;
        calls.retain(|call| !call.reply.is_closed());
        let request = encode_requests(calls.iter().map(|call| &call.request[..]));
        let written = link.writer.write(&mut send, vec![request]).await;
        written.map_err(|error| unsent(&error))?;
        let mut replies: Vec<_> = calls.drain(..).map(|call| Some(call.reply)).collect();
        while replies.iter().any(Option::is_some) {
            let (bytes, _held) = match message::read(&mut receive, &self.answers).await {
                Ok(group) => group,
                Err(unread) => {
                    // A peer that has responded to one call has taken them all.
                    let end = connection
                        .close_reason()
                        .filter(|_| replies.iter().all(Option::is_some));
                    let error = unanswered(unread, end);
                    replies
                        .into_iter()
                        .flatten()
                        .for_each(|reply| drop(reply.send(Err(error.clone()))));
                    break;
                }
            };
            let Some(group) = wire::decode_borrowed::<Group<'_>>(&bytes) else {
                break;
            };
            for (at, response) in group {
                let outcome = match response {
                    Response::With(Raw(raw)) => RpcOutcome::With(bytes.slice_ref(raw)),
                    Response::NotTaken => RpcOutcome::NotTaken,
                    Response::Lost => RpcOutcome::Lost,
                };
                if let Some(reply) = replies.get_mut(usize::from(at)).and_then(Option::take) {
                    let _ = reply.send(outcome.into_result());
                }
            }
        }
        Ok(())
    }
}

/// How many of the first calls make a batch.
fn batch_len(calls: &[Call]) -> usize {
    let mut bytes = 0;
    let fitting = calls.iter().take(MAX_CALLS).take_while(|call| {
        bytes += call.request.len();
        bytes <= MAX_BYTES
    });
    fitting.count()
}

fn encode_requests<'a>(requests: impl Iterator<Item = &'a [u8]>) -> Bytes {
    wire::encode_request(Topic::Batch, &Vec::from_iter(requests.map(Raw)))
}

/// The requests in a batch; `None` for any other message.
pub(super) fn requests(message: &Bytes) -> Option<Vec<Bytes>> {
    let requests = message.strip_prefix(&[Topic::Batch as u8])?;
    let requests = wire::decode_borrowed::<Vec<Raw<'_>>>(requests).filter(|requests| requests.len() <= MAX_CALLS)?;
    Some(requests.into_iter().map(|Raw(raw)| message.slice_ref(raw)).collect())
}

/// Runs the handlers of a batch to their end, and returns when the peer has their responses or has stopped waiting.
pub(super) async fn respond(handlers: Vec<HandlerFuture>, writer: &Writer, send: &mut SendStream) {
    // A call that panics fails by itself, as it would in a task of its own.
    let numbered = (0..).zip(handlers).map(|(at, handler)| {
        let outcome = AssertUnwindSafe(handler).catch_unwind();
        outcome.map(move |outcome| (at, outcome.unwrap_or(RpcOutcome::Lost)))
    });
    let (mut running, mut ready) = (FuturesUnordered::from_iter(numbered), Vec::new());
    loop {
        if ready.is_empty() {
            let Some(first) = running.next().await else { break };
            ready.push(first);
        }
        while let Some(next) = running.next().now_or_never().flatten() {
            ready.push(next);
        }
        let mut write = std::pin::pin!(writer.append(send, vec![take_group(&mut ready)]));
        // Flow control must not keep the other calls from their deadlines. After an error the peer has gone, and a client
        // that disconnects does not cancel its turn.
        loop {
            tokio::select! {
                biased;
                _ = &mut write => break,
                Some(next) = running.next() => ready.push(next),
            }
        }
    }
    if send.finish().is_ok() {
        let _ = send.stopped().await;
    }
}

/// Encodes all short responses that are ready, or else one long one.
fn take_group(ready: &mut Vec<(u8, RpcOutcome)>) -> Bytes {
    let is_long =
        |outcome: &RpcOutcome| matches!(outcome, RpcOutcome::With(bytes) if bytes.len() > LONG_RESPONSE_BYTES);
    let mut taken: Vec<_> = ready.extract_if(.., |(_, outcome)| !is_long(outcome)).collect();
    if taken.is_empty() {
        taken.push(ready.remove(0));
    }
    let responses = taken.iter().map(|(at, outcome)| match outcome {
        // The peer would stop reading at a group above the limit, and lose the other responses too.
        RpcOutcome::With(bytes) if bytes.len() + GROUP_OVERHEAD <= MESSAGE_MOST => (*at, Response::With(Raw(bytes))),
        RpcOutcome::With(_) | RpcOutcome::Lost => (*at, Response::Lost),
        RpcOutcome::NotTaken => (*at, Response::NotTaken),
    });
    wire::encode(&Group::from_iter(responses))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_formats_are_those_that_other_hosts_know() {
        let batch = encode_requests([&b"ab"[..], b""].into_iter());
        assert_eq!(&batch[..], b"\x11\x02\x02ab\x00");
        assert_eq!(requests(&batch).unwrap(), [&b"ab"[..], b""]);
        assert_eq!(requests(&batch.slice(..4)), None);
        let outcomes = [RpcOutcome::NotTaken, RpcOutcome::Lost, RpcOutcome::With("c".into())];
        assert_eq!(
            &take_group(&mut (5..).zip(outcomes).collect())[..],
            b"\x03\x05\x01\x06\x02\x07\x00\x01c"
        );
    }

    #[test]
    fn no_batch_needs_the_receivers_allowance() {
        for bytes in 1..=MAX_REQUEST_BYTES {
            let call = |_| Call {
                request: vec![0; bytes].into(),
                timeout: Duration::ZERO,
                reply: oneshot::channel().0,
            };
            let calls: Vec<Call> = (0..=MAX_CALLS).map(call).collect();
            let batch = &calls[..batch_len(&calls)];
            assert!(batch.len() > 1 && encode_requests(batch.iter().map(|call| &call.request[..])).len() <= SMALL);
        }
    }

    #[test]
    fn a_long_response_follows_the_short_ones() {
        let with = |bytes| RpcOutcome::With(vec![0; bytes].into());
        let mut ready = vec![
            (0, with(LONG_RESPONSE_BYTES + 1)),
            (1, with(1)),
            (2, with(MESSAGE_MOST)),
            (3, with(1)),
        ];
        let mut positions = || {
            let group = take_group(&mut ready);
            Vec::from_iter(
                wire::decode_borrowed::<Group<'_>>(&group)
                    .unwrap()
                    .iter()
                    .map(|(at, _)| *at),
            )
        };
        assert_eq!([positions(), positions(), positions()], [vec![1, 3], vec![0], vec![2]]);
    }
}

//! Typed RPCs between hosts.
//!
//! A request type names its response and its tags with [`rpc!`](crate::rpc!). A service
//! implements [`Handler`] for it and adds it to the [`Router`]. Callers use [`Handle::request`].
//!
//! ```text
//! request:   topic  [request tag]   postcard(request)
//! response:         [response tag]  postcard(response)
//! ```
//!
//! A change to a released tag or field needs a new [`WireVersion`](crate::WireVersion).
//!
//! **Not here:** calls to grains and stream sessions, which have their own encodings.

mod router;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use granary_core::api::{CallFailure, Code};
use granary_core::id::HostId;
use granary_protocol::routing::HOPS_MOST;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::task::JoinSet;

pub use self::router::Router;
use super::handle::Handle;
use super::transport::CallError;
use super::wire::{Topic, decode, encode, encode_request};

/// The tag of a response in [`Topic::Services`] that names another host to ask.
const REDIRECT: u8 = 3;

/// A request to another host. Implement it with [`rpc!`](crate::rpc!).
pub trait Rpc: Serialize + DeserializeOwned + Send + Sync + 'static {
    type Response: Serialize + DeserializeOwned + Send + 'static;
    const TOPIC: Topic;
    /// The tags of the request and of the response, unless the topic has no other RPC.
    const TAGS: Option<(u8, u8)>;
}

/// Implements [`Rpc`]: `rpc!(Request => Response, Topic(request tag, response tag))`.
#[macro_export]
macro_rules! rpc {
    ($request:ty => $response:ty, $topic:ident $(($tag:literal, $response_tag:literal))?) => {
        impl $crate::Rpc for $request {
            type Response = $response;
            const TOPIC: $crate::Topic = $crate::Topic::$topic;
            const TAGS: Option<(u8, u8)> = [$(Some(($tag, $response_tag)),)? None][0];
        }
    };
}

/// A service that responds to `R`.
pub trait Handler<R: Rpc>: Send + Sync + 'static {
    /// Handles a request from an authenticated host, which may be this one.
    fn handle(self: &Arc<Self>, from: HostId, request: R) -> impl Future<Output = RpcResult<R>> + Send;
}

pub type RpcResult<R> = Result<<R as Rpc>::Response, RpcError>;

/// Why an RPC has no response.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum RpcError {
    /// The peer was not reached or did not take the request, or its response was lost.
    #[error(transparent)]
    Transport(#[from] CallError),
    /// The request was not handled, because the peer is not ready for it.
    #[error("the host cannot handle this request")]
    Unsupported,
    /// The request was handled, but its response cannot be decoded.
    #[error("cannot decode the response")]
    Malformed,
    /// The handler failed. Only [`Topic::Services`] carries the code; a topic without refusals carries nothing.
    #[error("{}", .0.detail)]
    Refused(#[from] CallFailure),
    /// Another host is responsible. [`Handle::request`] follows a few of these.
    #[error("host {0} is responsible")]
    Redirect(HostId),
}

impl RpcError {
    /// A refusal that needs no code.
    pub fn refused(why: impl ToString) -> RpcError {
        CallFailure::before(Code::Internal, why.to_string()).into()
    }
}

impl Handle {
    /// Sends an idempotent request. It is sent again after an early failure, and follows redirects.
    pub async fn request<R: Rpc>(&self, mut to: HostId, request: &R, timeout: Duration) -> RpcResult<R> {
        for _ in 0..HOPS_MOST {
            let response = self.request_bytes(to, encode_rpc(request), timeout).await?;
            match decode_response::<R>(&response) {
                Err(RpcError::Redirect(next)) => to = next,
                result => return result,
            }
        }
        Err(RpcError::Redirect(to))
    }

    /// Sends a request that must not run twice.
    pub async fn request_once<R: Rpc>(&self, to: HostId, request: &R, timeout: Duration) -> RpcResult<R> {
        let response = self.call(to, encode_rpc(request), timeout).await?;
        decode_response::<R>(&response)
    }

    /// Sends an idempotent request to each host concurrently. Dropping the set cancels those that remain.
    pub fn request_all<R: Rpc>(
        &self,
        hosts: impl IntoIterator<Item = HostId>,
        request: R,
        timeout: Duration,
    ) -> JoinSet<(HostId, RpcResult<R>)> {
        let request = Arc::new(request);
        let send = |host| {
            let (cluster, request) = (self.clone(), request.clone());
            async move { (host, cluster.request(host, &*request, timeout).await) }
        };
        hosts.into_iter().map(send).collect()
    }
}

fn encode_rpc<R: Rpc>(request: &R) -> Bytes {
    match R::TAGS {
        Some((tag, _)) => encode_request(R::TOPIC, &(tag, request)),
        None => encode_request(R::TOPIC, request),
    }
}

/// The tag of a topic's refusals, if it has any.
fn refusal_tag(topic: Topic) -> Option<u8> {
    match topic {
        Topic::Services => Some(18),
        Topic::Keys => Some(4),
        Topic::Tapes => Some(8),
        _ => None,
    }
}

/// Returns `None` for an error that the topic cannot carry.
fn encode_response<R: Rpc>(result: RpcResult<R>) -> Option<Bytes> {
    match (result, R::TAGS) {
        (Ok(response), Some((_, tag))) => Some(encode(&(tag, response))),
        (Ok(response), None) => Some(encode(&response)),
        (Err(error), _) => encode_error(R::TOPIC, error),
    }
}

/// Not generic, so that it is compiled once and not for each RPC.
fn encode_error(topic: Topic, error: RpcError) -> Option<Bytes> {
    match (error, topic) {
        (RpcError::Redirect(host), Topic::Services) => Some(encode(&(REDIRECT, host))),
        (RpcError::Refused(failure), topic) => Some(match (refusal_tag(topic)?, topic) {
            (tag, Topic::Services) => encode(&(tag, failure.code, failure.detail)),
            (tag, _) => encode(&(tag, failure.detail)),
        }),
        _ => None,
    }
}

fn decode_error(topic: Topic, tag: u8, body: &[u8]) -> Option<RpcError> {
    let refused = |(code, detail): (Code, String)| CallFailure::before(code, detail).into();
    match topic {
        Topic::Services if tag == REDIRECT => decode(body).map(RpcError::Redirect),
        _ if Some(tag) != refusal_tag(topic) => None,
        Topic::Services => decode(body).map(refused),
        _ => decode(body).map(|detail| refused((Code::Internal, detail))),
    }
}

fn decode_response<R: Rpc>(bytes: &[u8]) -> RpcResult<R> {
    let result = match (R::TAGS, bytes.split_first()) {
        (None, _) => decode(bytes).map(Ok),
        (Some((_, expected)), Some((tag, body))) if *tag == expected => decode(body).map(Ok),
        (_, Some((tag, body))) => decode_error(R::TOPIC, *tag, body).map(Err),
        (_, None) => None,
    };
    result.unwrap_or(Err(RpcError::Malformed))
}

#[cfg(test)]
mod tests;

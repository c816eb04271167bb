//! Passes other hosts' requests to their handlers.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use granary_core::id::HostId;

use super::{Handler, REDIRECT, Rpc, encode_response, refusal_tag};
use crate::transport::quic::{HandlerFuture, RpcOutcome};
use crate::wire::{Topic, decode};

type Route = Box<dyn Fn(HostId, Bytes) -> HandlerFuture + Send + Sync>;

/// The handlers of all RPCs that this host serves, by topic and tag.
#[derive(Default)]
pub struct Router(BTreeMap<(u8, Option<u8>), Route>);

impl Router {
    /// Serves `R`. Panics if one of its tags is taken.
    pub fn add<R: Rpc>(&mut self, service: &Arc<impl Handler<R>>) {
        let reserved = [refusal_tag(R::TOPIC), (R::TOPIC == Topic::Services).then_some(REDIRECT)];
        let is_free = R::TAGS.is_none_or(|(_, tag)| !reserved.contains(&Some(tag)));
        assert!(is_free, "{} has a reserved response tag", std::any::type_name::<R>());
        let tag = R::TAGS.map(|(tag, _)| tag);
        self.insert(R::TOPIC, tag, service.clone(), |service, from, bytes| async move {
            encode_response::<R>(service.handle(from, decode(&bytes)?).await)
        });
    }

    /// Serves a topic that has its own encoding. `handle` returns `None` if it cannot decode a request.
    pub fn add_topic<S, F>(&mut self, topic: Topic, service: S, handle: fn(S, HostId, Bytes) -> F)
    where
        S: Clone + Send + Sync + 'static,
        F: Future<Output = Option<Bytes>> + Send + 'static,
    {
        self.insert(topic, None, service, handle);
    }

    /// The request tags that are served in a topic.
    pub fn tags(&self, topic: Topic) -> Vec<u8> {
        let keys = self.0.keys().filter(|key| key.0 == topic as u8);
        keys.filter_map(|key| key.1).collect()
    }

    /// Handles a request. An unknown one is not taken.
    pub fn handle(&self, from: HostId, request: Bytes) -> HandlerFuture {
        let route = request.first().and_then(|topic| {
            let whole = self.0.get(&(*topic, None)).map(|route| (route, 1));
            whole.or_else(|| Some((self.0.get(&(*topic, Some(*request.get(1)?)))?, 2)))
        });
        match route {
            Some((route, header)) => route(from, request.slice(header..)),
            None => Box::pin(std::future::ready(RpcOutcome::NotTaken)),
        }
    }

    fn insert<S: Clone + Send + Sync + 'static, F: Future<Output = Option<Bytes>> + Send + 'static>(
        &mut self,
        topic: Topic,
        tag: Option<u8>,
        service: S,
        handle: impl Fn(S, HostId, Bytes) -> F + Copy + Send + Sync + 'static,
    ) {
        let route: Route = Box::new(move |from, bytes| {
            let service = service.clone();
            Box::pin(async move {
                let response = handle(service, from, bytes).await;
                response.map_or(RpcOutcome::NotTaken, RpcOutcome::With)
            })
        });
        let is_free = self.0.insert((topic as u8, tag), route).is_none();
        assert!(is_free, "two RPCs have the tag {tag:?} of {topic:?}");
    }
}

impl std::fmt::Debug for Router {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

//! A page of this host's grains for a query, with what the host has of each.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use granary_cluster::{Handler, RpcResult, rpc};
use granary_core::id::{GrainKey, GrainName, GrainType, HostId};
use granary_protocol::query::plan::{Head, Presence};
use granary_protocol::query::{Input, Listed, Lister, PAGE};
use granary_protocol::slot::Slot;
use granary_storage::{StoredGrains, StoredHead};
use serde::{Deserialize, Serialize};

use super::QueryService;

/// Grains in the order of their keys.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Page {
    grains: Vec<(GrainKey, Presence)>,
    more: bool,
    lister: Lister,
}

/// The keys of a type that start with `prefix` and follow `after`.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct KeyRange {
    pub(super) kind: GrainType,
    pub(super) prefix: String,
    pub(super) after: Option<GrainKey>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ListHeads(KeyRange);
rpc!(ListHeads => Page, Services(19, 20));

impl QueryService {
    /// Fetches a page from a host, which may be this one.
    pub(super) async fn list_at(self: &Arc<Self>, host: HostId, range: KeyRange, timeout: Duration) -> Option<Input> {
        let page = self.host.request(self, host, ListHeads(range), timeout).await.ok()?;
        let grains = page.grains.into_iter().map(|(key, presence)| Listed { key, presence });
        Some(Input::Listed {
            host,
            grains: grains.collect(),
            more: page.more,
            lister: page.lister,
        })
    }

    /// Lists the grains behind `after`. `None` when this host doesn't know the type, or can't read its storage.
    ///
    /// A grain that leaves memory is noted as a departure first, so looking at memory before departures cannot miss it.
    async fn local_page(self: Arc<Self>, KeyRange { kind, prefix, after }: KeyRange) -> Option<Page> {
        let revisions = self.modules.find(&kind).await.ok()?;
        let departures = revisions.departures();
        let page = self
            .inspect
            .list_local(&kind, &prefix, after.as_ref(), PAGE)
            .await
            .ok()?;
        let mut keys = BTreeSet::from_iter(page.keys);
        keys.extend(departures.keys(&prefix, after.as_ref(), PAGE + 1));
        let more = page.next.is_some() || keys.len() > PAGE;
        let in_memory = |key: GrainKey| {
            let name = GrainName::new(kind.clone(), key);
            let is_resident = self
                .host
                .catalog
                .find(name.id())
                .is_some_and(|driver| driver.has_state());
            let departed = departures.find(&name.key);
            (name, is_resident, departed)
        };
        let grains: Vec<_> = keys.into_iter().take(PAGE).map(in_memory).collect();
        let current = revisions.current().module;
        // A handover's copies are no votes until it has ended, and provisional ones not even then.
        let unserved = self.rows.installing().await;
        // If that is unknown, the keys still count, and their grains are called.
        let unserved = unserved.inspect_err(|failure| tracing::debug!(%failure, "cannot tell which slots are served"));
        let is_served = move |name: &GrainName| {
            (unserved.as_ref()).is_ok_and(|(_, slots)| slots.is_empty() || !slots.contains(&Slot::of(name.id())))
        };
        let with_heads = move |storage: &dyn StoredGrains| {
            let names: Vec<_> = grains.iter().map(|(name, ..)| name.clone()).collect();
            let heads = storage.heads(&names).ok()?;
            let grain =
                |((name, is_resident, departed), stored): ((GrainName, bool, Option<Head>), Option<StoredHead>)| {
                    let stored = stored.filter(StoredHead::exists).map(|stored| stored.head);
                    let head = stored.as_ref().map(|head| Head {
                        ballot: head.ballot,
                        seq: head.seq,
                        hash: head.hash,
                    });
                    let head = head.max(departed);
                    let is_readable = stored
                        .filter(|_| is_served(&name))
                        .zip(head)
                        .is_some_and(|(stored, head)| stored.hash == head.hash && stored.module == current);
                    let presence = Presence {
                        is_resident,
                        head,
                        is_readable,
                    };
                    (name.key, presence)
                };
            Some(grains.into_iter().zip(heads).map(grain).collect::<Vec<_>>())
        };
        let grains = self.store.read_grains(with_heads).await?;
        let config = self.host.cluster().and_then(|cluster| cluster.config());
        let knows_departures = departures.is_whole(self.host.now());
        let lister = Lister::new(departures.weakest(), knows_departures, config.as_deref());
        Some(Page { grains, more, lister })
    }
}

impl Handler<ListHeads> for QueryService {
    async fn handle(self: &Arc<Self>, _: HostId, ListHeads(range): ListHeads) -> RpcResult<ListHeads> {
        self.in_background(|service| service.local_page(range)).await
    }
}

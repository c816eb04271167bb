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
rpc!(ListHeads => Page, Services(19, 20), since V6);

/// The listing of earlier releases: keys, each with whether its grain is resident, and whether there are more.
#[derive(Serialize, Deserialize)]
pub(crate) struct ListUnplanned(KeyRange);
rpc!(ListUnplanned => (Vec<(GrainKey, bool)>, bool), Services(8, 9), since V4);

impl QueryService {
    /// Fetches a page from a host, which may be this one. `is_older` skips the request that such a host rejects.
    pub(super) async fn list_at(
        self: &Arc<Self>,
        host: HostId,
        range: KeyRange,
        is_older: bool,
        timeout: Duration,
    ) -> Option<Input> {
        let listed = |(key, presence)| Listed { key, presence };
        if !is_older && let Ok(page) = self.host.request(self, host, ListHeads(range.clone()), timeout).await {
            let (grains, more, lister) = (
                page.grains.into_iter().map(listed).collect(),
                page.more,
                Some(page.lister),
            );
            return Some(Input::Listed {
                host,
                grains,
                more,
                lister,
            });
        }
        // An older host's keys count, but it reads no grain. Whether a grain is resident there doesn't matter: a call
        // finds it, and a replica that a quorum vouches for has all of its commits.
        let (keys, more) = self
            .host
            .request(self, host, ListUnplanned(range), timeout)
            .await
            .ok()?;
        let grains = keys.into_iter().map(|(key, _)| listed((key, Presence::default())));
        Some(Input::Listed {
            host,
            grains: grains.collect(),
            more,
            lister: None,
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

impl Handler<ListUnplanned> for QueryService {
    async fn handle(self: &Arc<Self>, _: HostId, ListUnplanned(range): ListUnplanned) -> RpcResult<ListUnplanned> {
        let page = self.in_background(|service| service.local_page(range)).await?;
        let grains = page.grains.into_iter().map(|(key, has)| (key, has.is_resident));
        Ok((grains.collect(), page.more))
    }
}

//! Keys of grains, in order, resident or not.
//!
//! **Not here:** a list over all hosts that says how complete it is.

use std::collections::BTreeSet;
use std::sync::Arc;

use granary_base::boxed;
use granary_cluster::{Handler, RpcResult, rpc};
use granary_core::api::{CallFailure, Durability};
use granary_core::id::{GrainKey, GrainName, GrainType, HostId};
use granary_storage::StoredGrains;
use serde::{Deserialize, Serialize};

use super::InspectService;
use crate::local_host::unreadable;

/// One page of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyPage {
    /// Keys in order, resident or not.
    pub keys: Vec<GrainKey>,
    /// The key behind which the next page begins.
    pub next: Option<GrainKey>,
}

/// Asks for the keys of the grains of which a host has a replica, and whether there are more.
#[derive(Serialize, Deserialize)]
pub(crate) struct ListKeys {
    kind: GrainType,
    prefix: String,
    after: Option<GrainKey>,
    limit: usize,
}
rpc!(ListKeys => Option<(Vec<GrainKey>, bool)>, Services(4, 2));

impl KeyPage {
    fn new(keys: BTreeSet<GrainKey>, limit: usize, has_more: bool) -> KeyPage {
        let has_more = has_more || keys.len() > limit;
        let keys: Vec<GrainKey> = keys.into_iter().take(limit).collect();
        let next = keys.last().filter(|_| has_more).cloned();
        KeyPage { keys, next }
    }
}

impl InspectService {
    /// Lists keys of existing grains of a type that start with `prefix`, behind `after`: at most `limit`, in order.
    /// Fails if the hosts that respond may have missed a grain.
    #[boxed]
    pub async fn list(
        &self,
        kind: &GrainType,
        prefix: &str,
        after: Option<&GrainKey>,
        limit: usize,
    ) -> Result<KeyPage, CallFailure> {
        let local = self.list_local(kind, prefix, after, limit).await?;
        let request = ListKeys {
            kind: kind.clone(),
            prefix: prefix.to_owned(),
            after: after.cloned(),
            limit,
        };
        let (mut keys, mut has_more) = (BTreeSet::from_iter(local.keys), local.next.is_some());
        for (page, more) in self.host.gather_from_replicas(request, |page| page).await? {
            keys.extend(page);
            has_more |= more;
        }
        Ok(KeyPage::new(keys, limit, has_more))
    }

    pub(crate) async fn list_local(
        &self,
        kind: &GrainType,
        prefix: &str,
        after: Option<&GrainKey>,
        limit: usize,
    ) -> Result<KeyPage, CallFailure> {
        let revisions = self.modules.revisions(kind)?;
        // Memory first: a grain that leaves it meanwhile is then found in storage.
        let in_memory = match revisions.departures().weakest() {
            Durability::Committed => Vec::new(),
            // A standalone host appends a commit before it replies.
            Durability::Relaxed if self.host.cluster().is_none() => Vec::new(),
            Durability::Relaxed | Durability::Volatile => self.host.catalog.uncommitted_keys(kind),
        };
        let (of, within, from) = (kind.clone(), prefix.to_owned(), after.cloned());
        let list = move |grains: &dyn StoredGrains| grains.list(&of, &within, from.as_ref(), limit);
        let listing = self.store.read_grains(list).await.map_err(|error| unreadable(&error))?;
        // Storage's page has nothing of the keys behind its last one.
        let last = listing.keys.last().filter(|_| listing.more).cloned();
        let mut keys: BTreeSet<GrainKey> = listing.keys.into_iter().collect();
        // A prepared transaction may have committed already, so the grains that it creates must not be missed.
        for key in listing.busy_vacancies {
            let grain = GrainName::new(kind.clone(), key);
            if last.as_ref().is_none_or(|last| grain.key <= *last) && self.may_exist(&grain).await {
                keys.insert(grain.key);
            }
        }
        keys.extend(in_memory.into_iter().filter(|key| {
            let is_behind = after.is_none_or(|after| key > after);
            is_behind && key.as_str().starts_with(prefix) && last.as_ref().is_none_or(|last| key <= last)
        }));
        Ok(KeyPage::new(keys, limit, last.is_some()))
    }

    async fn may_exist(&self, vacancy: &GrainName) -> bool {
        match self.store.load(vacancy).await {
            Ok(Some(stored)) => stored.exists() || stored.intent().is_some_and(|intent| !intent.delta.is_empty()),
            Ok(None) => false,
            // The failure is logged. A damaged grain is listed, so that it can be found and repaired.
            Err(_) => true,
        }
    }
}

impl Handler<ListKeys> for InspectService {
    async fn handle(self: &Arc<Self>, _: HostId, request: ListKeys) -> RpcResult<ListKeys> {
        let page = self.list_local(&request.kind, &request.prefix, request.after.as_ref(), request.limit);
        Ok(page.await.ok().map(|page| (page.keys, page.next.is_some())))
    }
}

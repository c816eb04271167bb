//! Keys of grains, in order, resident or not.
//!
//! **Not here:** a list over all hosts that says how complete it is.

use std::collections::BTreeSet;

use granary_cluster::Handle;
use granary_core::api::{CallFailure, Durability};
use granary_core::id::{GrainKey, GrainType};
use granary_protocol::configuration::config::Config;
use granary_storage::StoredGrains;

use crate::local_host::{PATIENCE, ask_all, silent};
use crate::wire::{ViewRequest, ViewResponse};
use crate::{KeyPage, Operations, unreadable};

impl Operations {
    /// Lists keys of existing grains of a type that start with `prefix`, behind `after`: at most `limit`, in order.
    pub async fn list(
        &self,
        kind: &GrainType,
        prefix: &str,
        after: Option<&GrainKey>,
        limit: usize,
    ) -> Result<KeyPage, CallFailure> {
        match self.cluster() {
            None => self.list_here(kind, prefix, after, limit).await,
            Some(cluster) => self.list_all(cluster, kind, prefix, after, limit).await,
        }
    }

    pub(crate) async fn list_here(
        &self,
        kind: &GrainType,
        prefix: &str,
        after: Option<&GrainKey>,
        limit: usize,
    ) -> Result<KeyPage, CallFailure> {
        let parts = self.parts();
        let revisions = parts.modules.revisions(kind)?;
        // Memory first: a grain that leaves it meanwhile is then found in storage.
        let in_memory = match revisions.departures().weakest() {
            Durability::Committed => Vec::new(),
            // A standalone host appends a commit before it replies.
            Durability::Relaxed if self.cluster().is_none() => Vec::new(),
            Durability::Relaxed | Durability::Volatile => self.catalog().uncommitted_keys(kind),
        };
        let (of, within, from) = (kind.clone(), prefix.to_owned(), after.cloned());
        let list = move |grains: &dyn StoredGrains| grains.list(&of, &within, from.as_ref(), limit);
        let listing = parts.read_grains(list).await.map_err(|error| unreadable(&error))?;
        // Storage's page has nothing of the keys behind its last one.
        let last = listing.keys.last().filter(|_| listing.more).cloned();
        let mut keys: BTreeSet<GrainKey> = listing.keys.into_iter().collect();
        keys.extend(in_memory.into_iter().filter(|key| {
            let is_behind = after.is_none_or(|after| key > after);
            is_behind && key.as_str().starts_with(prefix) && last.as_ref().is_none_or(|last| key <= last)
        }));
        let is_more = last.is_some() || keys.len() > limit;
        let keys: Vec<GrainKey> = keys.into_iter().take(limit).collect();
        let next = keys.last().filter(|_| is_more).cloned();
        Ok(KeyPage { keys, next })
    }

    /// Asks all hosts: each knows the grains of which it has a copy. Fails when the hosts that answer may have missed a
    /// grain.
    async fn list_all(
        &self,
        cluster: &Handle,
        kind: &GrainType,
        prefix: &str,
        after: Option<&GrainKey>,
        limit: usize,
    ) -> Result<KeyPage, CallFailure> {
        let here = self.list_here(kind, prefix, after, limit).await?;
        let asked = ViewRequest::List {
            kind: kind.as_str().to_owned(),
            prefix: prefix.to_owned(),
            after: after.map(|after| after.as_str().to_owned()),
            limit,
        };
        let me = self.parts().storage.host();
        let config = cluster.config();
        let mut others = config.as_deref().map(Config::holders).unwrap_or_default();
        others.remove(&me);
        let mut asking = ask_all(cluster, others.into_iter(), asked, PATIENCE);
        let mut is_more = here.next.is_some();
        let mut keys: BTreeSet<GrainKey> = here.keys.into_iter().collect();
        let (mut answering, mut silents) = (BTreeSet::from([me]), BTreeSet::new());
        while let Some(Ok((host, told))) = asking.join_next().await {
            match told {
                Some(ViewResponse::Keys(Some((page, more)))) => {
                    is_more |= more;
                    keys.extend(page.iter().filter_map(|key| GrainKey::new(key).ok()));
                    answering.insert(host);
                }
                _ => drop(silents.insert(host)),
            }
        }
        let is_covered = || config.is_none_or(|config| config.is_covered_by(&answering));
        if let Some(host) = silents.first().filter(|_| !is_covered()) {
            return Err(silent(*host));
        }
        is_more |= keys.len() > limit;
        let keys: Vec<GrainKey> = keys.into_iter().take(limit).collect();
        let next = keys.last().filter(|_| is_more).cloned();
        Ok(KeyPage { keys, next })
    }
}

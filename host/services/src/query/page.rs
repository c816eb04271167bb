//! A page of this host's grains for a query, with what the host has of each.

use std::collections::BTreeSet;

use granary_core::id::{GrainKey, GrainName, GrainType};
use granary_protocol::query::plan::{Head, Presence};
use granary_protocol::query::{Lister, PAGE};
use granary_storage::{StoredGrains, StoredHead};
use serde::{Deserialize, Serialize};

use crate::Operations;

/// Grains in the order of their keys.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Page {
    pub(super) grains: Vec<(String, Presence)>,
    pub(super) more: bool,
    pub(super) lister: Lister,
}

impl Operations {
    /// Lists the grains behind `after`. `None` when this host doesn't know the type, or can't read its storage.
    ///
    /// A grain that leaves memory is noted as a departure first, so looking at memory before departures cannot miss it.
    pub(super) async fn list_for_query(&self, kind: &str, prefix: &str, after: Option<&str>) -> Option<Page> {
        let kind = GrainType::new(kind).ok()?;
        let after = after.map(GrainKey::new).transpose().ok()?;
        let revisions = self.parts().modules.find(&kind).await.ok()?;
        let departures = revisions.departures();
        let page = self.list_here(&kind, prefix, after.as_ref(), PAGE).await.ok()?;
        let mut keys = BTreeSet::from_iter(page.keys);
        keys.extend(departures.keys(prefix, after.as_ref(), PAGE + 1));
        let more = page.next.is_some() || keys.len() > PAGE;
        let in_memory = |key: GrainKey| {
            let name = GrainName::new(kind.clone(), key);
            let is_resident = self.catalog().find(name.id()).is_some_and(|driver| driver.has_state());
            let departed = departures.find(&name.key);
            (name, is_resident, departed)
        };
        let grains: Vec<_> = keys.into_iter().take(PAGE).map(in_memory).collect();
        let current = revisions.current().module;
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
                        .zip(head)
                        .is_some_and(|(stored, head)| stored.hash == head.hash && stored.module == current);
                    let presence = Presence {
                        is_resident,
                        head,
                        is_readable,
                    };
                    (name.key.as_str().to_owned(), presence)
                };
            Some(grains.into_iter().zip(heads).map(grain).collect::<Vec<_>>())
        };
        let grains = self.parts().read_grains(with_heads).await?;
        let config = self.cluster().and_then(|cluster| cluster.config());
        let knows_departures = departures.is_whole(self.parts().clock.time());
        let lister = Lister::new(departures.weakest(), knows_departures, config.as_deref());
        Some(Page { grains, more, lister })
    }
}

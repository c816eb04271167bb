//! Answers the lookups and claims of turns. It needs no timeouts: a lookup never waits, and a claim has its own.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use granary_core::api::CallFailure;
use granary_core::id::{GrainName, GrainType};
use granary_core::rows::layout::Index;
use granary_core::system::{RowReply, SystemWork, UniqueValue};
use granary_grain::rows::bodies::{Count, Lookup, Page};
use granary_grain::rows::finder::{Finding, Rival, RowFinder};
use granary_grain::rows::footprint::Footprint;
use granary_grain::rows::rivals::{contest, rival};

use super::table::Search;
use crate::world::Shared;

pub(crate) struct Finder(pub(crate) Shared);

impl RowFinder for Finder {
    fn find(self: Arc<Self>, kind: GrainType, index: String, lookup: Lookup, _: Duration) -> Finding<Page> {
        Box::pin(async move {
            let current = self.0.lock().current(&kind)?;
            self.0.lock().tables.find(&current, &index, &lookup, None)
        })
    }

    fn count(
        self: Arc<Self>,
        kind: GrainType,
        index: String,
        lookup: Lookup,
        _: Duration,
    ) -> Finding<(Count, Footprint)> {
        Box::pin(async move {
            let current = self.0.lock().current(&kind)?;
            self.0.lock().tables.count(&current, &index, &lookup, None)
        })
    }

    fn rival(self: Arc<Self>, claimant: GrainName, value: UniqueValue, _: Duration) -> Finding<Option<Rival>> {
        Box::pin(async move { self.find_rival(&claimant, &value).await })
    }

    fn has_check_begun(self: Arc<Self>, kind: GrainType, index: Index, _: Duration) -> Finding<bool> {
        Box::pin(ready(Ok(self.0.lock().tables.of(&kind).has_check_begun(index.id))))
    }
}

impl Finder {
    async fn find_rival(&self, claimant: &GrainName, value: &UniqueValue) -> Result<Option<Rival>, CallFailure> {
        let search = self.0.lock().tables.of(&claimant.kind).search(claimant, value)?;
        let (index, wanting) = match search {
            Search::Dropped => return Ok(None),
            Search::Held(holder) => return Ok(Some(Rival::Holder(holder))),
            Search::Wanted(index, wanting) => (index, wanting),
        };
        let mut busy = None;
        for key in wanting {
            let work = SystemWork::ReadRow(Some(contest(claimant, &key, value)));
            let grain = GrainName::new(claimant.kind.clone(), key);
            let reply: RowReply = self.0.system(&grain, work).await?;
            match rival(&index, value, grain.key, &reply) {
                holder @ Some(Rival::Holder(_)) => return Ok(holder),
                other => busy = busy.or(other),
            }
        }
        Ok(busy)
    }
}

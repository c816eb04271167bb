//! Shows operators a grain's schedules and pending messages, and lets them list, retry and drop dead letters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;
use granary_base::boxed;
use granary_cluster::{Handler, RpcError, RpcResult, rpc};
use granary_core::api::CallFailure;
use granary_core::id::{GrainKey, GrainName, GrainType, HostId};
use granary_core::system::{Attempted, DeadLetter, Details, Listing, Resolution, Resolved, SystemWork};
use serde::{Deserialize, Serialize};

use super::Scheduler;
use crate::local_host::unreadable;

/// A page ends once it has this many dead letters, or has looked at this many grains.
pub(super) const PAGE: usize = 100;

/// Which dead letters to list.
#[derive(Clone, Debug, Default)]
pub struct DeadLetterFilter {
    /// Only those of this type.
    pub kind: Option<GrainType>,
    /// Only those of this key of that type.
    pub key: Option<GrainKey>,
    /// Only those for this method.
    pub method: Option<Arc<str>>,
    /// Only those that failed with this code.
    pub code: Option<Arc<str>>,
    /// [`DeadLetterPage::next`] of the previous page.
    pub after: Option<(GrainName, u64)>,
}

/// Dead letters, ordered by receiver and id.
#[derive(Clone, Debug, Default)]
pub struct DeadLetterPage {
    /// Each with its id, which is unique within its receiver, and what its attempts have done if they kept a record.
    pub dead_letters: Vec<(u64, DeadLetter, Option<Attempted>)>,
    /// Set if there may be more.
    pub next: Option<(GrainName, u64)>,
}

/// What became of the dead letters of one page of grains.
#[derive(Clone, Debug, Default)]
pub struct BulkPage {
    pub resolved: Resolved,
    /// The grains whose dead letters could not be changed, or may not have been.
    pub failures: Vec<(GrainName, CallFailure)>,
    /// The last grain of the page, if there may be more.
    pub next: Option<GrainKey>,
}

/// Asks which grains have dead letters, from this one on.
#[derive(Serialize, Deserialize)]
pub(crate) struct ListDeadLetterGrains(Option<GrainName>);
rpc!(ListDeadLetterGrains => Vec<GrainName>, Services(23, 24));

impl Scheduler {
    /// Lists a grain's effects, with the dead letters whose ids are above `after`.
    #[boxed]
    pub async fn effects(&self, grain: &GrainName, after: u64) -> Result<(Listing, Details), CallFailure> {
        self.host.calls.peek(grain, SystemWork::Inspect(after)).await
    }

    /// Retries or drops some of a grain's dead letters.
    #[boxed]
    pub async fn resolve(&self, grain: &GrainName, resolution: &Resolution) -> Result<Resolved, CallFailure> {
        self.host
            .calls
            .system(grain, SystemWork::Resolve(resolution.clone()))
            .await
    }

    /// Like [`Scheduler::resolve`] for one page of a type's grains, those after the key `after`.
    #[boxed]
    pub async fn resolve_page(
        &self,
        kind: &GrainType,
        after: Option<GrainKey>,
        resolution: &Resolution,
    ) -> Result<BulkPage, CallFailure> {
        let (keys, next) = self.keys_with_dead_letters(kind, after.as_ref()).await?;
        let grains: Vec<_> = keys.into_iter().map(|key| GrainName::new(kind.clone(), key)).collect();
        let mut page = BulkPage {
            next,
            ..BulkPage::default()
        };
        let results = join_all(grains.iter().map(|grain| self.resolve(grain, resolution))).await;
        for (grain, result) in grains.into_iter().zip(results) {
            match result {
                Ok(Resolved { count, skipped }) => {
                    page.resolved.count += count;
                    page.resolved.skipped += skipped;
                }
                Err(failure) => page.failures.push((grain, failure)),
            }
        }
        Ok(page)
    }

    /// One page of a type's keys that have dead letters, and its last key if there may be more.
    pub(crate) async fn keys_with_dead_letters(
        &self,
        kind: &GrainType,
        after: Option<&GrainKey>,
    ) -> Result<(Vec<GrainKey>, Option<GrainKey>), CallFailure> {
        let from = GrainName::new(kind.clone(), after.cloned().unwrap_or_else(first_key));
        let found = self.dead_letter_grains(Some(&from)).await?.into_iter().take(PAGE);
        let mut keys: Vec<GrainKey> = found.filter(|it| it.kind == *kind).map(|it| it.key).collect();
        let next = keys.get(PAGE - 1).cloned();
        // Its retried dead letters may have failed again by now.
        keys.retain(|key| Some(key) != after);
        Ok((keys, next))
    }

    /// Lists one page of dead letters.
    #[boxed]
    pub async fn dead_letters(&self, filter: DeadLetterFilter) -> Result<DeadLetterPage, CallFailure> {
        let DeadLetterFilter {
            kind,
            key,
            method,
            code,
            after,
        } = filter;
        let first = |kind| GrainName::new(kind, key.clone().unwrap_or_else(first_key));
        let first = kind.clone().map(first);
        let mut grains = match (&key, first) {
            (Some(_), first) => first.into_iter().collect(),
            (None, first) => {
                let from = first.max(after.as_ref().map(|(grain, _)| grain.clone()));
                self.dead_letter_grains(from.as_ref()).await?
            }
        };
        grains.retain(|grain| kind.as_ref().is_none_or(|kind| grain.kind == *kind));
        let mut page = DeadLetterPage::default();
        for (looked_at, grain) in (1..).zip(grains) {
            let after = after
                .as_ref()
                .filter(|(last, _)| *last == grain)
                .map_or(0, |(_, id)| *id);
            let (Listing { dead_letters, .. }, details) = self.effects(&grain, after).await?;
            let (last, is_full) = (
                dead_letters.last().map_or(after, |(id, _)| *id),
                dead_letters.len() >= PAGE,
            );
            let mut calls = BTreeMap::from_iter(details.dead_calls);
            let selected = dead_letters.into_iter().filter(|(_, dead)| {
                method.as_ref().is_none_or(|method| *method == dead.message.method)
                    && code.as_ref().is_none_or(|code| *code == dead.code)
            });
            let selected = selected.map(|(id, dead)| (id, dead, calls.remove(&id)));
            page.dead_letters.extend(selected);
            if is_full || page.dead_letters.len() >= PAGE || looked_at >= PAGE {
                page.next = Some((grain, last));
                break;
            }
        }
        Ok(page)
    }

    /// The first grains from `from` on that have dead letters, according to this host's replicas.
    async fn local_dead_letter_grains(&self, from: Option<GrainName>) -> Result<Vec<GrainName>, CallFailure> {
        let grains = self
            .store
            .read_grains(move |grains| grains.with_dead_letters(from.as_ref(), PAGE));
        grains.await.map_err(|error| unreadable(&error))
    }

    /// The same for all hosts. Fails if those that respond may have missed a grain.
    pub(crate) async fn dead_letter_grains(
        &self,
        from: Option<&GrainName>,
    ) -> Result<BTreeSet<GrainName>, CallFailure> {
        let mut grains: BTreeSet<_> = self
            .local_dead_letter_grains(from.cloned())
            .await?
            .into_iter()
            .collect();
        let request = ListDeadLetterGrains(from.cloned());
        let remote = self.host.gather_from_replicas(request, Some).await?;
        grains.extend(remote.into_iter().flatten());
        Ok(grains)
    }
}

/// The key that sorts before all others.
fn first_key() -> GrainKey {
    GrainKey::new("\0").expect("a key may be any short text")
}

impl Handler<ListDeadLetterGrains> for Scheduler {
    async fn handle(self: &Arc<Self>, _: HostId, request: ListDeadLetterGrains) -> RpcResult<ListDeadLetterGrains> {
        let grains = self.local_dead_letter_grains(request.0).await;
        grains.map_err(|_| RpcError::Unsupported)
    }
}

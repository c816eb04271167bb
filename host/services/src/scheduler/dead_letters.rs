//! Shows operators a grain's schedules and pending messages, and lets them list, retry and drop dead letters.

use std::collections::BTreeSet;
use std::sync::Arc;

use granary_cluster::{Handler, RpcError, RpcResult, rpc};
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainKey, GrainName, GrainType, HostId};
use granary_core::system::{DeadLetter, Listing, SystemWork};
use granary_protocol::format_level::FormatLevel;
use serde::{Deserialize, Serialize};

use super::Scheduler;
use crate::local_host::unreadable;

/// A page ends once it has this many dead letters, or has looked at this many grains.
const PAGE: usize = 100;

/// Which dead letters to list.
#[derive(Clone, Debug, Default)]
pub struct DeadLetterFilter {
    /// Only those of this type.
    pub kind: Option<GrainType>,
    /// Only those of this key of that type.
    pub key: Option<GrainKey>,
    /// [`DeadLetterPage::next`] of the previous page.
    pub after: Option<(GrainName, u64)>,
}

/// Dead letters, ordered by receiver and id.
#[derive(Clone, Debug, Default)]
pub struct DeadLetterPage {
    /// Each with its id, which is unique within its receiver.
    pub dead_letters: Vec<(u64, DeadLetter)>,
    /// Set if there may be more.
    pub next: Option<(GrainName, u64)>,
}

/// Asks which grains have dead letters, from this one on. Sent only at format level 2.
#[derive(Serialize, Deserialize)]
pub(crate) struct ListDeadLetterGrains(Option<GrainName>);
rpc!(ListDeadLetterGrains => Vec<GrainName>, Services(23, 24), since V6);

impl Scheduler {
    /// Lists a grain's effects, with the dead letters whose ids are above `after`.
    pub async fn effects(&self, grain: &GrainName, after: u64) -> Result<Listing, CallFailure> {
        if self.host.parts.format_level() < FormatLevel::EFFECTS {
            return Ok(Listing::default());
        }
        self.host.calls.peek(grain, SystemWork::List { after }).await
    }

    /// Retries or drops one of a grain's dead letters, or all of them. Returns their count.
    pub async fn resolve(&self, grain: &GrainName, id: Option<u64>, retries: bool) -> Result<u64, CallFailure> {
        let level = self.host.parts.format_level();
        level.require_effects(Code::EffectNotAllowed, "changing dead letters")?;
        self.host.calls.system(grain, SystemWork::Resolve { id, retries }).await
    }

    /// Lists one page of dead letters.
    pub async fn dead_letters(&self, filter: DeadLetterFilter) -> Result<DeadLetterPage, CallFailure> {
        let DeadLetterFilter { kind, key, after } = filter;
        let first_key = key.clone().or_else(|| GrainKey::new("\0").ok());
        let first = kind.clone().zip(first_key).map(|(kind, key)| GrainName::new(kind, key));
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
            let dead_letters = self.effects(&grain, after).await?.dead_letters;
            let last = dead_letters.last().map_or(after, |(id, _)| *id);
            page.dead_letters.extend(dead_letters);
            if page.dead_letters.len() >= PAGE || looked_at >= PAGE {
                page.next = Some((grain, last));
                break;
            }
        }
        Ok(page)
    }

    /// The first grains from `from` on that have dead letters, according to this host's replicas.
    async fn local_dead_letter_grains(&self, from: Option<GrainName>) -> Result<Vec<GrainName>, CallFailure> {
        let grains = self
            .host
            .parts
            .read_grains(move |grains| grains.with_dead_letters(from.as_ref(), PAGE));
        grains.await.map_err(|error| unreadable(&error))
    }

    /// The same for all hosts. Fails if those that respond may have missed a grain.
    async fn dead_letter_grains(&self, from: Option<&GrainName>) -> Result<BTreeSet<GrainName>, CallFailure> {
        let mut grains: BTreeSet<_> = self
            .local_dead_letter_grains(from.cloned())
            .await?
            .into_iter()
            .collect();
        if self.host.parts.format_level() >= FormatLevel::EFFECTS {
            let request = ListDeadLetterGrains(from.cloned());
            grains.extend(
                self.host
                    .gather_from_replicas(request, Some)
                    .await?
                    .into_iter()
                    .flatten(),
            );
        }
        Ok(grains)
    }
}

impl Handler<ListDeadLetterGrains> for Scheduler {
    async fn handle(self: &Arc<Self>, _: HostId, request: ListDeadLetterGrains) -> RpcResult<ListDeadLetterGrains> {
        let grains = self.local_dead_letter_grains(request.0).await;
        grains.map_err(|_| RpcError::Unsupported)
    }
}

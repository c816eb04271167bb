//! Answers other hosts about grains and types.

use std::sync::Arc;

use bytes::Bytes;
use granary_cluster::{decode, encode};
use granary_core::id::{GrainKey, GrainName, GrainType, HostId};

use crate::wire::{SentStatus, ViewRequest, ViewResponse};
use crate::{ActivityFilter, KeyPage, Operations};

impl Operations {
    /// Answers another host's question; `None` when it can't be read.
    pub async fn handle_rpc(self: &Arc<Self>, asked: &[u8]) -> Option<Bytes> {
        let name = |kind: &str, key: &str| Some(GrainName::new(GrainType::new(kind).ok()?, GrainKey::new(key).ok()?));
        let ask = decode::<ViewRequest>(asked)?;
        if let Some(elsewhere) = self.elsewhere(&ask).await {
            return Some(encode(&ViewResponse::Elsewhere(elsewhere)));
        }
        let told = match ask {
            ViewRequest::Status { kind, key } => {
                let status = self.status_here(&name(&kind, &key)?).await;
                ViewResponse::Status(status.ok().map(SentStatus::new))
            }
            ViewRequest::Digest { kind, key } => ViewResponse::Digest(self.digest_here(&name(&kind, &key)?).await.ok()),
            ViewRequest::Migrate { kind, key, to } => {
                let cluster = self.cluster()?;
                let migrated = self.migrate_from_here(cluster, &name(&kind, &key)?, to).await;
                ViewResponse::Migrated(migrated.map_err(|failure| (failure.code.as_str().to_owned(), failure.detail)))
            }
            ViewRequest::Take { kind, key } => {
                ViewResponse::Taken(self.take(self.cluster()?, name(&kind, &key)?).await)
            }
            ViewRequest::List {
                kind,
                prefix,
                after,
                limit,
            } => self.answer_list(&kind, &prefix, after, limit).await?,
            ViewRequest::Upgrades {
                types,
                version,
                division,
                wish,
            } => ViewResponse::Upgrades(self.upgrades_here((&types, version), &division, wish).await),
            ViewRequest::Room { resource, amount } => ViewResponse::Room(self.make_room(resource, amount)),
            ViewRequest::Exchange { by, offer } => ViewResponse::Exchanged(self.exchange(by, offer).await),
            ViewRequest::Logs { .. } | ViewRequest::FilteredLogs { .. } => ViewResponse::Logs(self.logs_here(ask)?),
            ViewRequest::Restart { program } => ViewResponse::Restarts(self.restart_here(program).await),
            ViewRequest::Program => ViewResponse::Program(self.program_here().await),
            ViewRequest::HttpAddress => ViewResponse::HttpAddress(self.http_address.get()?.to_string()),
            ViewRequest::ParkedBytes(grain) => ViewResponse::ParkedBytes(self.parked_bytes_here(grain)),
            ViewRequest::RedeemTicket(number) => {
                ViewResponse::Ticket(self.tickets.take(number, tokio::time::Instant::now()))
            }
            ViewRequest::Migrations { planned } => ViewResponse::Migrations(self.migrations_here(planned).await),
            ViewRequest::Activity { kind, order, most } => {
                let kind = kind.map(|kind| GrainType::new(&kind)).transpose().ok()?;
                ViewResponse::Activity(self.activity_here(&ActivityFilter { kind, order, most }).await)
            }
            ViewRequest::State { kind, key } => match self.state_here(&name(&kind, &key)?).await {
                Ok(state) => ViewResponse::State(state),
                Err(failure) => ViewResponse::Refused(failure.code.as_str().to_owned(), failure.detail),
            },
            ViewRequest::LastTurns { kind, key } => ViewResponse::LastTurns(self.last_turns_here(&name(&kind, &key)?)),
            ViewRequest::Health { host, health } => {
                self.cluster()?.note_health(self.parts().clock.time(), host, health);
                ViewResponse::HealthNoted
            }
            ViewRequest::DryRun(request) => self.answer_dry_run(request).await,
            ViewRequest::DeadLetterGrains(from) => self.answer_dead_letter_grains(from.as_ref()).await?,
            ViewRequest::ListForQuery { .. }
            | ViewRequest::Read(_)
            | ViewRequest::ListHeads { .. }
            | ViewRequest::ReadPlanned(..) => self.answer_query(ask).await?,
        };
        Some(encode(&told))
    }

    async fn answer_list(
        self: &Arc<Self>,
        kind: &str,
        prefix: &str,
        after: Option<String>,
        limit: usize,
    ) -> Option<ViewResponse> {
        let after = after.and_then(|after| GrainKey::new(&after).ok());
        let kind = GrainType::new(kind).ok()?;
        let page = self.list_here(&kind, prefix, after.as_ref(), limit).await;
        let keys = |page: KeyPage| {
            let is_more = page.next.is_some();
            (page.keys.iter().map(|key| key.as_str().to_owned()).collect(), is_more)
        };
        Some(ViewResponse::Keys(page.ok().map(keys)))
    }

    /// Returns the host that has the grain in question, if it isn't this one.
    async fn elsewhere(&self, ask: &ViewRequest) -> Option<HostId> {
        let (ViewRequest::Status { kind, key }
        | ViewRequest::Digest { kind, key }
        | ViewRequest::State { kind, key }
        | ViewRequest::LastTurns { kind, key }
        | ViewRequest::Migrate { kind, key, .. }) = ask
        else {
            return None;
        };
        let grain = GrainName::new(GrainType::new(kind).ok()?, GrainKey::new(key).ok()?);
        self.holder(self.cluster()?, &grain).await
    }
}

//! The state of a type's indexes, for operators.

use std::sync::Arc;
use std::time::Duration;

use granary_api::rows::{Duplicate, IndexStatus, Indexes};
use granary_base::boxed;
use granary_core::api::CallFailure;
use granary_core::id::GrainType;
use granary_grain::rows::gaps::{Audience, incomplete};
use granary_protocol::rows::layout::IndexId;
use granary_rows::{CHECK_WAIT, Doubt, Reach, after};
use granary_storage::TableStatus;

use super::RowService;
use super::replicas::CountRows;
use crate::local_host::RPC_TIMEOUT;

/// How long the status waits for indexes that are about to be built.
const BUILD_WAIT: Duration = Duration::from_millis(200);

impl RowService {
    #[boxed]
    pub async fn status(self: &Arc<Self>, kind: &GrainType) -> Result<Indexes, CallFailure> {
        let (deployment, now) = (self.deployment(kind).await?, self.host.now());
        let (coordinator, current) = (self.coordinator(), deployment.deployed());
        let mut indexes = Vec::new();
        for (spec, index) in deployment.contract.indexes() {
            let deadline = self.later(RPC_TIMEOUT);
            let read = coordinator
                .index_state(kind, index, after(now, BUILD_WAIT), deadline)
                .await?;
            let (mut missing, mut duplicates) = (read.gaps.missing(kind, Audience::Status), Vec::new());
            let until = self.later(CHECK_WAIT);
            if index.is_unique
                && missing.is_empty()
                && let Some(mut doubt) = coordinator.doubt_uniqueness(current, index, read.checks, until).await
            {
                if let Doubt::Duplicates(rows) = &doubt {
                    duplicates = coordinator.remaining_duplicates(kind, index, rows).await?;
                    if duplicates.is_empty() {
                        doubt = Doubt::Unchecked;
                    }
                }
                missing.push(doubt.missing(kind, Audience::Status));
            }
            let status = IndexStatus {
                name: spec.name.clone(),
                fields: spec.fields.clone(),
                unique: spec.unique,
                complete: missing.is_empty(),
                progress: 1.0,
                missing,
                duplicates: duplicates.into_iter().map(shown).collect(),
            };
            indexes.push((status, index.id, read.gaps.is_building || read.gaps.lacking > 0));
        }
        let request = |_| CountRows(kind.clone());
        let round = self
            .round((Reach::All, self.later(RPC_TIMEOUT)), request, Option::is_some)
            .await?;
        // While all hosts are building, the indexes say so. Otherwise a count of 0 would be a lie.
        if round.answers.is_empty() && round.unready.is_empty() {
            return Err(incomplete(&round.shortfall().missing(kind, Audience::Service)));
        }
        let tables = || round.answers.iter().flatten();
        let rows = round.estimate(tables().map(|table| table.rows));
        for (status, id, _) in indexes.iter_mut().filter(|(.., is_behind)| *is_behind) {
            let left = tables().map(|table| {
                table
                    .indexes
                    .get(id)
                    .map_or(table.rows, |(it, unbuilt)| it.lacking + unbuilt)
            });
            let share = 1.0 - round.estimate(left) as f64 / rows.max(1) as f64;
            status.progress = (share.clamp(0.0, 0.999) * 1000.0).floor() / 1000.0;
        }
        let is_loaded = |table: &TableStatus| table.indexes.get(&IndexId::PRIMARY).is_some_and(|(it, _)| it.is_built);
        Ok(Indexes {
            counting: !round.unready.is_empty() || !tables().all(is_loaded),
            kind: kind.to_string(),
            revision: deployment.revision.0,
            rows,
            outdated: round.estimate(tables().map(|table| table.outdated)),
            indexes: indexes.into_iter().map(|(status, ..)| status).collect(),
        })
    }
}

fn shown(granary_rows::Duplicate { values, keys }: granary_rows::Duplicate) -> Duplicate {
    Duplicate { values, keys }
}

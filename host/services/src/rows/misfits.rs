//! Finds the stored rows that would not fit the indexes that a deploy adds.

use std::sync::Arc;
use std::time::Duration;

use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainKey;
use granary_grain::deployed::Deployed;
use granary_grain::rows::gaps::{Audience, incomplete};
use granary_protocol::rows::layout::{Index, Members, Unfit};
use granary_protocol::rows::page::Range;
use granary_rows::Reading;

use super::RowService;

const PAGE: usize = 1000;

impl RowService {
    /// Calls `found` for each row that has the properties of a new index of `to`, but values that it cannot hold. Fails
    /// unless it has read all rows in time.
    pub(crate) async fn find_misfits(
        self: &Arc<Self>,
        from: &Deployed,
        to: &Deployed,
        timeout: Duration,
        mut found: impl FnMut(GrainKey, CallFailure) + Send,
    ) -> Result<(), CallFailure> {
        let Some((old, new)) = from.contract.row.as_ref().zip(to.contract.row.as_ref()) else {
            return Ok(());
        };
        // Only an upgrade computes a new property, and the sample has tried that.
        let is_stored =
            |name: &String| old.properties.contains_key(name) && old.generations.get(name) == new.generations.get(name);
        let mut indexes = Vec::from_iter(to.contract.indexes());
        indexes
            .retain(|(spec, index)| from.contract.index_by_id(index.id).is_none() && spec.fields.iter().all(is_stored));
        let mut reading = Reading {
            kind: from.kind.clone(),
            index: Index::PRIMARY,
            range: Range::prefix(&[]),
            limit: PAGE,
            with_rows: true,
            wait_until: self.later(timeout / 4),
            waits_for_grains: false,
            deadline: self.later(timeout),
        };
        while !indexes.is_empty() {
            if self.host.now() >= reading.deadline {
                return Err(CallFailure::before(Code::Deadline, "the timeout expired"));
            }
            let read = self.coordinator().page(&reading).await?;
            if !read.gaps.is_covered() {
                return Err(incomplete(&read.gaps.missing(&from.kind, Audience::Service)));
            }
            for row in &read.page.rows {
                let members = Members::of(&row.json).unwrap_or_default();
                let mut errors = indexes
                    .iter()
                    .filter_map(|(spec, index)| Some((spec, index.values(&members).err()?)));
                let misfit = errors.find(|(_, why)| matches!(why, Unfit::Long(_) | Unfit::List(_)));
                if let Some((key, (spec, why))) = row.entry.key().zip(misfit) {
                    let detail = format!(
                        "its stored row does not fit the index `{}`: {why}. Change the grain, or shorten the value in the row \
                         method and raise the row's `version`",
                        spec.name
                    );
                    found(key, CallFailure::before(Code::BadRow, detail));
                }
            }
            let Some(bound) = read.page.bound else { break };
            reading.range = reading.range.after(&bound);
        }
        Ok(())
    }
}

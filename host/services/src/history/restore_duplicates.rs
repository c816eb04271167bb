//! Retries the grains of a type's restore whose unique values other grains have taken since.
//!
//! A restore gives those grains their earlier values too, or deletes them, so it only has to come to them first.

use std::collections::BTreeSet;
use std::time::Instant;

use granary_archive::At;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainKey, GrainName, GrainType};
use serde::Deserialize;

use super::HistoryService;
use super::restore_live::{RETRY_TIME, RestoreOptions, RestoreReport};

impl HistoryService {
    /// Removes the grains from the report's failures that can be restored to the recovery point after their holders.
    pub(super) async fn retry_duplicates(
        &self,
        (kind, point): (&GrainType, u64),
        options: RestoreOptions,
        report: &mut RestoreReport,
    ) {
        let (deadline, mut hopeless) = (Instant::now() + RETRY_TIME, BTreeSet::new());
        for (key, mut failure) in std::mem::take(&mut report.failures) {
            if failure.code != Code::Duplicate {
                report.failures.push((key, failure));
                continue;
            }
            // Each grain waits for the next one. None is entered twice, which ends a cycle.
            let (mut chain, mut entered) = (vec![key.clone()], BTreeSet::from([key.clone()]));
            while let Some(last) = chain
                .last()
                .filter(|it| !hopeless.contains(*it) && Instant::now() < deadline)
            {
                let grain = GrainName::new(kind.clone(), last.clone());
                match self.restore_grain(grain, At::Point(point), options).await {
                    Ok(one) => {
                        chain.pop();
                        // A holder is counted with its own page, unless it is gone by then.
                        report.deleted += one.deleted;
                        report.tasks_killed += one.tasks_killed;
                        if chain.is_empty() {
                            report.replaced += one.replaced;
                            report.recreated += one.recreated;
                        }
                    }
                    Err(failure) => match holder(&failure).filter(|holder| entered.insert(holder.clone())) {
                        Some(holder) => chain.push(holder),
                        None => break,
                    },
                }
            }
            if !chain.is_empty() {
                hopeless.extend(chain);
                failure.detail += ": change or delete that grain first";
                report.failures.push((key, failure));
            }
        }
    }
}

/// The grain that a `duplicate` names.
fn holder(failure: &CallFailure) -> Option<GrainKey> {
    #[derive(Deserialize)]
    struct Duplicate {
        holder: String,
    }
    let error = failure.error.as_ref().filter(|_| failure.code == Code::Duplicate)?;
    GrainKey::new(&serde_json::from_slice::<Duplicate>(error).ok()?.holder).ok()
}

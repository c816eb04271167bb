//! Retries the grains of a type's restore whose unique values other grains have taken since.
//!
//! A restore gives those grains their earlier values too, or deletes them, so it only has to come to them first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Instant;

use granary_archive::At;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainKey, GrainName, GrainType};
use serde::Deserialize;

use super::HistoryService;
use super::rehearsal::Rehearsal;
use super::restore_live::{RETRY_TIME, RestoreOptions, RestoreReport};

impl HistoryService {
    /// Removes the grains from the report's failures that can be restored to the recovery point after their holders.
    pub(super) async fn retry_duplicates(
        &self,
        (kind, point): (&GrainType, u64),
        options: RestoreOptions,
        rehearsal: &Mutex<Rehearsal>,
        report: &mut RestoreReport,
    ) {
        // The grains that cannot be restored, each with the failure that stands in the way in the end.
        let (deadline, mut hopeless) = (Instant::now() + RETRY_TIME, BTreeMap::<GrainKey, CallFailure>::new());
        for (key, mut failure) in std::mem::take(&mut report.failures) {
            if failure.code != Code::Duplicate {
                report.failures.push((key, failure));
                continue;
            }
            // Each grain waits for the next one. None is entered twice, which ends a cycle.
            let (mut chain, mut entered) = (vec![key.clone()], BTreeSet::from([key.clone()]));
            let mut obstacle = None;
            while let Some(last) = chain.last().filter(|_| obstacle.is_none() && Instant::now() < deadline) {
                let grain = GrainName::new(kind.clone(), last.clone());
                match self.restore_after(rehearsal, grain, At::Point(point), options).await {
                    Ok(one) => {
                        chain.pop();
                        // A holder is counted with its own page, unless it is gone by then.
                        if chain.is_empty() || !options.is_dry {
                            report.deleted += one.deleted;
                            report.tasks_killed += one.tasks_killed;
                        }
                        if chain.is_empty() {
                            report.replaced += one.replaced;
                            report.recreated += one.recreated;
                        }
                    }
                    Err(latest) => {
                        // The first holder may have been restored since, and another value be in the way.
                        if chain.len() == 1 {
                            failure = latest.clone();
                        }
                        match holder(&latest).filter(|holder| entered.insert(holder.clone())) {
                            Some(holder) => {
                                obstacle = hopeless.get(&holder).cloned();
                                chain.push(holder);
                            }
                            None => obstacle = Some(latest),
                        }
                    }
                }
            }
            if !chain.is_empty() {
                failure.detail += &advice(obstacle.as_ref(), chain.len() > 1);
                report.failures.push((key, failure));
                hopeless.extend(chain.into_iter().filter_map(|key| Some((key, obstacle.clone()?))));
            }
        }
    }
}

/// What follows a grain's own failure. There is no `obstacle` if the time has run out.
fn advice(obstacle: Option<&CallFailure>, is_of_a_holder: bool) -> String {
    let Some(obstacle) = obstacle else {
        return "; there was no time left to restore that grain first: run the restore again".to_owned();
    };
    let cause = is_of_a_holder.then(|| format!("; that grain cannot be restored first, because {}", obstacle.detail));
    let remedy = (obstacle.code == Code::Duplicate).then_some(": change or delete that grain first");
    cause.unwrap_or_default() + remedy.unwrap_or_default()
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

//! Retries the grains of a type's restore whose unique values other grains have taken since.
//!
//! A restore gives those grains their earlier values too, or deletes them, so it only has to come to them first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use granary_archive::At;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainKey, GrainName, GrainType};
use serde::Deserialize;

use super::HistoryService;
use super::rehearsal::Rehearsal;
use super::restore_live::{RETRY_TIME, RestoreOptions, RestoreReport};

/// Grains that one grain may wait for, each behind the next. Later pages restore the far end of a longer chain.
const CHAIN: usize = 65_536;

/// The second attempts of one page.
struct Retries<'a> {
    service: &'a HistoryService,
    source: (&'a GrainType, u64),
    options: RestoreOptions,
    rehearsal: &'a Mutex<Rehearsal>,
    report: &'a mut RestoreReport,
    /// The page's grains that have been refused and not restored since, each with its last failure.
    refused: BTreeMap<GrainKey, CallFailure>,
    /// The grains that cannot be restored, each with the failure that stands in the way in the end.
    hopeless: BTreeMap<GrainKey, CallFailure>,
    /// The time that went into grains which stayed unavailable. Only that is limited: a chain that is given up halfway
    /// has restored nothing, however often it is tried.
    wasted: Duration,
}

impl HistoryService {
    /// Removes the grains from the report's failures that can be restored to the recovery point after their holders.
    pub(super) async fn retry_duplicates(
        &self,
        source: (&GrainType, u64),
        options: RestoreOptions,
        rehearsal: &Mutex<Rehearsal>,
        report: &mut RestoreReport,
    ) {
        let refused = report
            .failures
            .extract_if(.., |(_, it)| it.code == Code::Duplicate)
            .collect();
        let mut retries = Retries {
            service: self,
            source,
            options,
            rehearsal,
            report,
            refused,
            hopeless: BTreeMap::new(),
            wasted: Duration::ZERO,
        };
        let mut advice = BTreeMap::new();
        for key in Vec::from_iter(retries.refused.keys().cloned()) {
            if retries.refused.contains_key(&key) {
                advice.extend(retries.restore_chain(&key).await.err().map(|text| (key, text)));
            }
        }
        for (key, mut failure) in retries.refused {
            failure.detail.extend(advice.remove(&key));
            retries.report.failures.push((key, failure));
        }
    }
}

impl Retries<'_> {
    /// Restores a grain after all that are in its way. The error is advice.
    async fn restore_chain(&mut self, key: &GrainKey) -> Result<(), String> {
        // Each grain waits for the next one. None is entered twice, which ends a cycle.
        let (mut chain, mut entered, mut obstacle) = (vec![key.clone()], BTreeSet::from([key.clone()]), None);
        while obstacle.is_none() && self.wasted < RETRY_TIME && chain.len() <= CHAIN {
            let Some(last) = chain.last() else { break };
            let Err(mut failure) = self.attempt(last).await else {
                chain.pop();
                continue;
            };
            match holder(&failure) {
                Some(holder) if entered.insert(holder.clone()) => {
                    obstacle = self.hopeless.get(&holder).cloned();
                    chain.push(holder);
                }
                holder => {
                    if holder.is_some_and(|holder| chain.contains(&holder)) {
                        failure.detail += " (the grains have swapped their values)";
                    }
                    obstacle = Some(failure);
                }
            }
        }
        if chain.is_empty() {
            return Ok(());
        }
        let advice = advice(obstacle.as_ref(), chain.len() > 1);
        self.hopeless
            .extend(chain.into_iter().filter_map(|key| Some((key, obstacle.clone()?))));
        Err(advice)
    }

    async fn attempt(&mut self, key: &GrainKey) -> Result<(), CallFailure> {
        let is_still_held = |failure: &&CallFailure| holder(failure).is_some_and(|it| self.refused.contains_key(&it));
        if let Some(failure) = self.refused.get(key).filter(is_still_held) {
            return Err(failure.clone());
        }
        let ((kind, point), began) = (self.source, Instant::now());
        let grain = GrainName::new(kind.clone(), key.clone());
        let restored = self
            .service
            .restore_after(self.rehearsal, grain, At::Point(point), self.options);
        let one = restored.await.inspect_err(|latest| {
            if latest.code.is_retryable() {
                self.wasted += began.elapsed();
            }
            // The first holder may have been restored since, and another value be in the way.
            self.refused.entry(key.clone()).and_modify(|it| it.clone_from(latest));
        })?;
        // Any other holder is counted with its own page, unless it is gone by then.
        let is_own = self.refused.remove(key).is_some();
        if is_own || !self.options.is_dry {
            self.report.deleted += one.deleted;
            self.report.tasks_killed += one.tasks_killed;
        }
        if is_own {
            self.report.replaced += one.replaced;
            self.report.recreated += one.recreated;
        }
        Ok(())
    }
}

/// What follows a grain's own failure. There is no `obstacle` if a limit was reached.
fn advice(obstacle: Option<&CallFailure>, is_of_a_holder: bool) -> String {
    let Some(obstacle) = obstacle else {
        return "; too many grains before it were unavailable or had to go first: run the command again".to_owned();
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

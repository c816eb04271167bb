//! Carries out a turn's claims on unique values. The rules are in [`Claims`](granary_core::system::Claims).

use std::time::Duration;

use granary_core::api::{CallFailure, Code};
use granary_core::backoff::Backoff;
use granary_core::id::{GrainId, GrainKey, GrainName};
use granary_core::system::{CLAIM_LIMIT, UniqueValue};
use granary_core::time::Time;
use granary_protocol::rows::layout::IndexId;
use granary_schema::description::Contract;
use serde_json::json;
use tokio::task::JoinSet;

use crate::activation::Rival;
use crate::activation::grain::Grain;
use crate::activation::jobs::admission::admit;

/// The pauses between the checks of a value that another running turn wants.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(100));
/// How long a turn waits for such a turn. Two that have each claimed a value early may wait for each other, and then
/// the one with the higher key gives up first.
const WAIT_FOR_LOWER: Duration = Duration::from_secs(2);
const WAIT_FOR_HIGHER: Duration = Duration::from_secs(5);
/// Values that one turn checks at a time.
const CONCURRENCY: usize = 8;

/// The request on whose behalf values are claimed.
#[derive(Clone, Copy)]
pub(in crate::activation) struct Claimer<'a> {
    pub(in crate::activation) deadline: Time,
    /// The grains whose turns wait for this one.
    pub(in crate::activation) waiting: &'a [GrainId],
    /// Whether the caller may learn which grain has a value. Grains pass errors on to end users, so only services may.
    pub(in crate::activation) names_holder: bool,
}

impl Claimer<'_> {
    /// Returns once the running turn may commit these values. Fails with `duplicate`, or with `overloaded` if a retry may succeed.
    pub(super) async fn claim(self, grain: &Grain, mut values: Vec<UniqueValue>) -> Result<(), CallFailure> {
        if values.is_empty() {
            return Ok(());
        }
        let (claimant, mut count) = (grain.claimant().ok_or_else(CallFailure::moved)?, 0);
        claimant.with_claims(&mut |claims| {
            values.retain(|value| claims.has_passed(value) != Some(true));
            count = claims.wanted().len();
        });
        if count + values.len() > CLAIM_LIMIT {
            let detail = format!("a turn may claim {CLAIM_LIMIT} new unique values: add them in several turns");
            return Err(CallFailure::before(Code::BadRow, detail));
        }
        if values.is_empty() {
            return Ok(());
        }
        admit(grain, true).map_err(transient)?;
        let announced = claimant.clone().want(values.clone()).ok_or_else(CallFailure::moved)?;
        let check = async {
            grain
                .commits
                .reached(&grain.parts, announced, self.time_left(grain))
                .await?;
            let (began, mut backoff) = (std::time::Instant::now(), BACKOFF);
            loop {
                let (mut round, mut has_passed) = (None, false);
                claimant.with_claims(&mut |claims| round = Some(claims.round()));
                let round = round.ok_or_else(CallFailure::moved)?;
                match self.first_rival(grain, &values).await? {
                    None => claimant.with_claims(&mut |claims| has_passed = claims.pass(round, &values)),
                    Some((value, rival)) => self.may_wait(grain, &value, rival, began.elapsed())?,
                }
                if has_passed {
                    return Ok(());
                }
                tokio::time::sleep(backoff.advance()).await;
            }
        };
        let result = tokio::time::timeout(self.time_left(grain), check).await;
        let late = || CallFailure::before(Code::Deadline, "the deadline passed");
        result.unwrap_or_else(|_| Err(late())).map_err(|failure| {
            claimant.with_claims(&mut |claims| claims.give_up(&values));
            transient(failure)
        })
    }

    pub(super) fn time_left(&self, grain: &Grain) -> Duration {
        Duration::from_nanos(self.deadline.nanos_since(grain.parts.clock.time()))
    }

    /// A holder of one of the values, or else a grain that is busy with one.
    async fn first_rival(
        &self,
        grain: &Grain,
        values: &[UniqueValue],
    ) -> Result<Option<(UniqueValue, Rival)>, CallFailure> {
        let (finder, mut busy) = (grain.parts.row_finder()?, None);
        for some in values.chunks(CONCURRENCY) {
            let mut checks = JoinSet::new();
            for value in some.iter().cloned() {
                let check = finder
                    .clone()
                    .rival(grain.name.clone(), value.clone(), self.time_left(grain));
                checks.spawn(async move { check.await.map(|rival| rival.map(|rival| (value, rival))) });
            }
            while let Some(checked) = checks.join_next().await {
                match checked.map_err(|_| CallFailure::stopped())?? {
                    holder @ Some((_, Rival::Holder(_))) => return Ok(holder),
                    other => busy = busy.or(other),
                }
            }
        }
        Ok(busy)
    }

    /// Fails unless it makes sense to check again.
    fn may_wait(&self, grain: &Grain, value: &[u8], rival: Rival, waited: Duration) -> Result<(), CallFailure> {
        let waits_for_this = |key: &GrainKey| {
            self.waiting
                .contains(&GrainName::new(grain.name.kind.clone(), key.clone()).id())
        };
        let contract = &grain.revisions.current().contract;
        let key = match rival {
            // A deploy has just dropped the index, so the next check finds no rival.
            _ if index_of(contract, value).0.is_empty() => return Ok(()),
            Rival::Holder(key) => key,
            Rival::Busy(key) if waits_for_this(&key) => key,
            Rival::Busy(key)
                if waited
                    < if key < grain.name.key {
                        WAIT_FOR_LOWER
                    } else {
                        WAIT_FOR_HIGHER
                    } =>
            {
                return Ok(());
            }
            Rival::Busy(_) => {
                let detail = "another grain's running turn has claimed the same value";
                return Err(CallFailure::before(Code::Overloaded, detail));
            }
        };
        let holder = self.names_holder.then(|| GrainName::new(grain.name.kind.clone(), key));
        Err(duplicate(contract, value, holder))
    }
}

/// The name of a value's index, and its fields as part of a message.
pub(super) fn index_of<'a>(contract: &'a Contract, value: &[u8]) -> (&'a str, String) {
    let index = IndexId::of(value).and_then(|(id, _)| contract.index_by_id(id));
    index.map_or(("", String::new()), |(it, _)| (&it.name, it.fields.join("` and `")))
}

/// The refusal of a value that another grain has.
pub(super) fn duplicate(contract: &Contract, value: &[u8], holder: Option<GrainName>) -> CallFailure {
    let (name, fields) = index_of(contract, value);
    let (holder, error) = match holder {
        Some(holder) => (
            format!("`{holder}`"),
            json!({ "index": name, "holder": holder.key.as_str() }),
        ),
        None => ("another grain".to_owned(), json!({ "index": name })),
    };
    let detail = format!("{holder} already has this `{fields}`, which the index `{name}` makes unique");
    CallFailure {
        error: Some(error.to_string().into_bytes()),
        ..CallFailure::before(Code::Duplicate, detail)
    }
}

/// Deliveries count any other code as a fault of the grain, and would give up after a few attempts.
pub(super) fn transient(failure: CallFailure) -> CallFailure {
    match failure.code {
        Code::Duplicate => failure,
        _ => CallFailure::before(
            Code::Overloaded,
            format!("cannot check a unique value: {}; retry", failure.detail),
        ),
    }
}

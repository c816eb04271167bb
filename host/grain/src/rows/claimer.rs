//! Carries out a turn's claims on unique values. The rules are in [`rows`](super).

use std::time::Duration;

use granary_core::api::{CallFailure, Code};
use granary_core::backoff::Backoff;
use granary_core::id::{GrainId, GrainKey, GrainName};
use granary_core::identity::Identity;
use granary_core::system::{CLAIM_LIMIT, UniqueValue};
use granary_core::time::Time;

use super::finder::Rival;
use super::values::{duplicate, index_of};
use crate::environment::Environment;
use crate::rules::Rule;
use crate::transactions::context::Context;
use crate::turn::scope::Scope;
use crate::waiting::{Unordered, before};

/// How long an upgrade or a replacement may wait for its claims.
pub const CLAIM_TIMEOUT: Duration = Duration::from_secs(10);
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
pub(super) struct Claimer<'a> {
    pub(super) env: &'a dyn Environment,
    pub(super) deadline: Time,
    /// The grains whose turns wait for this one.
    pub(super) waiting: &'a [GrainId],
    /// Its participants wait for this turn too.
    pub(super) transaction: Option<&'a Context>,
    /// Whether the caller may learn which grain has a value. Grains pass errors on to end users, so only services may.
    pub(super) names_holder: bool,
}

impl<'a> Claimer<'a> {
    pub(super) fn of(scope: &'a Scope) -> Claimer<'a> {
        Claimer {
            env: &*scope.env,
            deadline: scope.callees_deadline(),
            waiting: &scope.waiting,
            transaction: scope.transaction(),
            names_holder: matches!(scope.caller, Identity::Service(_)),
        }
    }

    /// Returns once the running turn may commit these values. Fails with `duplicate`, or with `overloaded` if a retry may succeed.
    pub(super) async fn claim(self, mut values: Vec<UniqueValue>) -> Result<(), CallFailure> {
        if values.is_empty() {
            return Ok(());
        }
        let (claimant, mut count) = (self.env.claimant().ok_or_else(CallFailure::moved)?, 0);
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
        self.env.admit_commit().map_err(transient)?;
        let announced = claimant.clone().want(values.clone()).ok_or_else(CallFailure::moved)?;
        let check = async {
            if Rule::DurableAnnouncement.holds() {
                self.env.reached(announced, self.time_left()).await?;
            }
            let (began, mut backoff) = (self.env.time(), BACKOFF);
            loop {
                let (mut round, mut has_passed) = (None, false);
                claimant.with_claims(&mut |claims| round = Some(claims.round()));
                let round = round.ok_or_else(CallFailure::moved)?;
                match self.first_rival(&values).await? {
                    None => claimant.with_claims(&mut |claims| has_passed = claims.pass(round, &values)),
                    Some((value, rival)) => self.may_wait(&value, rival, began)?,
                }
                if has_passed {
                    return Ok(());
                }
                self.env.sleep(backoff.advance()).await;
            }
        };
        let result = before(self.env.sleep(self.time_left()), check).await;
        let late = || CallFailure::before(Code::Deadline, "the deadline passed");
        result.unwrap_or_else(|| Err(late())).map_err(|failure| {
            claimant.with_claims(&mut |claims| claims.give_up(&values));
            self.transaction.into_iter().for_each(|it| it.observe(&failure));
            transient(failure)
        })
    }

    pub(super) fn time_left(&self) -> Duration {
        self.env.time_left(self.deadline)
    }

    /// A holder of one of the values, or else a grain that is busy with one.
    async fn first_rival(&self, values: &[UniqueValue]) -> Result<Option<(UniqueValue, Rival)>, CallFailure> {
        let (finder, mut busy) = (self.env.finder()?, None);
        for some in values.chunks(CONCURRENCY) {
            let check =
                |value: &UniqueValue| (finder.clone()).rival(self.env.name().clone(), value.clone(), self.time_left());
            let mut checks = Unordered::from_iter(some.iter().map(check));
            while let Some((at, checked)) = checks.next().await {
                match checked?.map(|rival| (some[at].clone(), rival)) {
                    holder @ Some((_, Rival::Holder(_))) => return Ok(holder),
                    other => busy = busy.or(other),
                }
            }
        }
        Ok(busy)
    }

    /// Fails unless it makes sense to check again.
    fn may_wait(&self, value: &[u8], rival: Rival, began: Time) -> Result<(), CallFailure> {
        let (grain, waited) = (
            self.env.name(),
            Duration::from_nanos(self.env.time().nanos_since(began)),
        );
        let waits_for_this = |key: &GrainKey| {
            let rival = GrainName::new(grain.kind.clone(), key.clone());
            self.waiting.contains(&rival.id()) || self.transaction.is_some_and(|it| it.holds(&rival))
        };
        let contract = &self.env.current().contract;
        let key = match rival {
            // A deploy has just dropped the index, so the next check finds no rival.
            _ if index_of(contract, value).0.is_empty() => return Ok(()),
            Rival::Holder(key) => key,
            Rival::Busy(key) if waits_for_this(&key) => key,
            Rival::Busy(key)
                if waited
                    < if key < grain.key {
                        WAIT_FOR_LOWER
                    } else {
                        WAIT_FOR_HIGHER
                    } =>
            {
                return self.transaction.map_or(Ok(()), |it| it.check_claim_wait(waited));
            }
            Rival::Busy(_) => {
                let detail = "another grain's running turn has claimed the same value";
                return Err(CallFailure::before(Code::Overloaded, detail));
            }
        };
        let holder = self.names_holder.then(|| GrainName::new(grain.kind.clone(), key));
        Err(duplicate(contract, value, holder))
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

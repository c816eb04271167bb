//! The rules of transactions. A root's commit lists the writes that its guests believe they have made, and exactly those must commit.

use std::collections::{BTreeMap, BTreeSet};

use granary_core::id::GrainName;
use serde::{Deserialize, Serialize};

use super::Event;
use crate::grains::World;
use crate::grains::plans::{ACCOUNTS, Method, Outcome, Place, Plan, Read, Write};
use crate::whole::Broken;

/// What a transaction has done in one grain.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::grains) enum Entry {
    /// The first method of this request has returned.
    Decided(u64, Outcome),
    Written(Write),
}

#[derive(Debug, Default)]
pub(in crate::grains) struct Transactions {
    /// Whether deploys delete the types, and with them money, messages and stored replies.
    pub(in crate::grains) deletes_types: bool,
    /// The requests whose callers have heard `committed: no`.
    pub(in crate::grains) refused: BTreeSet<u64>,
    /// The requests that were planned as messages, and those that a decided transaction has sent.
    pub(in crate::grains) messages: BTreeSet<u64>,
    sent: BTreeSet<u64>,
    decided: BTreeMap<u64, Outcome>,
    /// The stamps of each grain's decided writes.
    writes: BTreeMap<GrainName, BTreeSet<u64>>,
    unapplied: BTreeSet<u64>,
    /// The stamp in each grain's committed memory.
    stamps: BTreeMap<GrainName, u64>,
}

impl Transactions {
    /// The lowest stamp that a read may find from now on.
    pub(in crate::grains) fn floor(&self, place: Place) -> u64 {
        let last = self.writes.get(&place.grain()).and_then(BTreeSet::last);
        last.filter(|_| self.is_lasting(place)).copied().unwrap_or(0)
    }

    fn is_lasting(&self, place: Place) -> bool {
        place.is_lasting() && !self.deletes_types
    }

    pub(super) fn apply(&mut self, grain: &GrainName, event: &Event) -> Result<(), Broken> {
        match event {
            Event::Transaction(Entry::Decided(request, outcome)) => {
                require(
                    self.decided.insert(*request, outcome.clone()).is_none(),
                    "a request commits once",
                    event,
                )?;
                let is_sent = !self.messages.contains(request) || self.sent.remove(request);
                require(is_sent, "a message leaves only if its transaction commits", event)?;
                self.sent.extend(&outcome.sent);
                for write in &outcome.writes {
                    self.writes.entry(write.place.grain()).or_default().insert(write.stamp);
                    self.unapplied.insert(write.stamp);
                }
                self.check_outcome(outcome)
            }
            Event::Transaction(Entry::Written(write)) => {
                require(
                    self.unapplied.remove(&write.stamp),
                    "a write commits once, and only after its decision",
                    write,
                )?;
                let previous = self.stamps.insert(grain.clone(), write.stamp).unwrap_or(0);
                require(
                    previous == write.previous,
                    "a write follows the last one that has committed",
                    write,
                )
            }
            Event::Deleted => {
                self.stamps.remove(grain);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn check_outcome(&self, outcome: &Outcome) -> Result<(), Broken> {
        require(
            !outcome.has_caught_transient,
            "no result rests on a transient failure",
            outcome,
        )?;
        outcome.reads.iter().try_for_each(|read| {
            let is_decided = self
                .writes
                .get(&read.place.grain())
                .is_some_and(|all| all.contains(&read.stamp));
            require(is_decided || read.stamp == 0, "a read sees only what commits", read)?;
            require(read.stamp >= read.floor, "a read sees all that has committed", read)
        })
    }

    fn check_reply(&self, plan: &Plan, outcome: &Outcome) -> Result<(), Broken> {
        if !plan.method.is_read() {
            let decided = plan.request.and_then(|request| self.decided.get(&request));
            return require(
                decided.is_some_and(|it| it.ended == outcome.ended),
                "an acknowledged run has committed",
                outcome,
            );
        }
        let balances =
            (0..ACCOUNTS).map(|key| Some(outcome.reads.iter().find(|it| it.place == Place::Account(key))?.balance));
        let total = balances
            .sum::<Option<i64>>()
            .filter(|_| plan.method == Method::Audit && !self.deletes_types);
        require(
            total.is_none_or(|total| total == 0),
            "an audit finds all the money",
            outcome,
        )?;
        self.check_outcome(outcome)
    }

    /// Checks what only the whole history shows.
    pub(in crate::grains) fn check(&self) -> Result<(), Broken> {
        for (request, outcome) in &self.decided {
            require(!self.refused.contains(request), "`committed: no` is true", request)?;
            for read in outcome.reads.iter().filter(|it| self.is_overwritten(it, outcome)) {
                require(
                    !read.is_serializable,
                    "serializable methods have no write skew",
                    outcome,
                )?;
                let is_written = outcome.writes.iter().any(|it| it.place == read.place);
                require(!is_written, "a write after a read loses no update", outcome)?;
            }
        }
        Ok(())
    }

    /// Whether another transaction has written between a read and the end of the read's own.
    fn is_overwritten(&self, read: &Read, outcome: &Outcome) -> bool {
        let all = self
            .writes
            .get(&read.place.grain())
            .filter(|_| self.is_lasting(read.place));
        let mut between = all.into_iter().flat_map(|all| all.range(read.stamp + 1..outcome.ended));
        between.any(|stamp| outcome.writes.iter().all(|own| own.stamp != *stamp))
    }

    pub(super) fn outstanding(&self) -> Option<String> {
        let half = self
            .unapplied
            .first()
            .map(|stamp| format!("no transaction is half applied: write {stamp}"));
        half.or_else(|| Some(format!("every message of a transaction runs: {}", self.sent.first()?)))
    }
}

impl World {
    /// Checks the result that the caller of a request has got.
    pub(in crate::grains) fn acknowledged(&mut self, plan: &Plan, outcome: &Outcome) {
        self.whole.coverage.count("acknowledged", plan.method.name());
        self.check(self.oracle.transactions.check_reply(plan, outcome));
    }
}

fn require(holds: bool, rule: &str, subject: &impl std::fmt::Debug) -> Result<(), Broken> {
    holds.then_some(()).ok_or_else(|| format!("{rule}: {subject:?}"))
}

//! The values that a running turn wants, and which of them it may commit.

use std::collections::BTreeMap;

use granary_core::system::{Stance, UniqueValue};

use crate::rules::Rule;

/// The claims of a running turn.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claims {
    /// Whether each value has passed its check.
    values: BTreeMap<UniqueValue, bool>,
    round: u64,
}

impl Claims {
    /// Whether the turn has claimed nothing.
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// Adds values, and returns whether one is new and so has to be announced.
    pub fn want(&mut self, values: Vec<UniqueValue>) -> bool {
        let count = self.values.len();
        for value in values {
            self.values.entry(value).or_default();
        }
        self.values.len() > count
    }

    /// All values, as they are announced.
    pub fn wanted(&self) -> Vec<UniqueValue> {
        self.values.keys().cloned().collect()
    }

    /// Whether the turn wants the value, and if so whether it may commit it.
    pub fn has_passed(&self, value: &[u8]) -> Option<bool> {
        self.values.get(value).copied()
    }

    /// Names a check that begins now.
    pub fn round(&self) -> u64 {
        self.round
    }

    /// Ends a check that has found no obstacle. Returns false if the turn has yielded meanwhile, and must check again.
    pub fn pass(&mut self, round: u64, values: &[UniqueValue]) -> bool {
        if round != self.round && Rule::Rounds.holds() {
            return false;
        }
        self.values.extend(values.iter().map(|value| (value.clone(), true)));
        true
    }

    /// Drops values whose check has failed, so that they keep no rival waiting for the rest of the turn.
    pub fn give_up(&mut self, values: &[UniqueValue]) {
        self.values
            .retain(|value, has_passed| *has_passed || !values.contains(value));
    }

    /// Answers a rival.
    pub fn contest(&mut self, value: &[u8], has_priority: bool) -> Stance {
        match self.has_passed(value).filter(|_| Rule::RunningTurn.holds()) {
            None => Stance::Clear,
            Some(false) if has_priority => {
                self.round += 1;
                Stance::Clear
            }
            Some(_) => Stance::Busy,
        }
    }
}

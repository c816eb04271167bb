//! A grain's row, and the claims of its running turn on unique values.
//!
//! # Unique values
//!
//! No third party owns a value. A turn that needs a new one announces that in its own grain, and then looks for others:
//!
//! 1. It commits the value as *wanted*, without its memory, and waits until that is durable. Replicas index a wanted
//!    value like a row's, so of two rivals at least one finds the other.
//! 2. It looks the value up, and asks each grain that has it or wants it.
//! 3. A grain whose running turn wants the value answers [`Stance::Busy`], and is asked again. Only if that turn has
//!    not passed its own check, and the asker has the lower key, does it yield. It then has to start its check again, and
//!    finds the asker.
//! 4. A grain that wants the value without a running turn first commits that it no longer does. An earlier activation
//!    may have left a row with the value on one replica, which could otherwise still win.
//!
//! **Not here:** indexes and lookups (`granary_protocol::rows`).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::encoding::{fields, variants};

/// Bytes of a row's JSON. Commits and index entries carry it whole.
pub const ROW_LIMIT: usize = 16 << 10;
/// Unique values that one turn may claim. Each costs a lookup on all hosts.
pub const CLAIM_LIMIT: usize = 256;

/// An index's ID, followed by the encoded values of its fields.
pub type UniqueValue = Box<[u8]>;

/// What replicas index of a grain.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Row {
    /// Random, and new with every change of `json` or `wanted`.
    pub id: u64,
    /// A hash of the schema that `json` was written for.
    pub shape: u32,
    /// A quorum had the grain's commits up to this number when the row was written.
    pub chosen: u64,
    /// `None` if the row method has returned `null`, or has not run yet.
    pub json: Option<Arc<str>>,
    /// The values that a turn has announced.
    pub wanted: Vec<UniqueValue>,
    /// If the commit changes `json`, the version of the table of revisions whose unique indexes its host has respected.
    /// It is a fencing token: replicas refuse the commit if a unique index may be newer.
    pub table_version: Option<u64>,
}
fields!(Row: id, shape, chosen, json, wanted, table_version);

/// Asks a grain whether it stands in the way of a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contest {
    /// The value that is claimed.
    pub value: UniqueValue,
    /// Whether the claimant has the lower key.
    pub has_priority: bool,
}
fields!(Contest: value, has_priority);

/// What a grain's running turn means for another grain's claim. Its committed row is a separate matter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stance {
    /// It does not want the value, or has yielded.
    Clear,
    /// It may still commit the value.
    Busy,
}
variants!(Stance: Clear = "clear", Busy = "busy");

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
        if round != self.round {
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
        match self.has_passed(value) {
            None => Stance::Clear,
            Some(false) if has_priority => {
                self.round += 1;
                Stance::Clear
            }
            Some(_) => Stance::Busy,
        }
    }
}

/// A grain's reply to [`SystemWork::ReadRow`](super::SystemWork::ReadRow).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowReply {
    /// Whether the grain has state.
    pub exists: bool,
    /// `None` for a grain whose revision has no row method.
    pub row: Option<Arc<Row>>,
    /// The answer to the contest, if there was one.
    pub stance: Stance,
}
fields!(RowReply: exists, row, stance);

impl Row {
    /// Whether the row is as the next commit would write it anyway.
    pub fn equals(&self, other: &Row) -> bool {
        (self.shape, &self.json, &self.wanted) == (other.shape, &other.json, &other.wanted)
    }
}

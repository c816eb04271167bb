//! The report of `granary repair`: the damage and the losses.

use std::fmt;

use granary_core::id::{GrainName, Seq};
use serde::Serialize;

/// Names of grains that a text shows; the numbers are exact, and JSON has all.
const NAMES_SHOWN: usize = 20;

/// The damage, and what a repair would lose.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct RepairReport {
    /// The problems, a sentence each; none in a sound folder.
    pub problems: Vec<String>,
    /// Grains that lose commits.
    pub grains: Vec<LostGrain>,
    /// Revisions whose module is gone.
    pub revisions: Vec<LostRevision>,
    /// Whether other commits may be lost that can't be named.
    pub more_may_be_lost: bool,
}

/// A grain that loses commits.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct LostGrain {
    /// The grain's type.
    #[serde(rename = "type")]
    pub kind: String,
    /// The grain's key.
    pub key: String,
    /// The commit that the grain goes back to; none when its whole state is lost.
    pub kept_seq: Option<u64>,
    /// The last known commit; none when only the name is known.
    pub known_seq: Option<u64>,
}

/// A revision whose module is gone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LostRevision {
    /// The grain type.
    #[serde(rename = "type")]
    pub kind: String,
    /// The number.
    pub revision: u32,
    /// The name of the module's bytes: deploying them again makes the grains readable.
    pub module: String,
}

impl RepairReport {
    /// Whether nothing needs repair.
    pub fn is_sound(&self) -> bool {
        self.problems.is_empty()
    }

    /// Whether a repair gives anything up.
    pub fn loses(&self) -> bool {
        !self.grains.is_empty() || !self.revisions.is_empty() || self.more_may_be_lost
    }

    pub(super) fn lose(&mut self, grain: &GrainName, kept: Option<Seq>, known: Option<Seq>) {
        self.grains.push(LostGrain {
            kind: grain.kind.to_string(),
            key: grain.key.to_string(),
            kept_seq: kept.map(|seq| seq.0),
            known_seq: known.map(|seq| seq.0),
        });
    }
}

impl fmt::Display for LostGrain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LostGrain { kind, key, .. } = self;
        match (self.kept_seq, self.known_seq) {
            (Some(kept), Some(known)) => write!(f, "{kind}/{key} reverts from commit {known} to commit {kept}"),
            (None, Some(known)) => write!(f, "{kind}/{key} loses its state (the last known commit is {known})"),
            (Some(kept), None) => write!(f, "{kind}/{key} reverts to commit {kept}"),
            (None, None) => write!(f, "{kind}/{key} loses its state"),
        }
    }
}

impl fmt::Display for RepairReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_sound() {
            return writeln!(f, "no damage found");
        }
        writeln!(f, "damaged:")?;
        self.problems
            .iter()
            .try_for_each(|problem| writeln!(f, "  {problem}"))?;
        if !self.loses() {
            return writeln!(f, "a repair would lose no data");
        }
        writeln!(f, "a repair would lose:")?;
        if !self.grains.is_empty() {
            writeln!(f, "  commits of {} grains", self.grains.len())?;
            for grain in self.grains.iter().take(NAMES_SHOWN) {
                writeln!(f, "    {grain}")?;
            }
            if self.grains.len() > NAMES_SHOWN {
                let more = self.grains.len() - NAMES_SHOWN;
                writeln!(f, "    and {more} more; use --json to list them all")?;
            }
        }
        for LostRevision { kind, revision, module } in &self.revisions {
            writeln!(f, "  revision {revision} of {kind}: deploy the module {module} again")?;
        }
        if self.more_may_be_lost {
            writeln!(f, "  possibly other commits that can no longer be identified")?;
        }
        Ok(())
    }
}

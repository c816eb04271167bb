//! Which commits make a consistent recovery point.

use serde::{Deserialize, Serialize};

use crate::id::{Ballot, Seq};

/// Orders a grain's accepted commits in a cluster. Of two chosen commits, the higher one descends from the lower one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rank {
    /// The ballot under which the commit was accepted.
    pub ballot: Ballot,
    /// The commit's number.
    pub seq: Seq,
}

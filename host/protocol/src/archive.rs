//! Which commits make a consistent recovery point.
//!
//! Each host copies the commits that it stores onto a *tape* in memory. For each point, one host *marks* all tapes,
//! reads them from their previous marks, and passes what they report to a [`Cut`]. A host can also *restate* a grain,
//! which puts its current state on the tape. A *base* restates every grain, a page per point.
//!
//! Commit stamps cannot define a cut: only grains with effects have them, and acknowledgements do not carry them.
//! These rules do instead.
//!
//! 1. **Marks are simultaneous.** A host stops accepting commits, marks its tape, and continues when the others have
//!    done so. A mark counts only if its host was still stopped then ([`Freeze`]). Whatever a commit before a mark has
//!    observed was chosen before that instant, be it a message, an acknowledgement or a call's reply.
//! 2. **The marked hosts cover every slot**, so one of them has each commit that was chosen before that instant. Only
//!    *trusted* hosts count: those whose tapes are unbroken since they took part in a base, or since before they had
//!    slots ([`Progress`]).
//! 3. **A grain is cut at its highest commit before a mark that is known to be chosen**, because a quorum has accepted
//!    it or a descendant under one ballot. Acceptances after the marks count too.
//! 4. **A higher commit is left out only if it is refuted**: so many replicas have restated something lower after the
//!    marks that it cannot have been chosen before. Otherwise the grain is in doubt, and there is no point yet.
//! 5. **All hosts restate a grain in doubt.** A refuted commit may still be chosen later, and is then on the next
//!    point's tapes.
//!
//! A standalone host has one order of commits, and every prefix of its tape is consistent. Its commits have no ranks, so
//! a point takes only the restated grains that it has asked for itself: another reader's may be older than its start.
//!
//! **Not here:** the tape (`storage`), the requests between hosts (`runtime`), the stored format (`archive`).

mod cut;
mod freeze;
#[cfg(test)]
mod model;
mod progress;
mod rules;

use granary_core::id::{Ballot, Seq};
use serde::{Deserialize, Serialize};

pub use self::cut::{Chosen, Cut, Floors, Report, Reported};
pub use self::freeze::Freeze;
pub use self::progress::{Base, Mark, Progress, Start};

/// Orders a grain's accepted commits in a cluster. Of two chosen commits, the higher one descends from the lower one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rank {
    /// The ballot under which the commit was accepted.
    pub ballot: Ballot,
    /// The commit's number.
    pub seq: Seq,
}

//! Rules out that a commit which only a minority has accepted still takes effect.
//!
//! An activation serves as soon as a quorum reports the same commit. The third replica may hold a later one, which the
//! next activation would find and finish. That is no concern of a read. But the retry of a keyed write may say "not
//! committed" only once this activation is *sealed*: a quorum has accepted something under its ballot, which outranks
//! that commit, or every replica has promised without having any.

use std::hash::{Hash, Hasher};

use granary_core::id::{HostId, Seq};
use granary_core::time::Time;

use super::{Output, Phase, Proposer};
use crate::replication::messages::Accepted;

/// A bit for each replica that has promised and has nothing of the grain. No step of the protocol depends on it, so the
/// model checker need not tell states apart by it.
#[derive(Clone, Copy, Debug, Default, Eq)]
pub(super) struct Absences(u8);

impl PartialEq for Absences {
    fn eq(&self, _: &Absences) -> bool {
        true
    }
}

impl Hash for Absences {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl Proposer {
    /// Whether no commit of an earlier activation can take effect any more, besides those that this one began with.
    pub fn is_sealed(&self) -> bool {
        let (hosts, is_new) = (&self.set.hosts, self.window.last().seq == Seq(0));
        self.window.held_by(hosts, self.set.quorum()).is_some()
            || (is_new && self.absences.0.count_ones() as usize == hosts.len())
    }

    pub(super) fn note_promise(&mut self, from: HostId, accepted: Option<Accepted>) {
        if let Some(at) = self
            .set
            .hosts
            .iter()
            .position(|host| *host == from)
            .filter(|_| accepted.is_none())
        {
            self.absences.0 |= 1 << at;
        }
    }

    /// Commits in flight seal the activation by themselves, and a grain without any has nothing to write back.
    pub(super) fn seal(&mut self, now: Time, out: &mut Vec<Output>) {
        if self.phase == Phase::Active && self.window.len() == 0 && self.window.base().seq > Seq(0) {
            self.write_back(now, out);
        }
    }
}

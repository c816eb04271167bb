//! An activation's part in ending the marks of provisional commits (`replica/provisional.rs`).

use granary_core::id::{HostId, Seq};
use granary_core::time::Time;

use super::sending::same;
use super::{Output, Proposer};
use crate::replication::messages::Accepted;

impl Proposer {
    /// Responds to a replica at which `commit` is provisional.
    pub(super) fn hear_provisional(&mut self, now: Time, from: HostId, commit: Accepted, out: &mut Vec<Output>) {
        if !self.is_active() {
            return;
        }
        self.window.note_provisional(from, commit);
        let may_follow = self
            .set
            .hosts
            .iter()
            .filter(|host| !self.window.progress(**host).has_diverged);
        if may_follow.count() < self.set.quorum() {
            // The copies may have replaced this activation's state on every replica, so it could never commit again.
            return self.give_up(out);
        }
        // A straggler's state is read from a replica that has acknowledged it.
        self.seal(now, out);
        self.vouch(now, from, out);
    }

    /// Has a replica accept the last commit under this ballot, and then confirm the ballot. If it has another state, it
    /// first gets this one as a straggler does, and asks again.
    pub(super) fn vouch(&mut self, now: Time, to: HostId, out: &mut Vec<Output>) {
        if !self.is_active() || !self.set.holds(to) {
            return;
        }
        let last = self.window.last();
        if last.seq == Seq(0) {
            // Nothing can replace the replica's commit. Once this activation has ended, that replica's own finds it.
            return out.push(Output::Rejected);
        }
        self.send_accept(now, to, same(last), out);
        let stamp = self.next_stamp(now);
        self.send(to, self.confirm_request(stamp), out);
    }
}

//! Fresh reads, and for how long an activation may believe that it holds the grain.
//!
//! Both ask replicas whether the ballot is still good, and both count the same responses. A request's stamp tells which
//! reads came before it. A stamp is no earlier than the time of its request, so it also tells from when a quorum's
//! response is good.

use granary_core::id::{HostId, Seq};
use granary_core::time::Time;

use super::{Output, Proposer};
use crate::replication::epochs::Confirmations;
use crate::replication::messages::ReplicaRequest;
use crate::replication::mutation::Mutation;
use crate::slot::Slot;

/// A read that waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Read {
    pub(super) ticket: u64,
    /// The last stamp before the read came.
    stamp: u64,
    sees: Seq,
}

impl Proposer {
    /// Whether a quorum has to confirm the ballot again: none has responded in the last half period. So no more than
    /// one and a half pass between two responses.
    pub fn is_renewal_due(&self, now: Time) -> bool {
        self.lease_from.saturating_add(self.limits.renewal_nanos / 2) <= now.0
    }

    /// Whether a quorum has found the ballot good, asked with this stamp or a later one.
    pub fn is_confirmed_at(&self, stamp: u64) -> bool {
        self.lease_from >= stamp
    }

    /// When each replica last found the ballot good. `None` if a read of the commit `sees` has to wait for more than that.
    pub(crate) fn confirmations(&self, sees: Seq) -> Option<Confirmations> {
        let stamp = |host: &HostId| (*host, self.confirmed.get(*host).copied().unwrap_or(0));
        (self.is_active() && self.committed >= sees).then(|| Confirmations {
            quorum: self.set.quorum(),
            stamps: self.set.hosts.iter().map(stamp).collect(),
        })
    }

    pub(super) fn read(&mut self, now: Time, ticket: u64, sees: Seq, out: &mut Vec<Output>) {
        if !self.is_active() || self.reads.len() >= self.limits.reads {
            out.push(Output::ReadRefused(ticket));
            return;
        }
        if self.rules.breaks(Mutation::UnaskedRead) {
            out.push(Output::ReadReady(ticket));
            return;
        }
        if !self.is_outstanding() {
            // Else messages on their way are sent again in their time, however many reads come.
            self.attempts = 0;
            self.put_off(now);
        }
        let stamp = self.stamp;
        self.reads.push_back(Read { ticket, stamp, sees });
        self.confirm(now, out);
    }

    /// Invariant 9: a quorum has responded to a request that was sent after the read arrived.
    pub(super) fn release_reads(&mut self, now: Time, out: &mut Vec<Output>) {
        let confirmed = self.quorum_stamp();
        while let Some(read) = self.reads.front()
            && confirmed > Some(read.stamp)
            && self.committed >= read.sees
        {
            out.push(Output::ReadReady(read.ticket));
            self.reads.pop_front();
        }
        self.confirm(now, out);
    }

    /// Asks whether the ballot is still good, for the reads that wait; one request at a time.
    fn confirm(&mut self, now: Time, out: &mut Vec<Output>) {
        let Some(last) = self.reads.back() else { return };
        let is_asked = self.asked > last.stamp || self.quorum_stamp() < Some(self.asked);
        if self.asked == 0 || !is_asked {
            self.ask_confirm(now, out);
        }
    }

    pub(super) fn ask_confirm(&mut self, now: Time, out: &mut Vec<Output>) {
        self.asked = self.next_stamp(now);
        for to in &self.set.hosts {
            self.send(*to, self.confirm_request(self.asked), out);
        }
    }

    pub(super) fn confirm_request(&self, stamp: u64) -> ReplicaRequest {
        ReplicaRequest::Confirm {
            slot: Slot::of(self.grain),
            stamp,
            grains: vec![(self.grain, self.ballot)],
            group: None,
        }
    }

    /// Takes a replica's confirmation that this ballot is still good.
    pub(super) fn confirmed_by(&mut self, now: Time, from: HostId, stamp: u64, out: &mut Vec<Output>) {
        if self.is_active() && stamp <= self.stamp {
            let last = self.confirmed.or_default(from);
            *last = stamp.max(*last);
            self.extend_lease(now, out);
            self.release_reads(now, out);
        }
    }

    /// Extends the lease when a quorum has confirmed the ballot again.
    pub(super) fn extend_lease(&mut self, now: Time, out: &mut Vec<Output>) {
        if let Some(stamp) = self.quorum_stamp().filter(|stamp| *stamp > self.lease_from) {
            self.lease_from = stamp;
            if self.isolated && now < self.lease_end() {
                self.isolated = false;
                out.push(Output::Reachable);
            }
        }
    }

    /// The highest stamp that a quorum of the present replicas has responded to.
    pub(super) fn quorum_stamp(&self) -> Option<u64> {
        self.set.quorum_stamp(&self.confirmed)
    }

    /// The lease's end: a stamp is no earlier than the time of its request, and hardly later.
    pub(super) fn lease_end(&self) -> Time {
        Time(self.lease_from).plus_nanos(self.limits.lease_nanos)
    }
}

//! Which missing hosts to call.
//!
//! SWIM itself never speaks to the dead again. Two hosts that were cut off from each other for some seconds stay apart
//! for ever, and so do the halves of a larger cluster. So while any host is missing, all hosts call the missing at an
//! interval: members of the configuration, and hosts seen lately. The seeds are called, too: any host may be behind
//! them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use granary_core::id::HostId;
use granary_core::time::Time;

use super::Membership;
use super::view::{MemberStatus, MembershipView};

/// The missing hosts' addresses, and when to call.
#[derive(Clone, Debug, Default)]
pub(super) struct Reconnect {
    configured: BTreeSet<HostId>,
    /// Addresses of hosts that the view may not know, and when they were told.
    book: BTreeMap<HostId, (SocketAddr, Time)>,
    /// When to call next.
    at: Time,
    /// Where the last call ended, so that each of the missing has its turn.
    last: Option<HostId>,
}

impl Membership {
    /// Whether another host's address may be needed: it's there, or was lately, or the configuration has it.
    pub fn needs(&self, host: HostId) -> bool {
        let reconnect = &self.reconnect;
        let is_called = reconnect.is_configured(host) || reconnect.book.contains_key(&host);
        host != self.identity().host && (is_called || self.view.member(host).is_some())
    }
}

impl Reconnect {
    /// The first call is due at `at`.
    pub(super) fn new(at: Time) -> Reconnect {
        Reconnect {
            at,
            ..Reconnect::default()
        }
    }

    pub(super) fn configure(&mut self, members: Vec<HostId>, most: usize) {
        self.configured = members.into_iter().take(most).collect();
    }

    /// Notes an address, as long as there is room.
    pub(super) fn introduce(&mut self, now: Time, host: HostId, address: SocketAddr, most: usize) {
        if self.book.len() < most || self.book.contains_key(&host) {
            self.book.insert(host, (address, now));
        }
    }

    /// Drops addresses at which nobody has responded for `nanos`, unless their hosts are in the configuration.
    pub(super) fn forget(&mut self, now: Time, nanos: u64) {
        let configured = &self.configured;
        self.book
            .retain(|host, (_, told)| now.nanos_since(*told) < nanos || configured.contains(host));
    }

    pub(super) fn is_configured(&self, host: HostId) -> bool {
        self.configured.contains(&host)
    }

    pub(super) fn deadline(&self) -> Time {
        self.at
    }

    pub(super) fn postpone(&mut self, now: Time, nanos: u64) {
        self.at = now.plus_nanos(nanos);
    }

    /// Makes the next call due.
    pub(super) fn hurry(&mut self, now: Time) {
        self.at = now;
    }

    /// Whether any host is missing.
    pub(super) fn is_anyone_missing(&self, me: HostId, view: &MembershipView) -> bool {
        let gone = view.members().any(|seen| seen.status == MemberStatus::Down);
        gone || self.unseen(me, view).next().is_some()
    }

    /// At most `most` missing hosts with known addresses. When there are more, each call goes on after the last one.
    pub(super) fn missing(&mut self, me: HostId, view: &MembershipView, most: usize) -> Vec<(HostId, SocketAddr)> {
        let mut dead: Vec<_> = view
            .members()
            .filter(|seen| seen.status == MemberStatus::Down)
            .map(|seen| (seen.since, seen.host, seen.address))
            .collect();
        dead.sort_by_key(|(since, ..)| std::cmp::Reverse(*since));
        let mut found: BTreeMap<_, _> = dead
            .iter()
            .take(most)
            .map(|(_, host, address)| (*host, *address))
            .collect();
        // Members of the configuration are called however long they have been away.
        let configured = dead.iter().filter(|(_, host, _)| self.is_configured(*host));
        found.extend(configured.map(|(_, host, address)| (*host, *address)));
        found.extend(
            self.unseen(me, view)
                .filter_map(|host| Some((host, self.book.get(&host)?.0))),
        );
        let later = self.last.map_or(0, |last| found.range(..=last).count());
        let chosen: Vec<_> = found.into_iter().collect();
        let turn: Vec<_> = chosen
            .iter()
            .cycle()
            .skip(later)
            .take(most.min(chosen.len()))
            .copied()
            .collect();
        self.last = turn.last().map(|(host, _)| *host);
        turn
    }

    /// Hosts in the configuration, or introduced, that have never been seen.
    fn unseen<'a>(&'a self, me: HostId, view: &'a MembershipView) -> impl Iterator<Item = HostId> + 'a {
        let all = self.configured.iter().chain(self.book.keys());
        all.filter(move |host| **host != me && view.member(**host).is_none())
            .copied()
    }
}

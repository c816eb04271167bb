//! This host's member set: who seems to be there, and since when.
//!
//! The view is a hint, never a quorum: two hosts' views may differ at any time. Routing and placement read the view,
//! and its changes lead to proposals of new configurations.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use granary_core::id::HostId;
use granary_core::time::Time;

use super::identity::Identity;

/// A member's status, as it seems.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberStatus {
    /// The member responds.
    Alive,
    /// Some host got no response. The member may still object, and counts as there.
    Suspect,
    /// The member didn't object in time.
    Down,
    /// The member said that it leaves.
    Left,
}

impl MemberStatus {
    /// Whether the member takes part: alive, or only suspected.
    pub fn is_active(self) -> bool {
        matches!(self, MemberStatus::Alive | MemberStatus::Suspect)
    }
}

/// Facts about one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seen {
    /// The host.
    pub host: HostId,
    /// The host's start. A higher one than before means that the earlier process is dead, whatever its status was.
    pub incarnation: u32,
    /// How often it was called dead in this incarnation and came back.
    pub renewal: u32,
    /// The host's address.
    pub address: SocketAddr,
    /// The member's status, as it seems.
    pub status: MemberStatus,
    /// When the status began, by this host's clock.
    pub since: Time,
}

impl Seen {
    /// The member as gossip names it.
    pub(super) fn identity(&self) -> Identity {
        Identity {
            leaving: self.status == MemberStatus::Left,
            renewal: self.renewal,
            ..Identity::new(self.host, self.incarnation, self.address)
        }
    }
}

/// A member that is new or has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberChange {
    /// The member before; `None` when it is new.
    pub was: Option<Seen>,
    /// The member now.
    pub now: Seen,
}

impl MemberChange {
    /// Whether a process that took part is gone: down, left, or replaced by a later start of the host.
    pub fn is_death(&self) -> bool {
        self.was.is_some_and(|was| {
            let replaced = was.incarnation < self.now.incarnation;
            was.status.is_active() && (replaced || !self.now.status.is_active())
        })
    }
}

/// The member set as one host sees it, itself excluded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MembershipView {
    members: BTreeMap<HostId, Seen>,
}

impl MembershipView {
    /// The facts known about `host`.
    pub fn member(&self, host: HostId) -> Option<&Seen> {
        self.members.get(&host)
    }

    /// Whether `host` is known and takes part.
    pub fn is_active(&self, host: HostId) -> bool {
        self.status(host).is_some_and(MemberStatus::is_active)
    }

    /// The status of `host`.
    pub fn status(&self, host: HostId) -> Option<MemberStatus> {
        self.members.get(&host).map(|seen| seen.status)
    }

    /// All known members, by host id.
    pub fn members(&self) -> impl Iterator<Item = &Seen> {
        self.members.values()
    }

    /// Members that take part, by host id.
    pub fn active(&self) -> impl Iterator<Item = &Seen> {
        self.members().filter(|seen| seen.status.is_active())
    }

    /// How many members are known, dead or alive.
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// Whether no other host is known.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Takes in gossip about one member. Returns the change, if any.
    pub(super) fn see(&mut self, now: Time, id: &Identity, state: foca::State) -> Option<MemberChange> {
        let status = match state {
            foca::State::Alive => MemberStatus::Alive,
            foca::State::Suspect => MemberStatus::Suspect,
            foca::State::Down if id.leaving => MemberStatus::Left,
            foca::State::Down => MemberStatus::Down,
        };
        let was = self.members.get(&id.host).copied();
        let since = match was {
            Some(was) if was.status == status && was.incarnation == id.incarnation => was.since,
            _ => now,
        };
        // foca keeps the address that it has learnt first, and would undo `hear`.
        let stays_down = |was: &Seen| {
            (was.status, status) == (MemberStatus::Down, MemberStatus::Down) && was.incarnation == id.incarnation
        };
        let seen = Seen {
            host: id.host,
            incarnation: id.incarnation,
            renewal: id.renewal,
            address: was.filter(stays_down).map_or(id.address, |was| was.address),
            status,
            since,
        };
        if was == Some(seen) {
            return None;
        }
        self.members.insert(id.host, seen);
        Some(MemberChange { was, now: seen })
    }

    /// Takes the address from a member that is believed down and speaks for itself. An outdated copy of its data directory
    /// may have used the same incarnation elsewhere, and reconnecting there would keep displacing the responses to it.
    pub(super) fn hear(&mut self, sender: &Identity) {
        let is_down = |seen: &&mut Seen| seen.status == MemberStatus::Down && seen.incarnation == sender.incarnation;
        if let Some(seen) = self.members.get_mut(&sender.host).filter(is_down) {
            seen.address = sender.address;
        }
    }

    /// Forgets all members but those in `keep`.
    pub(super) fn forget(&mut self, keep: impl Fn(HostId) -> bool) {
        self.members.retain(|host, _| keep(*host));
    }
}

//! A directory's view of hosts: the configuration, which is agreed, and which hosts seem to be there, which isn't.

use std::collections::BTreeMap;
use std::sync::Arc;

use granary_core::id::{Ballot, HostId};
use granary_core::time::Time;

use crate::configuration::config::{Config, ConfigNumber, MEMBER_LIMIT};
use crate::membership::{MemberChange, MemberStatus};
use crate::slot::Slot;

/// So long after the start, membership has told of every host that it knows. Any other is gone: it died before this
/// host began, perhaps for good, and nobody would ever say so.
const TOLD_NANOS: u64 = 5_000_000_000;
/// Hosts whose status is kept. Members and live hosts are always kept.
const SEEN_MOST: usize = 4 * MEMBER_LIMIT;

/// One host's view of the others.
#[derive(Clone, Debug)]
pub(super) struct HostView {
    pub(super) me: HostId,
    config: Option<Arc<Config>>,
    seen: BTreeMap<HostId, (MemberStatus, u32)>,
    began: Option<Time>,
    /// Whether membership has had its time to tell.
    is_told: bool,
}

impl HostView {
    pub(super) fn new(me: HostId) -> HostView {
        HostView {
            me,
            config: None,
            seen: BTreeMap::new(),
            began: None,
            is_told: false,
        }
    }

    /// Takes note of the time.
    pub(super) fn tick(&mut self, now: Time) {
        let began = *self.began.get_or_insert(now);
        self.is_told |= now.nanos_since(began) >= TOLD_NANOS;
    }

    /// Takes a configuration unless it's an earlier one. Says whether it did.
    pub(super) fn configure(&mut self, config: Arc<Config>) -> bool {
        let later = config.n > self.n();
        if later {
            self.config = Some(config);
        }
        later
    }

    pub(super) fn see(&mut self, change: &MemberChange) {
        let now = &change.now;
        self.seen.insert(now.host, (now.status, now.incarnation));
        if self.seen.len() > SEEN_MOST {
            let config = self.config.clone();
            let is_member = |host: &HostId| config.as_ref().is_some_and(|config| config.member(*host).is_some());
            self.seen
                .retain(|host, (status, _)| status.is_active() || is_member(host));
        }
    }

    /// The configuration's number; 0 before the first.
    pub(super) fn n(&self) -> ConfigNumber {
        self.config.as_ref().map_or(ConfigNumber(0), |config| config.n)
    }

    /// Whether the host can be asked: it's this one, or isn't under suspicion. A host that was never seen can't be.
    pub(super) fn is_up(&self, host: HostId) -> bool {
        host == self.me || matches!(self.seen.get(&host), Some((MemberStatus::Alive, _)))
    }

    /// Whether a host is known to be gone, or should be known by now if it weren't.
    pub(super) fn has_gone(&self, host: HostId) -> bool {
        let status = self.seen.get(&host).map(|(status, _)| status);
        host != self.me && status.map_or(self.is_told, |status| !status.is_active())
    }

    /// Whether the activation's process is gone.
    pub(super) fn is_gone(&self, ballot: Ballot) -> bool {
        let is_later = |(_, incarnation): &(MemberStatus, u32)| ballot.incarnation < *incarnation;
        let restarted = ballot.host != self.me && self.seen.get(&ballot.host).is_some_and(is_later);
        restarted || self.has_gone(ballot.host)
    }

    /// The host to ask about a slot: its first replica that isn't suspected; the first when all are.
    pub(super) fn primary(&self, slot: Slot) -> Option<HostId> {
        let replicas = self.config.as_ref()?.replicas(slot);
        let up = replicas.iter().find(|host| self.is_up(**host));
        up.or(replicas.first()).copied()
    }

    /// Whether this host is one of a slot's replicas.
    pub(super) fn holds(&self, slot: Slot) -> bool {
        self.config
            .as_ref()
            .is_some_and(|config| config.replicas(slot).contains(&self.me))
    }

    /// A slot's replicas that can be asked.
    pub(super) fn replicas(&self, slot: Slot) -> Vec<HostId> {
        let replicas = self.config.iter().flat_map(|config| config.replicas(slot));
        replicas.copied().filter(|host| self.is_up(*host)).collect()
    }
}

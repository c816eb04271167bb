//! How far each host's tape has been read, which hosts are trusted, and when a base starts.

use std::collections::{BTreeMap, BTreeSet};

use granary_core::id::HostId;
use serde::{Deserialize, Serialize};

use super::rules::Rule;

/// A position on a tape.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// Random, and new whenever a host restarts or stops recording.
    pub tape: u64,
    /// Bytes since the tape began.
    pub offset: u64,
}

/// All that one recovery point hands to the next, which another host may make. Change a copy, and keep that only if the
/// point is stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// Each host's last mark that counted. A list, because JSON has only text as keys.
    marks: Vec<(HostId, Mark)>,
    trusted: BTreeSet<HostId>,
    is_cluster: bool,
    /// The base in progress.
    pub base: Option<Base>,
}

/// A base in progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Base {
    /// The hosts that have restated every page so far.
    pub hosts: BTreeSet<HostId>,
    /// The type and key of the last grain that was restated.
    pub after: Option<(String, String)>,
}

/// How a point relates to the previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// It continues.
    Continued,
    /// It continues, and starts a base.
    Base,
    /// Commits may be missing. It starts a base, and nothing can be restored until that is complete.
    Gap,
}

impl Progress {
    /// Where the next point starts reading a host's tape.
    pub fn mark(&self, host: HostId) -> Option<Mark> {
        let mut marks = self.marks.iter();
        marks.find_map(|(other, mark)| (*other == host).then_some(*mark))
    }

    /// Begins a point. `opened` has the position from which each responding host can be read, and `covers` says whether
    /// a set of hosts has seen every chosen commit. Returns `None` if too few hosts have responded.
    pub fn begin(
        &mut self,
        opened: &BTreeMap<HostId, Mark>,
        is_cluster: bool,
        wants_base: bool,
        covers: impl Fn(&BTreeSet<HostId>) -> bool,
    ) -> Option<Start> {
        let responding: BTreeSet<HostId> = opened.keys().copied().collect();
        if !covers(&responding) && Rule::Cover.holds() {
            return None;
        }
        for (&host, &mark) in opened {
            // The commits of a standalone host have no ranks, so they cannot share a point with a cluster's.
            if (self.mark(host) != Some(mark) && Rule::Trust.holds()) || self.is_cluster != is_cluster {
                self.trusted.remove(&host);
                self.base.iter_mut().for_each(|base| _ = base.hosts.remove(&host));
            }
            self.set_mark(host, mark);
        }
        self.is_cluster = is_cluster;
        let is_enough = |hosts| covers(&(hosts & &responding)) || (!Rule::Cover.holds() && !BTreeSet::is_empty(hosts));
        let start = match &self.base {
            _ if !is_enough(&self.trusted) => Start::Gap,
            Some(base) if is_enough(&base.hosts) => return Some(Start::Continued),
            None if !wants_base && responding.is_subset(&self.trusted) => return Some(Start::Continued),
            _ => Start::Base,
        };
        if start == Start::Gap {
            self.trusted.clone_from(&responding);
        }
        self.base = Some(Base {
            hosts: responding,
            after: None,
        });
        Some(start)
    }

    /// Whether the marks and tapes of these hosts make a point.
    pub fn is_covered(&self, marked: &BTreeSet<HostId>, covers: impl Fn(&BTreeSet<HostId>) -> bool) -> bool {
        let mut sets = [&self.trusted]
            .into_iter()
            .chain(self.base.as_ref().map(|base| &base.hosts));
        sets.all(|hosts| covers(&(hosts & marked))) || !Rule::Cover.holds()
    }

    /// Ends a point. A host without a mark keeps its previous one, and with it its trust.
    pub fn end(&mut self, marks: &BTreeMap<HostId, Mark>, ends_base: bool) {
        marks.iter().for_each(|(host, mark)| self.set_mark(*host, *mark));
        if let Some(base) = self.base.take_if(|_| ends_base) {
            self.trusted.extend(base.hosts);
        }
    }

    /// Trusts the hosts that held no slot when they made these marks: all that they will ever accept is on their tapes.
    /// Otherwise two hosts that join together would be a quorum of some slots before any base has included them.
    pub fn welcome(&mut self, marks: &BTreeMap<HostId, Mark>, holders: &BTreeSet<HostId>) {
        self.trusted.extend(marks.keys().filter(|host| !holders.contains(host)));
    }

    /// Forgets the hosts that have left the cluster.
    pub fn retain(&mut self, hosts: &BTreeSet<HostId>) {
        self.marks.retain(|(host, _)| hosts.contains(host));
        self.trusted.retain(|host| hosts.contains(host));
    }

    fn set_mark(&mut self, host: HostId, mark: Mark) {
        self.marks.retain(|(other, _)| *other != host);
        self.marks.push((host, mark));
    }
}

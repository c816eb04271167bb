//! Partial failures that a host reports about itself: it is alive, but a poor place for a new activation.
//!
//! Only impaired hosts send reports, and a report expires unless it is repeated. A host that says nothing
//! counts as healthy.

use std::collections::BTreeMap;

use granary_core::id::HostId;
use granary_core::time::Time;
use serde::{Deserialize, Serialize};

/// How long a report holds. Hosts repeat theirs with each load report.
const REPORT_NANOS: u64 = 3_000_000_000;
/// Bounds the reports that are kept.
const HOSTS_MOST: usize = 4_096;

/// What is wrong with a host; nothing by default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    /// Free disk space is below the reserve.
    pub low_disk: bool,
    /// The host is taking long to compile a revision that is already current in the cluster.
    pub compiling: bool,
}

impl Health {
    /// Whether anything is wrong.
    pub fn is_impaired(self) -> bool {
        self != Health::default()
    }
}

/// The latest reports of impaired hosts.
#[derive(Clone, Debug, Default)]
pub struct HealthReports(BTreeMap<HostId, (Time, Health)>);

impl HealthReports {
    /// Records a host's report.
    pub fn put(&mut self, now: Time, host: HostId, health: Health) {
        self.0.retain(|of, (until, _)| *of != host && *until > now);
        if health.is_impaired() && self.0.len() < HOSTS_MOST {
            self.0.insert(host, (now.plus_nanos(REPORT_NANOS), health));
        }
    }

    /// A host's health, as far as it is known.
    pub fn of(&self, now: Time, host: HostId) -> Health {
        let fresh = self.0.get(&host).filter(|(until, _)| *until > now);
        fresh.map_or_else(Health::default, |(_, health)| *health)
    }

    /// All impaired hosts.
    pub fn impaired(&self, now: Time) -> BTreeMap<HostId, Health> {
        let fresh = self.0.iter().filter(|(_, (until, _))| *until > now);
        fresh.map(|(host, (_, health))| (*host, *health)).collect()
    }

    /// Whether a host with a low disk may run a write, because a quorum of the grain's `replicas` can store it.
    ///
    /// A commit goes to all replicas wherever its turn runs, so moving the grain would save no space.
    pub fn has_quorum_with_space(&self, now: Time, replicas: &[HostId], is_live_peer: impl Fn(HostId) -> bool) -> bool {
        let has_space = |host: &&HostId| is_live_peer(**host) && !self.of(now, **host).low_disk;
        replicas.iter().filter(has_space).count() > replicas.len() / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTS: [HostId; 3] = [HostId([0; 16]), HostId([1; 16]), HostId([2; 16])];
    const LOW: Health = Health {
        low_disk: true,
        compiling: false,
    };

    #[test]
    fn a_report_holds_until_it_is_withdrawn_or_expires() {
        let mut reports = HealthReports::default();
        reports.put(Time(0), HOSTS[0], LOW);
        reports.put(Time(0), HOSTS[1], LOW);
        reports.put(Time(1), HOSTS[1], Health::default());
        assert_eq!(reports.impaired(Time(REPORT_NANOS - 1)), [(HOSTS[0], LOW)].into());
        assert_eq!(reports.of(Time(REPORT_NANOS), HOSTS[0]), Health::default());
    }

    #[test]
    fn a_low_disk_stops_writes_only_without_a_quorum_of_live_replicas_with_space() {
        let mut reports = HealthReports::default();
        let peers = |host| host != HOSTS[0];
        assert!(reports.has_quorum_with_space(Time(0), &HOSTS, peers));
        assert!(!reports.has_quorum_with_space(Time(0), &HOSTS[..2], peers));
        assert!(!reports.has_quorum_with_space(Time(0), &HOSTS, |host| host == HOSTS[1]));
        reports.put(Time(0), HOSTS[2], LOW);
        assert!(!reports.has_quorum_with_space(Time(0), &HOSTS, peers));
    }
}

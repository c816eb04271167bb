//! The hosts' health reports, readable without a round trip to the cluster task.

use std::collections::BTreeMap;
use std::sync::MutexGuard;

use granary_core::id::{GrainId, HostId};
use granary_core::time::Time;
use granary_protocol::cluster::Input;
use granary_protocol::placement::{Health, HealthReports};
use granary_protocol::slot::Slot;
use granary_protocol::{directory, routing};

use super::Handle;

impl Handle {
    /// Records the health of a host, which may be this one, and passes it on to placement.
    pub fn note_health(&self, now: Time, from: HostId, health: Health) {
        self.health_reports().put(now, from, health);
        let input = directory::Input::Health { from, health };
        self.tell(Input::Route(routing::Input::Directory(input)));
    }

    /// Returns what a host reports about itself.
    pub fn health(&self, now: Time, host: HostId) -> Health {
        self.health_reports().of(now, host)
    }

    /// Returns the hosts that report impaired health.
    pub fn impaired(&self, now: Time) -> BTreeMap<HostId, Health> {
        self.health_reports().impaired(now)
    }

    /// Returns whether a quorum of the grain's replicas is on other hosts that have disk space.
    pub(super) fn peers_have_space(&self, now: Time, grain: GrainId) -> bool {
        let (Some(config), others) = (self.config(), self.others()) else {
            return false;
        };
        let replicas = config.replicas(Slot::of(grain));
        self.health_reports()
            .has_quorum_with_space(now, replicas, |host| others.contains(&host))
    }

    fn health_reports(&self) -> MutexGuard<'_, HealthReports> {
        self.health.lock().expect("no panic under this lock")
    }
}

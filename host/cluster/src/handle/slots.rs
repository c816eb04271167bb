//! Which slots can be served, and the removal of hosts that are down.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use granary_base::boxed;
use granary_core::id::{GrainId, HostId};
use granary_protocol::availability::{Availability, slots_without_replica};
use granary_protocol::cluster::Input;
use granary_protocol::configuration::config::{Config, ConfigNumber};
use granary_protocol::slot::{Slot, SlotSet};

use super::Handle;

impl Handle {
    /// The state of the slots if exactly these hosts are reachable. With a shared store no slot needs any host's disk.
    pub fn availability(&self, is_reachable: impl Fn(HostId) -> bool) -> Availability {
        match self.config() {
            Some(config) if self.link.is_none() => Availability::of(&config, &self.served(&config), is_reachable),
            _ => Availability::default(),
        }
    }

    /// Counts the slots that would have no data left if only these hosts remained.
    pub fn slots_without_replica(&self, is_left: impl Fn(HostId) -> bool) -> usize {
        self.config().map_or(0, |config| {
            slots_without_replica(&config, &self.served(&config), is_left)
        })
    }

    /// Whether the grain's slot has only ever been served by `host`, which is handing it over to others.
    pub fn is_only_source(&self, host: HostId, grain: GrainId) -> bool {
        self.config().filter(|_| self.link.is_none()).is_some_and(|config| {
            let (slot, served) = (Slot::of(grain), self.served(&config));
            let source = config.slot(slot).sources.first();
            !served.contains(slot) && source.is_some_and(|source| source.replicas.hosts() == [host])
        })
    }

    /// The slots that the configuration with this number gives this host, and that it has yet to take over.
    #[boxed]
    pub async fn unserved(&self, timeout: Duration) -> Option<(ConfigNumber, BTreeSet<Slot>)> {
        self.view(timeout).await.map(|status| status.unserved)
    }

    /// The last configuration for which one of this host's replicas was sealed. A peer may ask for that before this host
    /// has learnt the configuration, and other replicas then commit without it.
    pub fn last_seal(&self) -> ConfigNumber {
        ConfigNumber(self.counts.last_seal.load(Ordering::SeqCst))
    }

    /// Removes a host that is down. With `is_lost`, slots that need its disk continue without it.
    pub fn evict(&self, host: HostId, is_lost: bool) {
        self.tell(Input::Evict { host, is_lost });
    }

    pub(crate) fn leave(&self) {
        self.tell(Input::Leave);
    }

    /// Whether any host has reported a replica that is damaged or lacks commits.
    pub(crate) fn has_damage(&self) -> bool {
        !self.counts.lagging.lock().expect("no panic under this lock").is_empty()
    }

    /// The hosts whose configuration has the number of this host's, but another content.
    pub(crate) fn conflicting(&self) -> Vec<HostId> {
        let n = self.config().map(|config| config.n);
        let all = self.counts.conflicting.lock().expect("no panic under this lock");
        all.iter()
            .filter(|(of, _)| Some(*of) == n)
            .map(|(_, host)| *host)
            .collect()
    }

    fn served(&self, config: &Config) -> SlotSet {
        let served = self.counts.served.lock().expect("no panic under this lock");
        if served.0 == config.n {
            served.1.clone()
        } else {
            SlotSet::new()
        }
    }
}

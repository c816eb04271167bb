//! What the hosts have and use of each resource, smoothed.

use std::collections::BTreeMap;

use granary_core::id::HostId;
use granary_core::time::Time;
use serde::{Deserialize, Serialize};

use crate::placement::LoadReport;

/// How much the newest report counts against the earlier ones.
const NEWEST: f64 = 0.5;

/// Something that a host may run short of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Resource {
    /// CPU time.
    Cpu,
    /// Memory.
    Memory,
}

impl Resource {
    /// All resources.
    pub const ALL: [Resource; 2] = [Resource::Cpu, Resource::Memory];

    /// The resource's word for people.
    pub fn as_str(self) -> &'static str {
        match self {
            Resource::Cpu => "cpu",
            Resource::Memory => "memory",
        }
    }
}

/// An amount of a resource: microseconds of CPU time a second, or bytes of memory.
pub type Amount = u64;

/// One host's load: the last report, and what the reports say on average.
#[derive(Clone, Copy, Debug)]
struct HostLoad {
    newest: LoadReport,
    /// Shares in use, by resource.
    smoothed: [f64; Resource::ALL.len()],
}

/// The hosts' loads.
#[derive(Clone, Debug, Default)]
pub(super) struct LoadTable(BTreeMap<HostId, HostLoad>);

impl LoadTable {
    /// Takes in new reports. Hosts without one are forgotten.
    pub(super) fn update(&mut self, load_reports: &[(HostId, LoadReport)]) {
        let load = |(host, newest): &(HostId, LoadReport)| {
            let before = self.0.get(host).map(|load| load.smoothed);
            let smoothed = Resource::ALL.map(|resource| {
                let share = share(newest, resource);
                before.map_or(share, |before| {
                    share * NEWEST + before[resource as usize] * (1.0 - NEWEST)
                })
            });
            let newest = *newest;
            (*host, HostLoad { newest, smoothed })
        };
        self.0 = load_reports.iter().map(load).collect();
    }

    pub(super) fn hosts(&self) -> impl Iterator<Item = HostId> {
        self.0.keys().copied()
    }

    /// The part of a resource that a host uses, smoothed.
    pub(super) fn share(&self, host: HostId, resource: Resource) -> Option<f64> {
        Some(self.0.get(&host)?.smoothed[resource as usize])
    }

    /// The part of a resource that a host uses, by its last report.
    pub(super) fn newest(&self, host: HostId, resource: Resource) -> Option<f64> {
        Some(share(&self.0.get(&host)?.newest, resource))
    }

    /// The part of a resource that all hosts together use.
    pub(super) fn mean(&self, resource: Resource) -> Option<f64> {
        let all = self.0.values().filter(|load| !load.newest.draining);
        let (used, capacity) = all.fold((0.0, 0.0), |(used, all), load| {
            let capacity = capacity(&load.newest, resource) as f64;
            (used + load.smoothed[resource as usize] * capacity, all + capacity)
        });
        (capacity > 0.0).then(|| used / capacity)
    }

    /// The amount that is this share of what a host has.
    pub(super) fn amount(&self, host: HostId, resource: Resource, share: f64) -> Amount {
        let capacity = self.0.get(&host).map_or(0, |load| capacity(&load.newest, resource));
        (share.max(0.0) * capacity as f64) as Amount
    }

    /// How much of a resource a host uses, by its last report.
    pub(super) fn used(&self, host: HostId, resource: Resource) -> Amount {
        let share = self.newest(host, resource).unwrap_or(0.0);
        self.amount(host, resource, share)
    }

    /// Whether a host is to get no more grains.
    pub(super) fn is_full(&self, host: HostId) -> bool {
        self.0.get(&host).is_none_or(|load| load.newest.is_full())
    }

    /// Notes that grains migrate from one host to another, which no report shows yet.
    pub(super) fn give(&mut self, from: HostId, to: HostId, resource: Resource, amount: Amount) {
        for (host, sign) in [(from, -1.0), (to, 1.0)] {
            if let Some(load) = self.0.get_mut(&host) {
                let capacity = capacity(&load.newest, resource).max(1) as f64;
                load.smoothed[resource as usize] += sign * amount as f64 / capacity;
            }
        }
    }
}

fn share(load_report: &LoadReport, resource: Resource) -> f64 {
    let permille = match resource {
        Resource::Cpu => load_report.cpu_permille,
        Resource::Memory => load_report.memory_permille,
    };
    f64::from(permille) / 1000.0
}

fn capacity(load_report: &LoadReport, resource: Resource) -> Amount {
    match resource {
        Resource::Cpu => load_report.cpu_micros.into(),
        Resource::Memory => Amount::from(load_report.memory_mib) << 20,
    }
}

/// What a host has promised to take, until it shows in its load.
#[derive(Clone, Debug, Default)]
pub(super) struct Room(Vec<(Time, Resource, Amount)>);

impl Room {
    pub(super) fn reserve(&mut self, resource: Resource, amount: Amount, until: Time) {
        if amount > 0 {
            self.0.push((until, resource, amount));
        }
    }

    /// How much is promised.
    pub(super) fn taken(&mut self, now: Time, resource: Resource) -> Amount {
        self.0.retain(|(until, ..)| *until > now);
        let of_it = self.0.iter().filter(|(_, of, _)| *of == resource);
        of_it.map(|(.., amount)| amount).sum()
    }
}

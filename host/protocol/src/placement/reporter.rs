//! Decides which members get this host's load report: all of them if it has changed noticeably, and otherwise a few.

use std::collections::BTreeSet;

use granary_core::id::HostId;

use super::LoadReport;
use crate::configuration::config::{Config, ConfigNumber};
use crate::fanout::{Fanout, Ring};

// Smaller changes are noise to placement and balancing.
const CPU_PERMILLE: u16 = 30;
const MEMORY_PERMILLE: u16 = 10;
const QUEUE_WAIT_MS: u32 = 10;

/// The sender of a host's load reports.
#[derive(Clone, Debug, Default)]
pub struct Reporter {
    fanout: Fanout,
    announced: Option<(ConfigNumber, LoadReport)>,
}

impl Reporter {
    /// Call this when membership sees a change: a host that was away has no reports.
    pub fn announce(&mut self) {
        self.fanout.announce();
    }

    /// Returns the peers that get `report`. Call this for every report.
    pub fn recipients(&mut self, me: HostId, config: &Config, report: LoadReport) -> Vec<HostId> {
        let is_known = |(n, announced): (ConfigNumber, LoadReport)| n == config.n && is_close(announced, report);
        if !self.announced.is_some_and(is_known) {
            self.announced = Some((config.n, report));
            self.fanout.announce();
        }
        let peers = config.members.iter().map(|member| member.host);
        let peers: BTreeSet<HostId> = peers.filter(|host| *host != me).collect();
        let is_due = self.fanout.round(Ring::new(me, peers.iter().copied()));
        let due = peers.into_iter().enumerate().filter(|(position, _)| is_due(*position));
        due.map(|(_, host)| host).collect()
    }
}

fn is_close(old: LoadReport, new: LoadReport) -> bool {
    let rest = LoadReport {
        cpu_permille: old.cpu_permille,
        memory_permille: old.memory_permille,
        queue_wait_ms: old.queue_wait_ms,
        ..new
    };
    rest == old
        && old.is_full() == new.is_full()
        && old.cpu_permille.abs_diff(new.cpu_permille) < CPU_PERMILLE
        && old.memory_permille.abs_diff(new.memory_permille) < MEMORY_PERMILLE
        && old.queue_wait_ms.abs_diff(new.queue_wait_ms) < QUEUE_WAIT_MS
}

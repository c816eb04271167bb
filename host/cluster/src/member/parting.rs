//! How this host leaves: which others stay, and what they hear.
//!
//! **Not here:** what is done when (`granary_protocol::stopping`).

use std::collections::BTreeSet;

use granary_base::boxed;
use granary_core::id::HostId;
use granary_protocol::placement;
use granary_protocol::slot::Slot;
use granary_protocol::stopping::Company;

use super::{ClusterMember, MembershipHandle, VIEW_PATIENCE};

impl ClusterMember {
    /// Tells a stopping host whether others are there.
    pub fn peer_presence(&self) -> Company {
        if self.members.get().is_none() {
            return Company::Alone;
        }
        let Some(config) = self.config() else {
            return Company::Missing;
        };
        let mut others = config.members.iter().filter(|member| member.host != self.me).peekable();
        if others.peek().is_none() {
            Company::Alone
        } else if others.any(|member| self.answers(member.host)) {
            Company::Others
        } else {
            Company::Missing
        }
    }

    /// Whether gossip knows another host that is alive. The configuration lags behind one that has just joined or left.
    pub fn has_live_peer(&self) -> bool {
        let seen = self.seen();
        seen.members()
            .any(|member| member.host != self.me && seen.is_active(member.host))
    }

    /// Sends this host's load report to the other hosts at once.
    pub fn report_load(&self) {
        self.members.get().inspect(|members| members.report_load());
    }

    /// Tells the other hosts that this process ends.
    pub fn announce_shutdown(&self) {
        self.members.get().inspect(|members| members.part());
    }

    /// Returns whether the other hosts know that this process ends.
    pub fn is_shutdown_announced(&self) -> bool {
        self.members.get().is_none_or(MembershipHandle::has_parted)
    }

    /// Refuses questions of other hosts from now on: they ask elsewhere.
    pub fn reject_requests(&self) {
        self.quic.refuse();
    }

    /// Counts this host's activations. A closed one counts until its last commits are accepted.
    pub fn activations(&self) -> usize {
        self.handle.activations()
    }

    /// Counts the questions of other hosts that this one works on.
    pub fn requests_in_flight(&self) -> usize {
        self.quic.questions()
    }

    /// Returns the other hosts whose load reports say that they are draining.
    #[boxed]
    pub async fn draining(&self) -> BTreeSet<HostId> {
        let view = self.handle.view(VIEW_PATIENCE).await.unwrap_or_default();
        let draining = view
            .load_reports
            .into_iter()
            .filter(|(_, load_report)| load_report.draining);
        draining.map(|(host, _)| host).collect()
    }

    /// Returns the host that gets a grain of `slot` from this one.
    pub fn migration_target(&self, slot: Slot, draining: &BTreeSet<HostId>) -> Option<HostId> {
        let config = self.config()?;
        let seen = self.seen();
        let stays = |host: HostId| seen.is_active(host) && !draining.contains(&host);
        let stays = placement::migration_target(&config, slot, self.me, stays);
        stays.or_else(|| placement::migration_target(&config, slot, self.me, |host| seen.is_active(host)))
    }
}

//! The cluster as this host sees it, for the status and the metrics.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;

use granary_base::boxed;
use granary_core::id::HostId;
use granary_protocol::availability::Availability;
use granary_protocol::configuration::config::{ClusterId, Config, SlotReplicas};
use granary_protocol::configuration::event::Share;
use granary_protocol::format_level::FormatLevel;
use granary_protocol::membership::{self, MemberStatus};
use granary_protocol::placement::LoadReport;
use granary_protocol::slot::{SLOTS, Slot, SlotSet};
use granary_protocol::stall::Cause;

use super::{ClusterMember, VIEW_PATIENCE};
use crate::commands::TaskStatus;
use crate::transport::quic::{Estrangement, TrafficBytes};

/// Counters of a host's part in its cluster.
#[derive(Clone, Copy, Debug)]
pub struct MemberCounts {
    pub sent: u64,
    pub received: u64,
    pub refused: u64,
    pub half_open: u64,
    pub held_bytes: u64,
    pub waiting_bytes: u64,
    pub dropped_frames: u64,
    pub relay: membership::RelayCounts,
    pub journal_bytes: u64,
    pub busy: u64,
    pub others: u64,
    pub configuration: u64,
    pub degraded: u64,
    pub without_quorum: u64,
    pub conflicting: u64,
    pub skewed: u64,
    pub replicas: u64,
    pub broken_links: u64,
    pub stalled: u64,
}

/// One host of the cluster, as this host sees it.
#[derive(Clone, Debug)]
pub struct HostView {
    /// The host's id.
    pub host: HostId,
    /// The address at which others reach the host.
    pub address: Option<SocketAddr>,
    /// Whether the host answers; this host itself does.
    pub status: MemberStatus,
    /// What the host is waiting for, if it is stalled.
    pub stall: Option<Cause>,
    /// Whether all grains would still take writes if this host alone were stopped now.
    pub is_safe_to_stop: bool,
    /// Whether the host is in the configuration.
    pub is_member: bool,
    /// The host's share relative to the others', and the zone that it may fail with, by the configuration.
    pub share: Option<Share>,
    /// Slots of which the host has a copy.
    pub slots: usize,
    /// Slots that have no quorum without the host: now if it is down, or once it stops.
    pub slots_needed: usize,
    /// Slots that the host no longer holds, but whose handover is not complete.
    pub slots_handing_over: usize,
    /// The host's last load report.
    pub load_report: Option<LoadReport>,
}

/// The cluster, as this host sees it.
#[derive(Clone, Debug)]
pub struct ClusterView {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// The number of the configuration in force; 0 before the first.
    pub configuration: u64,
    /// The cluster's format level.
    pub format_level: FormatLevel,
    /// All known hosts, by id.
    pub hosts: Vec<HostView>,
    /// Slots that this host serves.
    pub serving: usize,
    /// Slots that this host is taking over.
    pub installing: usize,
    /// Slots of the whole cluster that lack a copy: a host that should have one seems to be gone, is stalled, may not
    /// have it yet, or may have missed commits.
    pub degraded: usize,
    /// Slots of the whole cluster for which this host sees no quorum of replicas.
    pub without_quorum: usize,
    /// Running hosts that have a conflicting configuration, and so form a second cluster.
    pub conflicting: Vec<HostId>,
    /// Running hosts whose clocks are too far from this host's to connect.
    pub skewed: Vec<HostId>,
    /// The replicas of each slot; 0 before the first configuration.
    pub replicas: u8,
    /// Grains of which this host has a copy.
    pub copies: usize,
    /// Activations on this host.
    pub activations: usize,
    /// Activations on this host without a quorum.
    pub isolated: usize,
    /// Routing's counters of requests.
    pub requests: granary_protocol::routing::Counts,
    /// Grains whose host routing remembers.
    pub remembered: usize,
    /// Links between live hosts that do not work directly.
    pub broken_links: Vec<membership::BrokenLink>,
    /// Connections that were refused.
    pub refused: u64,
}

impl ClusterMember {
    /// Returns the counters that `/metrics` shows.
    pub fn counts(&self) -> MemberCounts {
        let TrafficBytes { sent, received } = self.quic.bytes();
        let (held_bytes, waiting_bytes, dropped) = self.quic.memory();
        let cluster_task = self.handle.counts();
        let (members, config) = (self.seen(), self.config());
        MemberCounts {
            sent,
            received,
            refused: self.quic.refusals(),
            half_open: self.quic.half_open() as u64,
            held_bytes,
            waiting_bytes,
            relay: self.quic.relay_counts(),
            dropped_frames: dropped + cluster_task.dropped.load(Ordering::Relaxed),
            journal_bytes: cluster_task.journal_bytes.load(Ordering::Relaxed),
            busy: cluster_task.busy.load(Ordering::Relaxed),
            others: members.members().filter(|member| member.status.is_active()).count() as u64,
            configuration: config.as_ref().map_or(0, |config| config.n.0),
            degraded: config.as_ref().map_or(0, |config| self.degraded(config, &members)) as u64,
            without_quorum: self.availability().without_quorum as u64,
            conflicting: self.conflicting(&members).len() as u64,
            skewed: self.skewed().len() as u64,
            replicas: config.as_ref().map_or(0, |config| config.r.into()),
            broken_links: self.quic.broken_links().len() as u64,
            stalled: self.handle.stalled().len() as u64,
        }
    }

    /// Which slots can be served, and which hosts they need.
    pub fn availability(&self) -> Availability {
        // A host that has withdrawn hears nobody, but would return if the others had no quorum.
        match self.handle.is_withdrawn() {
            true => Availability::default(),
            false => self.handle.availability(self.working()),
        }
    }

    /// Tells whether a host responds. One that is being drained has left membership, but still hands its slots over.
    pub fn reachable(&self) -> impl Fn(HostId) -> bool + use<> {
        let (seen, me) = (self.seen(), self.me);
        let is_connected = |host| self.handle.is_connected(host);
        let there = seen
            .members()
            .filter(|it| it.status.is_active() || (it.status == MemberStatus::Left && is_connected(it.host)));
        let there: BTreeSet<HostId> = there.map(|member| member.host).collect();
        move |host| host == me || there.contains(&host)
    }

    /// Tells whether a host responds and is not stalled.
    pub fn working(&self) -> impl Fn(HostId) -> bool + use<> {
        let (is_reachable, stalled) = (self.reachable(), self.handle.stalled());
        move |host| is_reachable(host) && !stalled.contains_key(&host)
    }

    fn conflicting(&self, seen: &membership::MembershipView) -> Vec<HostId> {
        let mut hosts = self.handle.conflicting();
        hosts.retain(|host| seen.is_active(*host));
        hosts.extend(self.quic.estranged(Estrangement::GivenUp));
        hosts.sort_unstable();
        hosts.dedup();
        hosts
    }

    /// The hosts that are running, but whose clocks are too far from this host's to connect.
    pub fn skewed(&self) -> Vec<HostId> {
        let mut hosts = self.quic.estranged(Estrangement::Clock);
        hosts.sort_unstable();
        hosts
    }

    /// Counts the slots that lack a copy, as far as this host knows.
    fn degraded(&self, config: &Config, seen: &membership::MembershipView) -> usize {
        let lagging = self
            .handle
            .counts()
            .lagging
            .lock()
            .expect("no panic under this lock")
            .clone();
        let stalled = self.handle.stalled();
        let stores = |host| (host == self.me || seen.is_active(host)) && !stalled.contains_key(&host);
        degraded(config, &lagging, stores)
    }

    /// Returns the cluster as this host sees it, unless the cluster task is silent.
    #[boxed]
    pub async fn view(&self) -> Option<ClusterView> {
        if self.members.get().is_none() {
            return Some(self.describe_alone());
        }
        let cluster_task = self.handle.view(VIEW_PATIENCE).await?;
        Some(self.describe(&cluster_task, &self.seen()))
    }

    /// Describes a cluster that nobody has joined: this host has all slots.
    fn describe_alone(&self) -> ClusterView {
        let mut view = self.describe(&TaskStatus::default(), &membership::MembershipView::default());
        view.serving = usize::from(SLOTS);
        for host in &mut view.hosts {
            (host.is_member, host.slots) = (true, usize::from(SLOTS));
        }
        view
    }

    fn describe_hosts(
        &self,
        cluster_task: &TaskStatus,
        seen: &membership::MembershipView,
        slots: &Availability,
    ) -> Vec<HostView> {
        let config = cluster_task.config.as_deref();
        let mut hosts: Vec<HostId> = seen.members().map(|member| member.host).collect();
        hosts.extend(config.iter().flat_map(|config| config.holders()));
        let (stalled, is_working) = (self.handle.stalled(), self.working());
        // A suspect may be down already.
        let is_sure = |host| is_working(host) && seen.status(host) != Some(MemberStatus::Suspect);
        // Another pass over all slots is most of the cost of a status, which rollouts and drains poll.
        let is_troubled = self.handle.is_withdrawn() || seen.members().any(|it| it.status == MemberStatus::Suspect);
        let troubled = is_troubled.then(|| self.handle.availability(is_sure));
        let (needed, members) = (&troubled.as_ref().unwrap_or(slots).needed, self.handle.members());
        hosts.push(self.me);
        hosts.sort_unstable();
        hosts.dedup();
        let host_view = |host: HostId| {
            let member = seen.member(host);
            let is_me = host == self.me;
            HostView {
                host,
                address: if is_me {
                    Some(self.address())
                } else {
                    member.map(|member| member.address)
                },
                status: match member {
                    _ if is_me && self.has_left() => MemberStatus::Left,
                    _ if is_me => MemberStatus::Alive,
                    Some(member) => member.status,
                    None => MemberStatus::Down,
                },
                stall: stalled.get(&host).copied(),
                is_safe_to_stop: !needed.contains_key(&host) && members.iter().any(|it| *it != host && is_sure(*it)),
                is_member: config.is_some_and(|config| config.member(host).is_some()),
                share: config.and_then(|config| config.member(host)).map(Share::of),
                slots: config.map_or(0, |config| slots_of(config, host)),
                slots_needed: slots.needed.get(&host).copied().unwrap_or(0),
                slots_handing_over: slots.handing_over.get(&host).copied().unwrap_or(0),
                load_report: cluster_task
                    .load_reports
                    .iter()
                    .find(|(of, _)| *of == host)
                    .map(|(_, load_report)| *load_report),
            }
        };
        hosts.into_iter().map(host_view).collect()
    }

    fn describe(&self, cluster_task: &TaskStatus, seen: &membership::MembershipView) -> ClusterView {
        let (config, slots) = (cluster_task.config.as_deref(), self.availability());
        ClusterView {
            cluster: self.cluster,
            configuration: config.map_or(0, |config| config.n.0),
            format_level: self.handle.format_level(),
            hosts: self.describe_hosts(cluster_task, seen, &slots),
            serving: cluster_task.serving,
            installing: cluster_task.installing,
            degraded: config.map_or(0, |config| self.degraded(config, seen)),
            without_quorum: slots.without_quorum,
            conflicting: self.conflicting(seen),
            skewed: self.skewed(),
            replicas: config.map_or(0, |config| config.r),
            copies: cluster_task.registers,
            activations: cluster_task.activations,
            isolated: cluster_task.isolated,
            requests: cluster_task.counts,
            remembered: cluster_task.cached,
            broken_links: self.quic.broken_links(),
            refused: self.quic.refusals(),
        }
    }
}

fn slots_of(config: &Config, host: HostId) -> usize {
    let has = |slot: &&SlotReplicas| slot.replicas.position(host).is_some();
    config.slots.iter().filter(has).count()
}

/// Counts the slots that lack a copy.
pub(super) fn degraded(config: &Config, lagging: &SlotSet, is_there: impl Fn(HostId) -> bool) -> usize {
    let there: BTreeSet<HostId> = config
        .members
        .iter()
        .map(|member| member.host)
        .filter(|host| is_there(*host))
        .collect();
    let lacks = |slot: &SlotReplicas| {
        // A new cluster's slots have no earlier copies to take over.
        let is_arriving = !slot.sources.is_empty() && !slot.is_settled();
        is_arriving || !slot.replicas.hosts().iter().all(|host| there.contains(host))
    };
    Slot::all()
        .filter(|slot| lagging.contains(*slot) || lacks(config.slot(*slot)))
        .count()
}

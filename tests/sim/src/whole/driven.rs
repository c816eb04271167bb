//! A cluster whose activations, clients and clock belong to a driver ([`crate::grains`]).

use std::collections::{BTreeSet, VecDeque};
use std::sync::OnceLock;

use granary_core::id::{GrainId, HostId};
use granary_core::time::Time;
use granary_protocol::cluster::{Cluster, ClusterRecord, Input, Output, PeerMessage};
use granary_protocol::membership::MemberStatus;
use granary_protocol::replication::messages::CommitHash;

use super::disk::{Disk, File};
use super::faults::Mend;
use super::{Event, FOUNDERS, MILLI, Whole};

/// What the driver has to know.
pub(crate) enum Upcall {
    Started(usize),
    Crashed(usize),
    /// An output about activations, tables or routes.
    Output(usize, Output),
    /// A replica has forgotten this deletion, so all have had it.
    Forgotten(GrainId, CommitHash),
}

impl Whole {
    /// Three hosts that restart. Founding their cluster costs more than most runs, so all runs share that.
    pub(crate) fn driven(seed: u64) -> Whole {
        static JOURNALS: OnceLock<Vec<Vec<ClusterRecord>>> = OnceLock::new();
        let journals = JOURNALS.get_or_init(|| {
            let mut world = Whole::settled(0, FOUNDERS, None).expect("a cluster forms without faults");
            (0..world.hosts.len()).for_each(|at| world.tidy(at, 1, true));
            world.run_until(world.now.plus_nanos(100 * MILLI));
            world.hosts.iter().map(|host| host.disk.records()).collect()
        });
        let mut world = Whole::stopped(seed, FOUNDERS, None);
        (world.upcalls, world.loss_permille) = (Some(VecDeque::new()), 0);
        for (host, journal) in world.hosts.iter_mut().zip(journals) {
            (host.disk, host.incarnation) = (Disk::with_journal(journal), 1);
        }
        world.start_all();
        world
    }

    pub(super) fn upcall(&mut self, upcall: Upcall) {
        if let Some(upcalls) = &mut self.upcalls {
            upcalls.push_back(upcall);
        }
    }

    pub(crate) fn next_upcall(&mut self) -> Option<Upcall> {
        self.upcalls.as_mut()?.pop_front()
    }

    /// Runs events until one of them has an upcall, or else until `limit`.
    pub(crate) fn advance(&mut self, limit: Time) {
        while self.broken.is_none() && self.upcalls.as_ref().is_none_or(VecDeque::is_empty) {
            let Some(first) = self.queue.first_entry().filter(|it| it.key().0 <= limit) else {
                self.now = self.now.max(limit);
                return;
            };
            let ((at, _), event) = first.remove_entry();
            self.now = at;
            self.happen(event);
        }
    }

    pub(crate) fn id(&self, at: usize) -> HostId {
        self.hosts[at].id
    }

    pub(crate) fn cluster(&self, at: usize) -> Option<&Cluster> {
        self.hosts.get(at)?.cluster.as_ref()
    }

    pub(crate) fn disk(&mut self, at: usize) -> &mut Disk {
        &mut self.hosts[at].disk
    }

    /// The hosts that are running.
    pub(crate) fn up(&self) -> Vec<usize> {
        (0..self.hosts.len()).filter(|at| self.hosts[*at].is_up()).collect()
    }

    /// The other hosts that one takes to be alive.
    pub(crate) fn alive(&self, at: usize) -> BTreeSet<HostId> {
        let seen = self.hosts[at].seen.values();
        let alive = seen.filter(|it| matches!(it.status, MemberStatus::Alive | MemberStatus::Suspect));
        alive.map(|it| it.host).collect()
    }

    pub(crate) fn paused_until(&self, at: usize) -> Option<Time> {
        Some(self.hosts[at].paused_until).filter(|until| *until > self.now)
    }

    pub(crate) fn pause(&mut self, at: usize, nanos: u64) {
        self.hosts[at].paused_until = self.now.plus_nanos(nanos);
    }

    /// Crashes a host, which stays down until it is started.
    pub(crate) fn kill(&mut self, at: usize) {
        self.hosts[at].crash(&mut self.dice);
        self.upcall(Upcall::Crashed(at));
    }

    /// Crashes a host, and starts it again after a while.
    pub(crate) fn restart(&mut self, at: usize, nanos: u64) {
        if self.hosts[at].is_up() && !self.hosts[at].is_over {
            self.coverage.count("fault", "crash after lost commits");
            self.kill(at);
            self.push(nanos, Event::Mend(Mend::Start(at)));
        }
    }

    pub(crate) fn slow_down_log(&mut self, at: usize, nanos: u64) {
        self.hosts[at].slow = (File::Log, self.now.plus_nanos(nanos));
    }

    /// Cuts a host off from all others, including those that join later.
    pub(crate) fn isolate(&mut self, at: usize) {
        let others = (0..super::faults::HOSTS_MOST).filter(|other| *other != at);
        self.cuts.extend(others.flat_map(|other| [(at, other), (other, at)]));
    }

    pub(crate) fn reconnect(&mut self) {
        self.cuts.clear();
    }

    /// Keeps replicas from finding out which commits they have missed.
    pub(crate) fn stop_anti_entropy(&mut self) {
        self.is_lost = |message| matches!(message, PeerMessage::AntiEntropy(_));
    }

    /// Delays the messages of muted hosts, instead of losing them.
    pub(crate) fn delay_muted(&mut self) {
        self.delayed = Some(Vec::new());
    }

    pub(crate) fn deliver_delayed(&mut self) {
        for event in self.delayed.take().unwrap_or_default() {
            self.push(MILLI, event);
        }
    }

    /// Removes a host that is down, as an operator does.
    pub(crate) fn remove(&mut self, gone: usize) {
        let (host, is_lost) = (self.hosts[gone].id, false);
        for at in self.up().into_iter().filter(|at| *at != gone) {
            self.step(at, Input::Evict { host, is_lost });
        }
    }

    /// Removes the members that have lost their disks.
    pub(crate) fn remove_lost(&mut self) {
        let is_member = |id| self.history.config().is_some_and(|config| config.member(id).is_some());
        let hosts = self.hosts.iter().enumerate();
        let lost = hosts.filter(|(_, host)| host.is_over && !host.is_up() && is_member(host.id));
        Vec::from_iter(lost.map(|(at, _)| at))
            .into_iter()
            .for_each(|at| self.remove(at));
    }

    /// Begins the random faults.
    pub(crate) fn begin_faults(&mut self, has_joins: bool) {
        (self.loss_permille, self.has_joins) = (5, has_joins);
        let pause = self.dice.between(0, 1000 * MILLI);
        self.push(pause, Event::Fault);
    }

    /// Ends all faults, and starts the hosts that can come back.
    pub(crate) fn end_faults(&mut self) {
        (self.queue).retain(|_, event| !matches!(event, Event::Fault | Event::Mend(_)));
        self.loss_permille = 0;
        self.is_lost = |_| false;
        self.cuts.clear();
        self.muted.clear();
        (0..self.hosts.len()).for_each(|at| self.mend_one(Mend::Start(at)));
    }
}

//! **Replicas catch up:** a host that was away gets every commit that it missed, without any further commit, and the
//! cluster reports lagging slots until it has.

use granary_core::commit::NOTHING;
use granary_core::id::{GrainId, HostId};
use granary_protocol::cluster::PeerMessage;
use granary_protocol::replication::messages::Accepted;
use granary_protocol::slot::Slot;

use super::grains::Kind;
use super::history::Broken;
use super::requests::Op;
use super::{Event, MILLI, Rule, SECOND, Whole};

/// Long enough for a host that was removed meanwhile to join again.
const CATCHING_UP_MOST: u64 = 40 * SECOND;
const QUEUED_MOST: usize = 2;

/// A replica that lacks an acknowledged state, and what it has instead.
#[derive(Debug, PartialEq)]
struct Behind {
    host: HostId,
    grain: GrainId,
    own: Option<Accepted>,
}

impl Whole {
    /// Lets the crashed host `away` miss deletions and edits too, starts it, and waits until it has caught up.
    pub(super) fn catch_up(&mut self, away: usize, others: &[usize]) {
        let pick = |world: &mut Whole| world.dice.pick(others).expect("two are left at least");
        for grain in self.grains.called() {
            if self.dice.percent(25) {
                let at = pick(self);
                self.ask(at, grain, Op::Delete);
            }
        }
        for table in self.grains.tables() {
            let at = pick(self);
            self.edit(at, table);
        }
        self.run_until(self.now.plus_nanos(SECOND));
        others.iter().for_each(|at| self.evict(*at));
        self.run_until(self.now.plus_nanos(SECOND));
        self.start(away);
        let mut missed = self.missing();
        missed.retain(|missed| missed.host == self.hosts[away].id);
        if !missed.is_empty() {
            self.coverage.count("fault", "missed commits");
        }
        // Reads make the host promise ballots above the states that it lacks; some of those activations end again.
        for grain in self.grains.called() {
            if self.dice.percent(50) {
                let at = pick(self);
                self.ask(at, grain, Op::Get);
            }
        }
        self.run_until(self.now.plus_nanos(500 * MILLI));
        others.iter().for_each(|at| self.evict(*at));
        self.await_repair(&missed);
    }

    /// In a cluster that is large and idle enough to skip summaries, a replica is cut off while its grains are written.
    /// It is cut off from all hosts, or only from those that have its grain. Returns how many states it has missed.
    pub fn miss_commits_while_idle(seed: u64, is_isolated: bool, broken_rule: Option<Rule>) -> Result<usize, Broken> {
        let mut world = Whole::settled(seed, 8, broken_rule)?;
        world.run_until(world.now.plus_nanos(10 * SECOND));
        let is_stored = |grain: &GrainId| world.grains.kind(*grain) == Kind::Stored;
        let stored: Vec<GrainId> = world.grains.called().into_iter().filter(is_stored).collect();
        let grain = world.dice.pick(&stored).ok_or("no grain is stored")?;
        let config = world.history.config().ok_or("there is no configuration")?;
        let replicas: Vec<usize> = config
            .replicas(Slot::of(grain))
            .iter()
            .map(|it| world.index(*it))
            .collect();
        let (writer, away) = (replicas[0], replicas[2]);
        let others = (0..world.hosts.len()).filter(|at| *at != away && (is_isolated || replicas.contains(at)));
        world.cuts = others.flat_map(|other| [(other, away), (away, other)]).collect();
        world.ask(writer, grain, Op::Add);
        world.run_until(world.now.plus_nanos(SECOND));
        // An activation would send its commit again.
        world.evict(writer);
        world.run_until(world.now.plus_nanos(4 * SECOND));
        world.cuts.clear();
        let missed = world.missing();
        world.await_repair(&missed);
        world.broken.map_or(Ok(missed.len()), Err)
    }

    /// Waits until no replica lacks anything. The cluster must report lag for as long as one of `missed` does.
    fn await_repair(&mut self, missed: &[Behind]) {
        let end = self.now.plus_nanos(CATCHING_UP_MOST);
        while self.broken.is_none() {
            let (missing, is_whole) = (self.missing(), !self.is_lagging() && self.unserved().is_empty());
            if is_whole && missing.is_empty() {
                return;
            }
            // A commit that is missed after the start takes some seconds to be noticed.
            if let Some(hidden) = missing.iter().find(|missing| is_whole && missed.contains(missing)) {
                return self.hold(|_| Err(format!("replicas catch up: no slot is said to lag, but {hidden:?}")));
            }
            if self.now >= end {
                return self.hold(|_| Err(format!("replicas catch up: slots still lag; {missing:?}")));
            }
            self.run_until(self.now.plus_nanos(250 * MILLI));
        }
    }

    /// Keeps the oldest digests for a host that is down, as the transport's send queue does.
    pub(super) fn keep_queued(&mut self, to: usize, from: HostId, message: PeerMessage) {
        let queue = self.queued_for.entry((to, from)).or_default();
        if matches!(message, PeerMessage::AntiEntropy(_)) && queue.len() < QUEUED_MOST {
            queue.push(message);
        }
    }

    /// Delivers them to a host that has started: they describe replicas from before the commits that it missed.
    pub(super) fn deliver_queued(&mut self, to: usize) {
        let queues: Vec<_> = self.queued_for.extract_if(.., |(at, _), _| *at == to).collect();
        for ((_, from), messages) in queues {
            for message in messages.into_iter().map(Box::new) {
                self.push(MILLI, Event::Deliver { to, from, message });
            }
        }
    }

    /// Whether any host reports lagging slots.
    pub(super) fn is_lagging(&self) -> bool {
        self.hosts.iter().any(|host| host.is_up() && host.reports_lag)
    }

    /// The replicas that lack an acknowledged state.
    fn missing(&self) -> Vec<Behind> {
        let mut missing = Vec::new();
        let Some(config) = self.history.config() else {
            return missing;
        };
        for grain in self.grains.called().into_iter().chain(self.grains.tables()) {
            let hosts = config.replicas(Slot::of(grain));
            for host in hosts {
                let own = self.accepted(*host, grain);
                let is_current = match self.grains.kind(grain) {
                    Kind::Volatile => true,
                    Kind::Table => {
                        let seq = |host: &HostId| self.accepted(*host, grain).map(|last| last.seq);
                        hosts.iter().filter(|other| seq(other) > seq(host)).count() < config.quorum()
                    }
                    Kind::Stored => {
                        let floor = self.history.floor(grain);
                        let moment = self.history.moment(grain, own.map_or(NOTHING, |last| last.hash));
                        let is_gone = own.is_none_or(|last| last.deleted) && self.history.value(floor).is_none();
                        is_gone || self.history.knows(grain, moment, floor).is_ok()
                    }
                };
                if !is_current {
                    missing.push(Behind {
                        host: *host,
                        grain,
                        own,
                    });
                }
            }
        }
        missing
    }

    fn accepted(&self, host: HostId, grain: GrainId) -> Option<Accepted> {
        let cluster = self.hosts[self.index(host)].cluster.as_ref()?;
        cluster
            .protocols()
            .replicas()
            .replica(Slot::of(grain))?
            .register(grain)
            .1
    }
}

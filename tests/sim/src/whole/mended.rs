//! After the faults: all hosts that can come back, and within a bound every promise has to hold.

use granary_core::id::{GrainId, HostId};
use granary_core::time::Time;
use granary_protocol::slot::Slot;

use super::faults::Mend;
use super::requests::Op;
use super::{Event, SECOND, Whole};

/// Until all slots are served. A lost host is out of the configuration a minute later; then slots are handed over.
const HEALING_MOST: u64 = 150 * SECOND;
/// Until all know that a host has failed, and its leases are over.
const TAKEOVER: u64 = 15 * SECOND;
/// Until replicas have forgotten useless registers: some rounds in which each of them has its turn.
const COLLECTING_MOST: u64 = 200 * SECOND;
/// Tries of a request after a host has failed; the first may still go there.
const TRIES: usize = 4;
/// Between looks.
const LOOK: u64 = SECOND;

impl Whole {
    pub(super) fn mend(&mut self) {
        if self.broken.is_some() {
            return;
        }
        self.queue
            .retain(|_, event| !matches!(event, Event::Fault | Event::Mend(Mend::Quiet | Mend::Crash(_))));
        self.cuts.clear();
        self.loss_permille = 0;
        for at in 0..self.hosts.len() {
            if !self.hosts[at].is_up() && !self.hosts[at].is_over {
                self.start(at);
            }
        }
        let end = self.now.plus_nanos(HEALING_MOST);
        while self.broken.is_none() && !self.unserved().is_empty() {
            if self.now >= end {
                let left = self.unserved();
                self.hold(|_| {
                    Err(format!(
                        "slot coverage: after {HEALING_MOST} ns not all slots are served: {left}"
                    ))
                });
                return;
            }
            self.run_until(self.now.plus_nanos(LOOK));
        }
        // Hosts that have left aren't needed any longer.
        for at in 0..self.hosts.len() {
            if self.hosts[at].is_over && self.hosts[at].is_up() {
                self.hosts[at].crash(&mut self.dice);
            }
        }
        // Clients stop. Each grain is called once, so that it's active somewhere, and every host has to find it.
        self.queue.retain(|_, event| !matches!(event, Event::Client(..)));
        self.requests.end();
        self.run_until(self.now.plus_nanos(5 * SECOND));
        self.grains.called().into_iter().for_each(|grain| self.find(grain));
        self.collect_garbage();
        self.do_without_one();
    }

    /// **Garbage collection:** in the end no replica keeps anything of a grain that is deleted or was never written,
    /// unless the grain is active.
    fn collect_garbage(&mut self) {
        // This takes some minutes of the hosts' time: a part of the seeds is enough.
        if !self.dice.percent(25) {
            return;
        }
        self.coverage.count("fault", "none for minutes");
        let end = self.now.plus_nanos(COLLECTING_MOST);
        while self.broken.is_none() {
            let left = self.garbage();
            if left.is_empty() {
                return;
            }
            if self.now >= end {
                return self.hold(|_| Err(format!("garbage collection: after {COLLECTING_MOST} ns {left}")));
            }
            self.run_until(self.now.plus_nanos(LOOK));
        }
    }

    /// The first register that is of no use to anybody, if any.
    fn garbage(&self) -> String {
        for host in self.hosts.iter().filter(|host| !host.is_over) {
            let protocols = host.cluster.as_ref().map(|cluster| cluster.protocols());
            let replicas = protocols.into_iter().flat_map(|protocols| protocols.replicas().iter());
            for (_, replica) in replicas.filter(|(_, replica)| replica.serves().is_some()) {
                for grain in self.grains.called() {
                    let (promised, accepted) = replica.register(grain);
                    let is_empty = accepted.is_none_or(|last| last.deleted);
                    if promised.is_some() && is_empty && replica.holder(self.now, grain).is_none() {
                        return format!("{:?} has {promised:?}, {accepted:?} of {grain:?}", host.id);
                    }
                }
            }
        }
        String::new()
    }

    /// **A quorum is enough:** when any one host fails, the others have a whole copy of each grain, and each grain goes
    /// on.
    fn do_without_one(&mut self) {
        let up: Vec<usize> = (0..self.hosts.len())
            .filter(|at| self.hosts[*at].is_up() && !self.hosts[*at].is_over)
            .collect();
        let is_enough = self.history.config().is_some_and(|config| config.r >= 3);
        let Some(fails) = self.dice.pick(&up).filter(|_| self.broken.is_none() && is_enough) else {
            return;
        };
        self.coverage.count("fault", "one of all");
        self.hosts[fails].crash(&mut self.dice);
        self.run_until(self.now.plus_nanos(TAKEOVER));
        let others: Vec<usize> = up.into_iter().filter(|at| *at != fails).collect();
        for grain in self.grains.called() {
            let before = self.requests.acknowledged;
            for _ in 0..TRIES {
                let at = self.dice.pick(&others).expect("two are left at least");
                self.ask(at, grain, Op::Add);
                self.run_until(self.later());
                if self.requests.acknowledged > before || self.broken.is_some() {
                    break;
                }
            }
            let answers = self.requests.acknowledged > before;
            let gone = self.hosts[fails].id;
            self.hold(|_| match answers {
                true => Ok(()),
                false => Err(format!("a quorum is enough: {grain:?} doesn't answer without {gone:?}")),
            });
        }
        if self.broken.is_none() {
            self.catch_up(fails, &others);
        }
    }

    /// The first obstacle to all slots being served by all their replicas; empty when there is none.
    pub(crate) fn unserved(&self) -> String {
        let Some(config) = self.history.config() else {
            return "no configuration".to_owned();
        };
        for member in &config.members {
            let host = &self.hosts[self.index(member.host)];
            if host.is_over {
                return format!("{:?} is gone and still in configuration {}", member.host, config.n.0);
            }
            let known = host.cluster.as_ref().and_then(|cluster| cluster.protocols().config());
            if known != Some(config) {
                return format!("{:?} doesn't know configuration {}", member.host, config.n.0);
            }
        }
        if !config.is_settled() {
            return format!("configuration {} isn't settled", config.n.0);
        }
        for slot in Slot::all() {
            let here = config.slot(slot);
            for host in here.replicas.hosts() {
                let cluster = self.hosts[self.index(*host)].cluster.as_ref();
                let serves = cluster.and_then(|cluster| cluster.protocols().replicas().replica(slot)?.serves());
                if serves != Some(here.since) {
                    return format!("{host:?} doesn't serve {slot:?}");
                }
            }
        }
        String::new()
    }

    /// **Directory convergence:** every host finds the grain with one hop at most, all at the same host.
    fn find(&mut self, grain: GrainId) {
        if self.broken.is_some() {
            return;
        }
        let up: Vec<usize> = (0..self.hosts.len())
            .filter(|at| self.hosts[*at].is_up() && !self.hosts[*at].is_over)
            .collect();
        // The first request may still go the old way, and corrects it.
        for at in &up {
            self.ask(*at, grain, Op::Get);
            self.run_until(self.later());
        }
        let mut found: Vec<HostId> = Vec::new();
        for at in up {
            let request = self.ask(at, grain, Op::Get);
            self.run_until(self.later());
            match self.reached(request) {
                Some(reached) if reached.hops <= 1 && reached.was_active => found.push(reached.host),
                other => {
                    let host = self.hosts[at].id;
                    self.hold(|_| {
                        Err(format!(
                            "directory convergence: {host:?} asked for {grain:?}: {other:?}"
                        ))
                    });
                }
            }
        }
        found.dedup();
        if found.len() > 1 {
            self.hold(|_| Err(format!("directory convergence: {grain:?} is on {found:?}")));
        }
    }

    fn later(&self) -> Time {
        self.now.plus_nanos(2 * SECOND)
    }
}

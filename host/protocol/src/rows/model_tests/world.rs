//! The hosts and activations of one run, and the choice of what happens next.

use std::collections::BTreeMap;

use granary_core::rng::Rng;

use super::activations::Activation;
use super::history::History;
use super::hosts::Host;
use super::plans::{GRAINS, HOSTS, LAYOUTS, SHARDS, Stage};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Event {
    Replicate,
    ContinueTurn,
    Learn,
    Install,
    Sweep,
    Write,
    Claim,
    Activate,
    // Some runs do without each of the following.
    Delete,
    FailTurn,
    Evict,
    Repair,
    Forget,
    Purge,
    Outage,
    Lag,
    Reconfigure,
    Deploy,
}

pub(super) struct World {
    pub(super) rng: Rng,
    pub(super) is_calm: bool,
    /// Each event as often as its weight says.
    events: Vec<Event>,
    /// About twice the events between two steps of a request.
    pace: usize,
    pub(super) plan: &'static [Stage],
    /// The position of the newest configuration in the plan.
    pub(super) current: usize,
    /// The newest revision.
    pub(super) deployed: usize,
    pub(super) hosts: [Host; HOSTS],
    /// By ballot.
    pub(super) activations: BTreeMap<u64, Activation>,
    pub(super) last_ballot: u64,
    pub(super) history: History,
}

impl World {
    /// Each run changes the weights, so that some have much of what is rare in others.
    pub(super) fn new(seed: u64, plan: &'static [Stage], weights: &[(Event, usize)]) -> World {
        let mut rng = Rng::new(seed);
        let mut factor = |event| *rng.choose(&[usize::from(event < Event::Delete), 1, 1, 2, 4]).unwrap();
        let events = weights
            .iter()
            .flat_map(|&(event, weight)| vec![event; weight * factor(event)]);
        World {
            events: events.collect(),
            pace: *rng.choose(&[2, 3, 6]).unwrap(),
            rng,
            is_calm: false,
            plan,
            current: 0,
            deployed: 1,
            hosts: std::array::from_fn(|host| Host::new(host, &plan[0])),
            activations: BTreeMap::new(),
            last_ballot: 0,
            history: History::default(),
        }
    }

    pub(super) fn below(&mut self, limit: usize) -> usize {
        self.rng.below(limit as u64) as usize
    }

    /// True once in `odds` times.
    pub(super) fn chance(&mut self, odds: usize) -> bool {
        self.below(odds) == 0
    }

    pub(super) fn some_host(&mut self) -> Option<usize> {
        let host = self.rng.choose(&self.plan[self.current].holders).copied();
        host.filter(|host| self.hosts[*host].is_up)
    }

    fn some_quick_host(&mut self) -> Option<usize> {
        self.some_host()
            .filter(|host| !self.hosts[*host].is_slow || self.chance(12))
    }

    /// The configuration that some host knows.
    pub(super) fn some_stage(&mut self) -> &'static Stage {
        let host = self.rng.choose(&self.plan[self.current].holders).unwrap();
        self.hosts[*host].stage
    }

    pub(super) fn run(&mut self, steps: usize) {
        for _ in 0..steps {
            let Some(&event) = self.rng.choose(&self.events) else {
                return;
            };
            self.step(event);
        }
    }

    /// The time between two steps of a request, which is sometimes long.
    pub(super) fn pause(&mut self) {
        let steps = if self.chance(40) { 20 * self.pace } else { self.pace };
        let steps = self.below(steps);
        self.run(steps);
    }

    /// Stops all other hosts, and has these events happen until they have probably nothing left to do.
    pub(super) fn only(&mut self, hosts: &[usize], events: &[Event]) {
        (0..HOSTS).for_each(|host| self.hosts[host].is_up = hosts.contains(&host));
        self.events = events.to_vec();
        self.run(200);
    }

    /// Ends faults and writes, and completes the handover. Replicas that lag are not repaired.
    pub(super) fn calm_down(&mut self) {
        self.is_calm = true;
        self.activations.values_mut().for_each(|it| it.turn = None);
        self.hosts.iter_mut().for_each(|host| host.is_slow = false);
        for _ in 0..100 {
            let stage = &self.plan[self.current];
            self.only(
                &stage.holders,
                &[Event::Replicate, Event::Learn, Event::Install, Event::Install],
            );
            let has_heard = stage.holders.iter().all(|host| self.hosts[*host].stage.n == stage.n);
            if self.current > 0 && !stage.settles {
                self.reconfigure();
            } else if has_heard && !stage.holders.iter().any(|host| self.is_provisional(*host)) {
                let hosts = stage.holders.iter();
                return hosts.for_each(|host| (0..GRAINS).for_each(|grain| self.hosts[*host].sweep(grain)));
            }
        }
        self.history.violations.push("stuck: the handover does not end".into());
    }

    fn step(&mut self, event: Event) -> Option<()> {
        let grain = self.below(GRAINS);
        match event {
            Event::Replicate => self.some_ballot(Activation::is_sending).map(|it| self.replicate(it))?,
            Event::ContinueTurn => self
                .some_ballot(|it| it.turn.is_some())
                .map(|it| self.continue_turn(it))?,
            Event::Write => self.some_ballot(Activation::is_idle).map(|it| self.write(it, false))?,
            Event::Claim => self.some_ballot(Activation::is_idle).map(|it| self.write(it, true))?,
            Event::Delete => self.some_ballot(Activation::is_idle).map(|it| self.delete(it))?,
            Event::FailTurn => self.some_ballot(|_| true).map(|it| self.activation(it).turn = None)?,
            Event::Evict => self
                .some_ballot(|_| true)
                .map(|it| drop(self.activations.remove(&it)))?,
            Event::Activate => self.activate(grain),
            Event::Forget => self.forget(grain),
            Event::Reconfigure => self.reconfigure()?,
            Event::Deploy => self.deploy()?,
            Event::Outage => self.outage(),
            Event::Learn => self.some_quick_host().map(|host| self.learn(host))?,
            Event::Install => self.some_quick_host().map(|host| self.install(host, grain % SHARDS))?,
            Event::Repair => self.some_host().map(|host| self.repair(host, grain))?,
            Event::Sweep => self.some_host().map(|host| self.hosts[host].sweep(grain))?,
            Event::Purge => self.some_host().map(|host| self.hosts[host].store.purge(grain))?,
            Event::Lag => self.some_host().map(|host| self.hosts[host].is_slow = self.chance(3))?,
        }
        Some(())
    }

    fn some_ballot(&mut self, fits: impl Fn(&Activation) -> bool) -> Option<u64> {
        let ballots = || self.activations.iter().filter(|(_, it)| fits(it));
        let at = self.rng.below(ballots().count() as u64);
        ballots().nth(at as usize).map(|(ballot, _)| *ballot)
    }

    /// Restarts the host that is down, or stops one.
    fn outage(&mut self) {
        let holders = &self.plan[self.current].holders;
        if let Some(&host) = holders.iter().find(|host| !self.hosts[**host].is_up) {
            self.hosts[host].is_up = true;
            (0..SHARDS).for_each(|shard| self.hosts[host].assign(host, shard));
        } else if self.chance(2) {
            self.hosts[*self.rng.choose(holders).unwrap()].is_up = false;
        }
    }

    fn reconfigure(&mut self) -> Option<()> {
        let (now, next) = (&self.plan[self.current], self.plan.get(self.current + 1)?);
        let is_served =
            |shard: usize| self.servers(shard, &now.shards[shard]).len() >= now.shards[shard].replicas.quorum();
        if (0..SHARDS).all(is_served) || (!next.settles && self.chance(4)) {
            self.current += 1;
            let left = now.holders.iter().filter(|host| !next.holders.contains(host));
            left.for_each(|host| self.hosts[*host].is_up = false);
        }
        Some(())
    }

    /// Deploys the next revision, or has a host hear of the last one.
    fn deploy(&mut self) -> Option<()> {
        if self.chance(8) {
            self.deployed = (self.deployed + 1).min(LAYOUTS.len() - 1);
        }
        let host = self.some_host()?;
        self.hosts[host].store.revision = self.deployed;
        Some(())
    }
}

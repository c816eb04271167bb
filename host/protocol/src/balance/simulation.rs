//! A cluster's load in virtual time: hosts with grains that want CPU time, and stale load metrics.
//!
//! Each second a host serves its grains up to its CPU capacity; the rest is lost. Reports come a second or two
//! late, and are a few per cent off.

use std::collections::BTreeMap;
use std::sync::Arc;

use granary_core::id::{GrainId, HostId};
use granary_core::rng::Rng;
use granary_core::time::Time;

use super::{Balancer, Edge, Edges, GrainWork, Input, Output, Resource, Settings};
use crate::assignment::assign;
use crate::configuration::config::{ClusterId, Config, Member, SlotReplicas};
use crate::placement::LoadReport;
use crate::slot::Slot;

/// CPU time of one host: one CPU.
const CAPACITY: f64 = 1e6;
/// The most that a grain wants, in CPUs. Where all hosts are nearly full, none has room for a larger one.
const LARGEST: f64 = 0.2;

/// What one second was like.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Second {
    /// The served part of all work.
    pub(super) served: f64,
    /// The busiest host's load over the mean.
    pub(super) skew: f64,
    /// Grains that have migrated.
    pub(super) migrations: usize,
}

struct Grain {
    id: GrainId,
    demand: f64,
    at: HostId,
}

/// A cluster with its work.
pub(super) struct Simulation {
    now: Time,
    rng: Rng,
    hosts: BTreeMap<HostId, Balancer>,
    grains: Vec<Grain>,
    config: Arc<Config>,
    /// The last reports, newest last.
    reports: Vec<Vec<(HostId, LoadReport)>>,
    /// Work on each host that is no grain's, as a share of its CPU.
    pub(super) other_work: Box<dyn Fn(u64, u8) -> f64>,
    /// Whether grains migrate at all.
    pub(super) balances: bool,
    /// Which grains call each other, and how often a minute.
    calls: Vec<(usize, usize, u32)>,
}

pub(super) fn host(number: u8) -> HostId {
    HostId([number; 16])
}

/// The configuration of these hosts, with replicas where they were as far as possible.
pub(super) fn config(hosts: &[HostId], before: Option<&Config>) -> Arc<Config> {
    let member = |host: &HostId| Member {
        host: *host,
        weight: 100,
        zone: String::new(),
    };
    let members: Vec<Member> = hosts.iter().map(member).collect();
    let mut config = Config::first(ClusterId([1; 16]), members[0].clone());
    let before = before.map(|config| config.slots.iter().map(|slot| slot.replicas).collect::<Vec<_>>());
    let slots = assign(&members, before.as_deref()).into_iter().zip(config.slots.iter());
    let slots = slots.map(|(replicas, slot)| SlotReplicas {
        replicas,
        ..slot.clone()
    });
    config.slots = slots.collect();
    config.members = members;
    Arc::new(config)
}

impl Simulation {
    /// So many hosts and grains. Together the grains want `load` of all CPUs. The n-th wants `1/n^skew` of what
    /// the first does, but none more than [`LARGEST`].
    pub(super) fn new(hosts: u8, grains: usize, load: f64, skew: f64) -> Simulation {
        let ids: Vec<HostId> = (1..=hosts).map(host).collect();
        let config = config(&ids, None);
        let mut rng = Rng::new(u64::from(hosts));
        let weights: Vec<f64> = (1..=grains).map(|n| (n as f64).powf(-skew)).collect();
        let all: f64 = weights.iter().sum();
        let wanted = load * CAPACITY * f64::from(hosts);
        let mut demands: Vec<f64> = weights
            .iter()
            .map(|weight| (weight / all * wanted).min(LARGEST * CAPACITY))
            .collect();
        let scale = wanted / demands.iter().sum::<f64>();
        demands.iter_mut().for_each(|demand| *demand *= scale);
        let grain = |demand: f64| {
            let mut id = [0; 16];
            id.chunks_mut(8)
                .for_each(|part| part.copy_from_slice(&rng.draw().to_le_bytes()));
            let id = GrainId(id);
            let at = config.replicas(Slot::of(id))[0];
            Grain { id, demand, at }
        };
        Simulation {
            now: Time(0),
            grains: demands.into_iter().map(grain).collect(),
            rng: Rng::new(1),
            hosts: ids
                .iter()
                .map(|id| (*id, Balancer::new(*id, Settings::default(), u64::from(id.0[0]))))
                .collect(),
            config,
            reports: Vec::new(),
            other_work: Box::new(|_, _| 0.0),
            balances: true,
            calls: Vec::new(),
        }
    }

    /// Games as in Orleans' presence service: each session tells its 8 players of each heartbeat. The sessions' ids, and
    /// their players', fall on all hosts.
    pub(super) fn presence(hosts: u8, sessions: usize, load: f64) -> Simulation {
        const PLAYERS: usize = 8;
        let mut cluster = Simulation::new(hosts, sessions * (PLAYERS + 1), load, 0.0);
        let player = load * CAPACITY * f64::from(hosts) / (2 * sessions * PLAYERS) as f64;
        for (at, grain) in cluster.grains.iter_mut().enumerate() {
            grain.demand = if at < sessions { player * PLAYERS as f64 } else { player };
        }
        let calls = |player: usize| (player % sessions, player, 60);
        cluster.calls = (sessions..sessions * (PLAYERS + 1)).map(calls).collect();
        cluster
    }

    /// Grains that call others at random: every grain has some partners, the first one `partners`.
    pub(super) fn connect(&mut self, partners: usize) {
        let grains = self.grains.len();
        let hub = (1..partners).map(|partner| (0, partner, 60));
        let others = (0..4 * grains).map(|at| (at % grains, self.rng.below(grains as u64) as usize, 10));
        self.calls = hub.chain(others).filter(|(one, other, _)| one != other).collect();
    }

    /// The share of calls between grains that are on two hosts.
    pub(super) fn remote_calls(&self) -> f64 {
        let share = |remote: bool| {
            let is_it = |one: usize, other: usize| !remote || self.grains[one].at != self.grains[other].at;
            let some = self.calls.iter().filter(|(one, other, _)| is_it(*one, *other));
            some.map(|(.., calls)| f64::from(*calls)).sum::<f64>()
        };
        share(true) / share(false)
    }

    /// One more host, which gets its part of the replicas and has no grains yet.
    pub(super) fn join(&mut self, number: u8) {
        let new = Balancer::new(host(number), Settings::default(), u64::from(number));
        self.hosts.insert(host(number), new);
        self.configure();
    }

    /// A host dies. Its grains are activated again on other hosts that hold their replicas.
    pub(super) fn kill(&mut self, number: u8) {
        let dead = host(number);
        self.hosts.remove(&dead);
        self.configure();
        for grain in self.grains.iter_mut().filter(|grain| grain.at == dead) {
            grain.at = self.config.replicas(Slot::of(grain.id))[0];
        }
    }

    fn configure(&mut self) {
        let hosts: Vec<HostId> = self.hosts.keys().copied().collect();
        self.config = config(&hosts, Some(&self.config));
    }

    fn demands(&self) -> BTreeMap<HostId, f64> {
        let mut demands: BTreeMap<HostId, f64> = self
            .hosts
            .keys()
            .map(|id| (*id, (self.other_work)(self.now.0 / 1_000_000_000, id.0[0]) * CAPACITY))
            .collect();
        for grain in &self.grains {
            *demands.entry(grain.at).or_default() += grain.demand;
        }
        demands
    }

    /// One second.
    pub(super) fn second(&mut self) -> Second {
        self.now = self.now.plus_nanos(1_000_000_000);
        let demands = self.demands();
        let served = |demand: &f64| demand.min(CAPACITY);
        let mut reports = Vec::new();
        for (id, demand) in &demands {
            let error = 0.97 + self.rng.below(60) as f64 / 1000.0;
            reports.push((
                *id,
                LoadReport {
                    cpu_permille: (served(demand) / CAPACITY * 1000.0 * error).min(1000.0) as u16,
                    cpu_micros: CAPACITY as u32,
                    memory_mib: 1024,
                    ..LoadReport::default()
                },
            ));
        }
        self.reports.push(reports);
        let mut migrations = if self.balances { self.balance(&demands) } else { 0 };
        if !self.calls.is_empty() {
            migrations += self.exchange();
        }
        let all: f64 = demands.values().sum();
        let used: f64 = demands.values().map(served).sum();
        let most = demands.values().map(served).fold(0.0, f64::max);
        Second {
            served: used / all,
            skew: most * demands.len() as f64 / used,
            migrations,
        }
    }

    fn balance(&mut self, demands: &BTreeMap<HostId, f64>) -> usize {
        let mut migrations = 0;
        for id in self.hosts.keys().copied().collect::<Vec<_>>() {
            // Each host knows its own load, and the others' of a second or two ago.
            let age = self.rng.below(2) as usize + 1;
            let old = &self.reports[self.reports.len().saturating_sub(age + 1)];
            let newest = self.reports.last().unwrap();
            let own = newest.iter().filter(|(of, _)| *of == id);
            let load_reports = old.iter().filter(|(of, _)| *of != id).chain(own).copied().collect();
            let config = self.config.clone();
            for asked in self.tell(id, Input::Tick { load_reports, config }) {
                let Output::Ask { to, resource, amount } = asked else {
                    panic!("{asked:?}");
                };
                if !self.hosts.contains_key(&to) {
                    continue;
                }
                let response = self.tell(to, Input::Asked { resource, amount });
                let [Output::Grant(amount)] = response[..] else {
                    panic!("{response:?}");
                };
                let work = self.work(id, (CAPACITY / demands[&id]).min(1.0));
                let granted = Input::Granted {
                    by: to,
                    resource: Resource::Cpu,
                    amount,
                    work,
                };
                let chosen = self.tell(id, granted);
                migrations += self.migrate(&chosen);
            }
        }
        migrations
    }

    fn migrate(&mut self, chosen: &[Output]) -> usize {
        let mut migrations = 0;
        for output in chosen {
            if let Output::Migrate { grain, to, .. } = output {
                self.grains.iter_mut().find(|one| one.id == *grain).unwrap().at = *to;
                self.tell(*to, Input::Arrived(*grain));
                migrations += 1;
            }
        }
        migrations
    }

    /// Each host looks at its grains' calls every 10 s.
    fn exchange(&mut self) -> usize {
        let second = self.now.0 / 1_000_000_000;
        let is_due = |host: &HostId| second % 10 == u64::from(host.0[0]) % 10;
        let mut migrations = 0;
        for id in self.hosts.keys().copied().filter(is_due).collect::<Vec<_>>() {
            let (work, edges) = (self.work(id, 1.0), self.edges(id));
            let called = Input::Called { work, edges };
            for offered in self.tell(id, called) {
                let Output::Offer { to, offer } = offered else {
                    panic!("{offered:?}");
                };
                let (work, edges) = (self.work(to, 1.0), self.edges(to));
                let offered = Input::Offered {
                    by: id,
                    offer,
                    work,
                    edges,
                };
                let response = self.tell(to, offered);
                let accepted = response.iter().find_map(|output| match output {
                    Output::Accept(grains) => Some(grains.clone()),
                    _ => None,
                });
                let accepted = Input::Accepted {
                    by: to,
                    grains: accepted.unwrap(),
                };
                migrations += self.migrate(&response);
                let chosen = self.tell(id, accepted);
                migrations += self.migrate(&chosen);
            }
        }
        migrations
    }

    /// The work of a host's grains, of which a part is done.
    fn work(&self, host: HostId, part: f64) -> Vec<GrainWork> {
        let work = |grain: &Grain| GrainWork {
            grain: grain.id,
            turns: 0.0,
            micros: grain.demand * part,
            memory: 0,
        };
        self.grains.iter().filter(|grain| grain.at == host).map(work).collect()
    }

    fn edges(&self, host: HostId) -> Edges {
        let mut edges = Edges::new();
        for (one, other, calls) in &self.calls {
            for (grain, partner) in [(*one, *other), (*other, *one)] {
                if self.grains[grain].at == host {
                    let Grain { id, at, .. } = self.grains[partner];
                    let edge = Edge {
                        partner: id,
                        at,
                        calls: *calls,
                    };
                    edges.entry(self.grains[grain].id).or_default().push(edge);
                }
            }
        }
        edges
    }

    fn tell(&mut self, host: HostId, input: Input) -> Vec<Output> {
        let mut out = Vec::new();
        self.hosts.get_mut(&host).unwrap().handle(self.now, input, &mut out);
        out
    }

    /// The mean of so many seconds; migrations are their sum.
    pub(super) fn run(&mut self, seconds: usize) -> Second {
        let mut sum = Second::default();
        for _ in 0..seconds {
            let second = self.second();
            sum.served += second.served / seconds as f64;
            sum.skew += second.skew / seconds as f64;
            sum.migrations += second.migrations;
        }
        sum
    }
}

//! Evens out the load of a cluster's hosts: which grains leave a host that has more work than the others, and for where.
//!
//! Hashing spreads keys, not work. Where a few keys have much of the work, one host is full while another rests. So each
//! host compares itself with the mean once a second:
//!
//! ```text
//! donor                                             receiver
//!   above the mean for some seconds
//!   chooses the better of two hosts below the mean
//!   ---- Ask: would you take so much? ------------>  sets aside what it has room for
//!   <--- Grant: so much ---------------------------
//!   chooses grains that fit, the largest first
//!   ---- Migrate: each of them -------------------->
//! ```
//!
//! Load metrics are old when they arrive. If all donors gave to the host that seems idlest, it would be the next one to
//! overflow. Three things keep the cluster still. Donors choose between two random hosts. The receiver, which knows its
//! own load, grants no more than its room and remembers what it has granted. A grain that has just come stays a while.
//! The scheme is that of Azar, Broder, Karlin, Upfal (*Balanced Allocations*, 1994) with reservations.
//!
//! A grain goes to a host that holds a replica of it, if one of those has room: its commits then wait for one other
//! host. Otherwise any host will do.
//!
//! Grains that call each other are brought together by an `exchange` between two hosts, within the same bounds.
//!
//! **Not here:** how load is measured, how a grain migrates, where a grain begins ([`crate::placement`]).

mod call_graph;
mod exchange;
mod load;
mod preview;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
mod work;

use std::collections::BTreeMap;
use std::sync::Arc;

use granary_core::id::{GrainId, HostId};
use granary_core::rng::Rng;
use granary_core::time::Time;

pub use self::call_graph::{CallGraph, Edge, Edges};
pub use self::exchange::{Amounts, Candidate, Offer};
pub use self::load::{Amount, Resource};
use self::load::{LoadTable, Room};
use self::work::{GrainLoad, loads};
pub use self::work::{GrainWork, WorkWindow};
use crate::configuration::config::Config;
use crate::placement::LoadReport;
use crate::slot::Slot;

/// Limits and times of balancing.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// How far above the mean a host gives grains away, as a share of its capacity.
    pub donor_band: f64,
    /// How far below the mean a host has to be to get any.
    pub receiver_band: f64,
    /// Below this CPU utilization a host gives nothing away: its callers would gain nothing.
    pub least_cpu: f64,
    /// The same for memory. Grains that nobody calls leave a full memory by themselves.
    pub least_memory: f64,
    /// For how many seconds in a row a host has to be above the mean.
    pub sustained_seconds: u32,
    /// The part of the difference that is given away at a time. Less than all, since load metrics are stale.
    pub part: f64,
    /// The most grains that leave a host each second.
    pub grains: usize,
    /// How long a grain stays where it has come to.
    pub residency_nanos: u64,
    /// How long room stays reserved: until the grains have come and show in the host's load.
    pub reservation_nanos: u64,
    /// How long a host waits for the response to an offer before it takes part in another exchange.
    pub offer_timeout_nanos: u64,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            donor_band: 0.03,
            receiver_band: 0.01,
            least_cpu: 0.5,
            least_memory: 0.5,
            sustained_seconds: 3,
            part: 0.7,
            grains: 64,
            residency_nanos: 30_000_000_000,
            reservation_nanos: 3_000_000_000,
            offer_timeout_nanos: 1_000_000_000,
        }
    }
}

impl Settings {
    /// The share of a resource below which a host gives nothing away.
    fn least(&self, resource: Resource) -> f64 {
        match resource {
            Resource::Cpu => self.least_cpu,
            Resource::Memory => self.least_memory,
        }
    }
}

/// What the machine hears.
#[derive(Clone, Debug)]
pub enum Input {
    /// Once a second: the newest load reports of the hosts that are there, this one included, and the configuration.
    Tick {
        /// Load reports by host.
        load_reports: Vec<(HostId, LoadReport)>,
        /// The configuration in force.
        config: Arc<Config>,
    },
    /// Another host asks for room.
    Asked {
        /// What is short there.
        resource: Resource,
        /// How much it would give.
        amount: Amount,
    },
    /// The response to [`Output::Ask`].
    Granted {
        /// The host that has responded.
        by: HostId,
        /// What was asked for.
        resource: Resource,
        /// How much that host takes; 0 for nothing.
        amount: Amount,
        /// The work of this host's grains. Those that nobody calls may be missing.
        work: Vec<GrainWork>,
    },
    /// A grain has migrated to this host.
    Arrived(GrainId),
    /// Every some seconds: the work and the calls of this host's grains.
    Called {
        /// The work.
        work: Vec<GrainWork>,
        /// The calls.
        edges: Edges,
    },
    /// Another host offers grains that would be better here.
    Offered {
        /// That host.
        by: HostId,
        /// Its offer.
        offer: Offer,
        /// The work of this host's grains.
        work: Vec<GrainWork>,
        /// Their calls.
        edges: Edges,
    },
    /// The response to [`Output::Offer`]: grains that the other host takes.
    Accepted {
        /// The host that has responded.
        by: HostId,
        /// The grains.
        grains: Vec<GrainId>,
    },
}

/// What is to be done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Ask a host for room.
    Ask {
        /// The host.
        to: HostId,
        /// What is short here.
        resource: Resource,
        /// How much this host would give.
        amount: Amount,
    },
    /// Answer [`Input::Asked`].
    Grant(Amount),
    /// Migrate a grain.
    Migrate {
        /// The grain.
        grain: GrainId,
        /// The host that takes it.
        to: HostId,
        /// Why it leaves.
        why: Reason,
    },
    /// Offer grains to a host.
    Offer {
        /// The host.
        to: HostId,
        /// The offer.
        offer: Offer,
    },
    /// Answer [`Input::Offered`]: these of the other host's grains may come.
    Accept(Vec<GrainId>),
}

/// Why a grain migrates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// Its host has more work than the others.
    Load(Resource),
    /// It has calls with grains on the other host.
    Calls,
}

impl Reason {
    /// The reason's word for people.
    pub fn as_str(self) -> &'static str {
        match self {
            Reason::Load(resource) => resource.as_str(),
            Reason::Calls => "calls",
        }
    }
}

/// One host's part in balancing.
#[derive(Clone, Debug)]
pub struct Balancer {
    me: HostId,
    settings: Settings,
    rng: Rng,
    loads: LoadTable,
    config: Option<Arc<Config>>,
    /// For how many ticks in a row this host has been above the mean, by resource.
    above: BTreeMap<Resource, u32>,
    reserved: Room,
    /// What other hosts have granted last and no grain has used, and until when it may be added to their next grant.
    unused: BTreeMap<(HostId, Resource), (Amount, Time)>,
    /// Grains that have come lately, or are leaving, and until when they aren't chosen.
    resting: BTreeMap<GrainId, Time>,
    /// The host that has this host's offer, and until when its response counts.
    offered: Option<(HostId, Time)>,
}

impl Balancer {
    /// A host that has heard of no load yet. `seed` makes its random choices differ from other hosts'.
    pub fn new(me: HostId, settings: Settings, seed: u64) -> Balancer {
        Balancer {
            me,
            settings,
            rng: Rng::new(seed),
            loads: LoadTable::default(),
            config: None,
            above: BTreeMap::new(),
            reserved: Room::default(),
            unused: BTreeMap::new(),
            resting: BTreeMap::new(),
            offered: None,
        }
    }

    /// Takes one input and appends what is to be done.
    pub fn handle(&mut self, now: Time, input: Input, out: &mut Vec<Output>) {
        match input {
            Input::Tick { load_reports, config } => {
                self.loads.update(&load_reports);
                self.config = Some(config);
                self.resting.retain(|_, until| *until > now);
                self.unused.retain(|_, (_, until)| *until > now);
                for resource in Resource::ALL {
                    self.compare(resource, out);
                }
            }
            Input::Asked { resource, amount } => {
                let room = self.room(now, resource).min(amount);
                self.reserved
                    .reserve(resource, room, now.plus_nanos(self.settings.reservation_nanos));
                out.push(Output::Grant(room));
            }
            Input::Granted {
                by,
                resource,
                amount,
                work,
            } => self.choose(now, by, resource, amount, &work, out),
            Input::Arrived(grain) => self.rest(now, grain),
            Input::Called { work, edges } => self.offer(now, &work, edges, out),
            Input::Offered { by, offer, work, edges } => {
                if self.takes_part(now, by) {
                    let own = self.own_offer(now, by, &work, edges);
                    self.exchange(now, by, [own, offer], out);
                } else {
                    out.push(Output::Accept(Vec::new()));
                }
            }
            Input::Accepted { by, grains } => {
                if self.offered.take_if(|(to, until)| *to == by && *until > now).is_some() {
                    self.give(now, grains, by, out);
                }
            }
        }
    }

    /// Compares this host with the mean, and asks another one for room when it has been above for long enough.
    fn compare(&mut self, resource: Resource, out: &mut Vec<Output>) {
        let (own, mean) = (self.loads.share(self.me, resource), self.loads.mean(resource));
        let (Some(own), Some(mean)) = (own, mean) else { return };
        let is_above = own >= self.settings.least(resource) && own > mean + self.settings.donor_band;
        let ticks = self.above.entry(resource).or_default();
        *ticks = if is_above { *ticks + 1 } else { 0 };
        if *ticks < self.settings.sustained_seconds {
            return;
        }
        let level = self.level(resource, mean);
        let is_urgent = self.is_saturated(self.me) && level > mean;
        // Giving grains away frees nothing while their share goes to the calls that were queued.
        let own = if is_urgent { own.max(SATURATED) } else { own };
        let receivers = if is_urgent { SATURATED_RECEIVERS } else { 1 };
        let (mut excess, mut asked) = (self.loads.amount(self.me, resource, own - mean), Vec::new());
        while asked.len() < receivers
            && let Some(to) = self.receiver(resource, mean, &asked)
        {
            let below = self.loads.share(to, resource).map_or(0.0, |share| level - share);
            let fitting = excess.min(self.loads.amount(to, resource, below));
            let amount = (fitting as f64 * self.settings.part) as Amount;
            if amount > 0 {
                out.push(Output::Ask { to, resource, amount });
            }
            excess -= fitting;
            asked.push(to);
        }
    }

    /// The share up to which a host takes grains. That is the mean, unless a host is saturated: its queue hides part of
    /// the demand, so the mean is too low, and the last grains that would relieve it would fit nowhere.
    fn level(&self, resource: Resource, mean: f64) -> f64 {
        let is_saturated = |host: HostId| self.is_saturated(host);
        let is_raised =
            resource == Resource::Cpu && mean <= HIGHEST_RAISED_MEAN && self.loads.hosts().any(is_saturated);
        if is_raised { mean + RAISE } else { mean }
    }

    /// By the host's last report. Its smoothed share falls as soon as it gives grains away, whether or not that has helped.
    fn is_saturated(&self, host: HostId) -> bool {
        self.loads.newest(host, Resource::Cpu) >= Some(SATURATED)
    }

    /// The better of two random hosts that are below the mean.
    fn receiver(&mut self, resource: Resource, mean: f64, asked: &[HostId]) -> Option<HostId> {
        let below: Vec<HostId> = self
            .loads
            .hosts()
            .filter(|host| self.takes(*host, resource, mean) && !asked.contains(host))
            .collect();
        let pair = [self.rng.choose(&below)?, self.rng.choose(&below)?];
        let share = |host: &HostId| self.loads.share(*host, resource).unwrap_or(1.0);
        pair.into_iter()
            .min_by(|one, other| share(one).total_cmp(&share(other)))
            .copied()
    }

    fn takes(&self, host: HostId, resource: Resource, mean: f64) -> bool {
        let is_below = |share: f64| share < mean - self.settings.receiver_band;
        host != self.me && !self.loads.is_full(host) && self.loads.share(host, resource).is_some_and(is_below)
    }

    /// How much this host has room for: up to the [level](Self::level), without what it has reserved.
    fn room(&mut self, now: Time, resource: Resource) -> Amount {
        let (Some(own), Some(mean)) = (self.loads.newest(self.me, resource), self.loads.mean(resource)) else {
            return 0;
        };
        if self.loads.is_full(self.me) {
            return 0;
        }
        let room = self.loads.amount(self.me, resource, self.level(resource, mean) - own);
        room.saturating_sub(self.reserved.taken(now, resource))
    }

    /// Chooses the grains that migrate: the largest that fit, so that few have to.
    fn choose(
        &mut self,
        now: Time,
        to: HostId,
        resource: Resource,
        granted: Amount,
        work: &[GrainWork],
        out: &mut Vec<Output>,
    ) {
        let (Some(config), Some(mean)) = (self.config.clone(), self.loads.mean(resource)) else {
            return;
        };
        let mut grains = loads(resource, work, self.loads.used(self.me, Resource::Cpu));
        grains.sort_unstable_by_key(|load| (std::cmp::Reverse(load.amount), load.grain));
        // The receiver keeps all of a grant reserved. Otherwise its room would go in pieces that are each too small for a grain.
        let available = granted + self.unused.remove(&(to, resource)).map_or(0, |(amount, _)| amount);
        let mut left = available;
        let mut chosen = 0;
        for GrainLoad { grain, amount } in grains {
            if chosen == self.settings.grains || amount == 0 {
                break;
            }
            let replicas = config.replicas(Slot::of(grain));
            let suits = replicas.contains(&to) || !replicas.iter().any(|host| self.takes(*host, resource, mean));
            if amount > left || !suits || self.resting.contains_key(&grain) {
                continue;
            }
            (left, chosen) = (left - amount, chosen + 1);
            self.rest(now, grain);
            let why = Reason::Load(resource);
            out.push(Output::Migrate { grain, to, why });
        }
        // The next comparison is with what is left, not with an earlier measurement.
        self.loads.give(self.me, to, resource, available - left);
        let until = now.plus_nanos(self.settings.reservation_nanos / 2);
        self.unused.insert((to, resource), (left.min(granted), until));
    }

    /// Offers grains to a host that they call.
    fn offer(&mut self, now: Time, work: &[GrainWork], edges: Edges, out: &mut Vec<Output>) {
        let Some(to) = exchange::partner(self.me, &edges, &mut self.rng) else {
            return;
        };
        if self.loads.is_full(self.me) || self.loads.is_full(to) {
            return;
        }
        self.offered = Some((to, now.plus_nanos(self.settings.offer_timeout_nanos)));
        let offer = self.own_offer(now, to, work, edges);
        out.push(Output::Offer { to, offer });
    }

    /// Whether this host responds to another one's offer with grains. While it waits for a response itself, the grains
    /// that it has offered may leave any moment, so it takes none. Of two hosts with offers to each other the one with
    /// the lower id gets its response.
    fn takes_part(&self, now: Time, by: HostId) -> bool {
        let waits = self.offered.filter(|(_, until)| *until > now);
        !self.loads.is_full(self.me) && waits.is_none_or(|(to, _)| to == by && by < self.me)
    }

    /// Chooses among this host's grains and those that another one offers.
    fn exchange(&mut self, now: Time, by: HostId, offers: [Offer; 2], out: &mut Vec<Output>) {
        self.offered = None;
        let until = now.plus_nanos(self.settings.reservation_nanos);
        let [leaving, coming] = exchange::choose(offers);
        for (at, resource) in Resource::ALL.into_iter().enumerate() {
            let amount = coming.iter().map(|grain| grain.amounts[at]).sum();
            self.reserved.reserve(resource, amount, until);
        }
        let ids = |grains: Vec<Candidate>| grains.into_iter().map(|grain| grain.grain).collect();
        self.give(now, ids(leaving), by, out);
        out.push(Output::Accept(ids(coming)));
    }

    /// This host's side of an exchange.
    fn own_offer(&mut self, now: Time, to: HostId, work: &[GrainWork], mut edges: Edges) -> Offer {
        edges.retain(|grain, _| !self.resting.contains_key(grain));
        let cpu_micros = self.loads.used(self.me, Resource::Cpu);
        Offer {
            room: self.exchange_room(now),
            candidates: exchange::candidates((self.me, to), work, cpu_micros, edges, self.settings.grains),
        }
    }

    /// How much more work this host takes for the sake of calls: as much as leaves it no donor.
    fn exchange_room(&mut self, now: Time) -> Amounts {
        Resource::ALL.map(|resource| {
            let (Some(own), Some(mean)) = (self.loads.newest(self.me, resource), self.loads.mean(resource)) else {
                return 0;
            };
            let most = (mean + self.settings.donor_band / 2.0).max(self.settings.least(resource));
            let room = self.loads.amount(self.me, resource, most - own);
            room.saturating_sub(self.reserved.taken(now, resource))
        })
    }

    /// Migrates grains to where they have calls.
    fn give(&mut self, now: Time, grains: Vec<GrainId>, to: HostId, out: &mut Vec<Output>) {
        for grain in grains {
            self.rest(now, grain);
            let why = Reason::Calls;
            out.push(Output::Migrate { grain, to, why });
        }
    }

    /// Leaves a grain alone for a while.
    fn rest(&mut self, now: Time, grain: GrainId) {
        if self.resting.len() < RESTING_MOST {
            self.resting
                .insert(grain, now.plus_nanos(self.settings.residency_nanos));
        }
    }
}

/// The share of its CPU time from which a host counts as saturated.
const SATURATED: f64 = 0.95;
/// How far above the mean the others then take grains. With more, one of them is saturated next.
const RAISE: f64 = 0.05;
/// Above this mean they have no room for that.
const HIGHEST_RAISED_MEAN: f64 = 0.85;
/// How many hosts a saturated one asks at a time.
const SATURATED_RECEIVERS: usize = 4;
/// The most grains that are remembered as having just migrated.
const RESTING_MOST: usize = 65_536;

//! Which host gets a grain that has no activation: one that holds one of its replicas. So a commit waits for only one
//! other host, and is on the activation's own disk, too. In a cluster of three any host will do.
//!
//! The policy is the grain type's choice:
//!
//! - [`Policy::Primary`]: on the slot's primary. Directory, one replica and the activation are together, so finding the
//!   grain costs no message to a third host.
//! - [`Policy::Local`]: on the host that asks, if it holds a replica and isn't full; balanced otherwise.
//! - [`Policy::Random`]: on any host that holds a replica.
//! - [`Policy::Balanced`]: on the less loaded of two random ones. If all hosts chose the very least loaded by metrics
//!   half a second old, all grains would go to one host. Two choices are nearly as good and avoid this (Mitzenmacher:
//!   "The power of two choices", 2001).
//!
//! Load comes in by [`LoadReport`]s, from each host to each other, up to twice a second: too often for gossip. Under every
//! policy, a host that reports impaired [`Health`] gets a grain only if no healthy replica can take it.
//!
//! **Not here:** migrating grains that are placed already.

mod health;
mod reporter;

use std::collections::{BTreeMap, BTreeSet};

use granary_core::id::HostId;
pub use granary_core::placement::Policy;
use granary_core::rng::Rng;
use granary_core::time::Time;
use serde::{Deserialize, Serialize};

pub use self::health::{Health, HealthReports};
pub use self::reporter::Reporter;
use crate::configuration::config::Config;
use crate::fanout::Ring;
use crate::release::ReleaseNumber;
use crate::slot::Slot;

/// A memory share from which on a host counts as full.
const MEMORY_FULL: f64 = 0.85;
/// A queue wait from which on a host counts as full, in milliseconds: requests are shed there.
const WAIT_FULL_MS: f64 = 500.0;

/// What a host tells the others of itself: its load, in thousandths, so that the values compare and travel exactly.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadReport {
    /// Guest CPU time of the last seconds as a share of all cores.
    pub cpu_permille: u16,
    /// Memory in use as a share of the host's budget.
    pub memory_permille: u16,
    /// How long a request waits for its turn to begin, smoothed, in milliseconds.
    pub queue_wait_ms: u32,
    /// Activations on the host.
    pub activations: u32,
    /// The host takes no more activations: it's on its way out.
    pub draining: bool,
    /// CPU time that the host may take, in microseconds a second: a million for each CPU.
    pub cpu_micros: u32,
    /// The host's memory budget in MiB.
    pub memory_mib: u32,
    /// The release that the host runs; `None` from a release that didn't say so.
    pub release: Option<ReleaseNumber>,
}

impl LoadReport {
    /// The host's load: 1 is full. The worst of its CPU, its memory against what may be used, and its queues.
    pub fn load(&self) -> f64 {
        let cpu = f64::from(self.cpu_permille) / 1000.0;
        let memory = f64::from(self.memory_permille) / 1000.0 / MEMORY_FULL;
        let wait = f64::from(self.queue_wait_ms) / WAIT_FULL_MS;
        cpu.max(memory).max(wait)
    }

    /// Whether the host should get no more grains.
    pub fn is_full(&self) -> bool {
        self.draining || self.load() >= 1.0
    }
}

/// The hosts' newest load metrics.
#[derive(Clone, Debug)]
pub struct Loads {
    load_reports: BTreeMap<HostId, (Time, LoadReport)>,
    health: HealthReports,
    life_nanos: u64,
    /// How much longer a live host's report holds, because it is not repeated in every round.
    slack_nanos: u64,
    /// The hosts that membership has seen go since their last report.
    gone: BTreeSet<HostId>,
    most: usize,
}

impl Loads {
    /// Metrics are valid for `life_nanos`, and kept for `most` hosts.
    pub fn new(life_nanos: u64, most: usize) -> Loads {
        Loads {
            load_reports: BTreeMap::new(),
            health: HealthReports::default(),
            life_nanos,
            slack_nanos: 0,
            gone: BTreeSet::new(),
            most,
        }
    }

    /// Takes the members, whose number decides how often each repeats its report.
    pub fn configure(&mut self, ring: Ring) {
        self.slack_nanos = ring.slack_nanos();
    }

    /// Lets the report of a host that is down or has left expire without slack.
    pub fn note_gone(&mut self, host: HostId) {
        self.gone.extend(self.load_reports.contains_key(&host).then_some(host));
    }

    /// Records a host's metrics.
    pub fn put(&mut self, now: Time, host: HostId, load_report: LoadReport) {
        if self.load_reports.len() >= self.most && !self.load_reports.contains_key(&host) {
            let life = self.life_nanos + self.slack_nanos;
            self.load_reports.retain(|_, (at, _)| now.nanos_since(*at) < life);
            self.gone.retain(|host| self.load_reports.contains_key(host));
        }
        if self.load_reports.len() < self.most || self.load_reports.contains_key(&host) {
            self.load_reports.insert(host, (now, load_report));
            self.gone.remove(&host);
        }
    }

    /// Takes in a host's health.
    pub fn put_health(&mut self, now: Time, host: HostId, health: Health) {
        self.health.put(now, host, health);
    }

    /// A host's metrics, if they are fresh.
    pub fn load_report(&self, now: Time, host: HostId) -> Option<LoadReport> {
        let (at, load_report) = self.load_reports.get(&host)?;
        let slack = if self.gone.contains(&host) { 0 } else { self.slack_nanos };
        (now.nanos_since(*at) < self.life_nanos + slack).then_some(*load_report)
    }

    /// Whether a host is known to be full.
    pub fn is_full(&self, now: Time, host: HostId) -> bool {
        self.load_report(now, host)
            .is_some_and(|load_report| load_report.is_full())
    }

    /// A host's load. Without fresh metrics it counts as half loaded: it may be new, or its load reports get lost.
    pub fn load(&self, now: Time, host: HostId) -> f64 {
        self.load_report(now, host)
            .map_or(0.5, |load_report| load_report.load())
    }
}

/// Hosts that could take a grain.
#[derive(Clone, Copy, Debug)]
pub struct Candidates<'a> {
    /// The slot's primary, which places the grain.
    pub primary: HostId,
    /// The host that asks.
    pub asker: HostId,
    /// The slot's replicas that seem alive.
    pub hosts: &'a [HostId],
}

/// Chooses the host for a new activation.
pub fn place(now: Time, policy: Policy, candidates: &Candidates<'_>, loads: &Loads, rng: &mut Rng) -> HostId {
    let Candidates { primary, asker, hosts } = *candidates;
    // A host that drains must get nothing, by any policy.
    let drains = |host: HostId| {
        loads
            .load_report(now, host)
            .is_some_and(|load_report| load_report.draining)
    };
    let is_impaired = |host: HostId| loads.health.of(now, host).is_impaired();
    let has_healthy = || hosts.iter().any(|host| !drains(*host) && !is_impaired(*host));
    let takes = |host: HostId| !(drains(host) || is_impaired(host) && has_healthy());
    let open = || -> Vec<HostId> { hosts.iter().copied().filter(|host| takes(*host)).collect() };
    match policy {
        Policy::Primary if takes(primary) => primary,
        Policy::Local if hosts.contains(&asker) && takes(asker) && !loads.is_full(now, asker) => asker,
        Policy::Random => rng.choose(&open()).copied().unwrap_or(primary),
        Policy::Primary | Policy::Local | Policy::Balanced => {
            better_of_two(now, &open(), loads, rng).unwrap_or(primary)
        }
    }
}

/// The host that gets a grain which leaves `me`: the first of its slot's replicas that takes grains, else any member
/// that does. `takes` is asked of others than `me` only.
pub fn migration_target(config: &Config, slot: Slot, me: HostId, takes: impl Fn(HostId) -> bool) -> Option<HostId> {
    let members = config.members.iter().map(|member| &member.host);
    let all = config.replicas(slot).iter().chain(members);
    all.copied().find(|host| *host != me && takes(*host))
}

fn better_of_two(now: Time, open: &[HostId], loads: &Loads, rng: &mut Rng) -> Option<HostId> {
    let first = rng.below(open.len() as u64) as usize;
    // The step is below the number of hosts, so the second isn't the first.
    let step = 1 + rng.below((open.len() as u64).saturating_sub(1)) as usize;
    let one = *open.get(first)?;
    let other = open[(first + step) % open.len()];
    let better = loads.load(now, other) < loads.load(now, one);
    Some(if better { other } else { one })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::config::{ClusterId, Member, Replicas, SlotReplicas};
    use granary_core::id::GrainId;

    const NOW: Time = Time(1_000_000_000);

    fn host(number: u8) -> HostId {
        HostId([number; 16])
    }

    fn loads(load_reports: &[(u8, LoadReport)]) -> Loads {
        let mut loads = Loads::new(3_000_000_000, 100);
        load_reports
            .iter()
            .for_each(|(number, load_report)| loads.put(NOW, host(*number), *load_report));
        loads
    }

    fn cpu(cpu_permille: u16) -> LoadReport {
        LoadReport {
            cpu_permille,
            ..LoadReport::default()
        }
    }

    /// How often each of 5 hosts is chosen in 1,000 times; 1 is the primary, 2 asks.
    fn counts(policy: Policy, loads: &Loads) -> [usize; 5] {
        let hosts = [host(1), host(2), host(3), host(4), host(5)];
        let candidates = Candidates {
            primary: host(1),
            asker: host(2),
            hosts: &hosts,
        };
        let mut rng = Rng::new(1);
        let mut counts = [0; 5];
        for _ in 0..1_000 {
            let chosen = place(NOW, policy, &candidates, loads, &mut rng);
            counts[chosen.0[0] as usize - 1] += 1;
        }
        counts
    }

    #[test]
    fn by_default_a_grain_is_with_its_slots_primary() {
        assert_eq!(counts(Policy::default(), &loads(&[(1, cpu(999))])), [1_000, 0, 0, 0, 0]);
    }

    #[test]
    fn local_is_where_it_is_asked_for_unless_that_host_is_full() {
        assert_eq!(counts(Policy::Local, &loads(&[])), [0, 1_000, 0, 0, 0]);
        assert!(counts(Policy::Local, &loads(&[(2, cpu(1_000))]))[1] == 0);
    }

    #[test]
    fn random_reaches_every_host_evenly() {
        let counts = counts(Policy::Random, &loads(&[(3, cpu(900))]));
        assert!(counts.iter().all(|count| (150..250).contains(count)), "{counts:?}");
    }

    #[test]
    fn balanced_never_takes_the_busiest_and_seldom_only_the_idlest() {
        let metrics = loads(&[
            (1, cpu(900)),
            (2, cpu(700)),
            (3, cpu(500)),
            (4, cpu(300)),
            (5, cpu(100)),
        ]);
        let counts = counts(Policy::Balanced, &metrics);
        assert_eq!(counts[0], 0, "any other is better");
        assert!(counts.is_sorted(), "{counts:?}");
        assert!(
            (350..450).contains(&counts[4]),
            "two of five pairs hold the idlest: {counts:?}"
        );
    }

    #[test]
    fn a_host_on_its_way_out_gets_nothing() {
        let draining = LoadReport {
            draining: true,
            ..LoadReport::default()
        };
        let metrics = loads(&[(1, draining), (2, draining)]);
        for policy in [Policy::Primary, Policy::Local, Policy::Random, Policy::Balanced] {
            assert_eq!(counts(policy, &metrics)[..2], [0, 0], "{policy:?}");
        }
        let all: Vec<_> = (1..=5).map(|number| (number, draining)).collect();
        assert_eq!(
            counts(Policy::Balanced, &loads(&all))[0],
            1_000,
            "somebody has to, if all are"
        );
    }

    #[test]
    fn an_impaired_host_gets_a_grain_only_if_all_are_impaired() {
        let health = |low_disk| Health {
            low_disk,
            compiling: !low_disk,
        };
        let mut metrics = loads(&[]);
        metrics.put_health(NOW, host(1), health(true));
        metrics.put_health(NOW, host(2), health(false));
        for policy in [Policy::Primary, Policy::Local, Policy::Random, Policy::Balanced] {
            assert_eq!(counts(policy, &metrics)[..2], [0, 0], "{policy:?}");
        }
        (3..=5).for_each(|number| metrics.put_health(NOW, host(number), health(false)));
        assert_eq!(counts(Policy::Local, &metrics), [0, 1_000, 0, 0, 0]);
    }

    #[test]
    fn a_grain_goes_to_a_replica_that_takes_it_before_any_other_host() {
        let member = |number| Member {
            host: host(number),
            weight: 1,
            zone: String::new(),
        };
        let mut config = Config::first(ClusterId([7; 16]), member(1));
        config.members = (1..=4).map(member).collect();
        let slots = config.slots.iter().map(|slot| SlotReplicas {
            replicas: Replicas::new(&[host(1), host(3), host(4)]).unwrap(),
            ..slot.clone()
        });
        config.slots = slots.collect();
        let slot = Slot::of(GrainId([0; 16]));
        let migration_target_among =
            |taking: &[u8]| migration_target(&config, slot, host(1), |other| taking.contains(&other.0[0]));
        assert_eq!(migration_target_among(&[1, 2, 3, 4]), Some(host(3)));
        assert_eq!(migration_target_among(&[1, 2, 4]), Some(host(4)));
        assert_eq!(
            migration_target_among(&[1, 2]),
            Some(host(2)),
            "it holds no replica, and is there"
        );
        assert_eq!(migration_target_among(&[1]), None, "not the host that it leaves");
    }

    #[test]
    fn a_load_is_the_worst_of_three_metrics() {
        let load_report = LoadReport {
            cpu_permille: 100,
            memory_permille: 425,
            queue_wait_ms: 50,
            ..LoadReport::default()
        };
        assert!((load_report.load() - 0.5).abs() < 1e-9, "{}", load_report.load());
        assert!(
            LoadReport {
                memory_permille: 850,
                ..LoadReport::default()
            }
            .is_full()
        );
        assert!(
            LoadReport {
                queue_wait_ms: 500,
                ..LoadReport::default()
            }
            .is_full()
        );
    }

    #[test]
    fn stale_metrics_are_ignored_and_hosts_are_bounded() {
        let mut loads = Loads::new(100, 2);
        loads.put(Time(0), host(1), cpu(900));
        loads.put(Time(0), host(2), cpu(900));
        loads.put(Time(50), host(3), cpu(900));
        assert_eq!(loads.load_report(Time(50), host(3)), None, "no room");
        assert_eq!(loads.load_report(Time(100), host(1)), None, "too old");
        loads.put(Time(200), host(3), cpu(900));
        assert!(loads.is_full(Time(200), host(3)) || loads.load(Time(200), host(3)) > 0.8);
    }
}

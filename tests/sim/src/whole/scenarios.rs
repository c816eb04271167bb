//! Scripted runs that measure what one event costs.

use super::history::Broken;
use super::host::Host;
use super::requests::CLIENTS;
use super::traffic::Cost;
use super::{Event, FOUNDERS, MILLI, Rule, SECOND, Whole};

/// The cost of an event, until every slot has all its replicas again.
#[derive(Clone, Copy, Debug)]
pub struct Recovery {
    /// Virtual time.
    pub seconds: u64,
    /// The traffic of the host that sent most.
    pub cost: Cost,
}

impl Whole {
    /// A fourth host joins an empty cluster. One member is cut off from the proposer, and so hears of the handovers before
    /// it hears of the configuration.
    pub fn join_past_a_member(seed: u64, broken_rule: Option<Rule>) -> Result<Recovery, Broken> {
        let mut world = Whole::settled(seed, FOUNDERS, broken_rule)?;
        world.cuts = vec![(0, 2)];
        world.hosts.push(Host::new(FOUNDERS + 1));
        world.start(usize::from(FOUNDERS));
        world.traffic.take_most();
        world.run_until(world.now.plus_nanos(5 * SECOND));
        world.cuts.clear();
        world.recover()
    }

    /// Two of five empty hosts are cut off until the others have removed them, and then return.
    pub fn heal_a_partition(seed: u64, broken_rule: Option<Rule>) -> Result<Recovery, Broken> {
        let mut world = Whole::settled(seed, 5, broken_rule)?;
        let pairs = (0..2).flat_map(|minor| (2..5).flat_map(move |major| [(minor, major), (major, minor)]));
        world.cuts = pairs.collect();
        world.run_until(world.now.plus_nanos(90 * SECOND));
        if world.history.config().is_none_or(|config| config.members.len() != 3) {
            world.hold(|_| Err("the majority has not removed the others".to_owned()));
        }
        world.cuts.clear();
        world.traffic.take_most();
        world.recover()
    }

    /// Clients write for a minute without faults. Fails if a slot is ever said to lag.
    pub fn write_steadily(seed: u64) -> Result<Cost, Broken> {
        let mut world = Whole::settled(seed, FOUNDERS, None)?;
        world.traffic.take_most();
        (0..CLIENTS).for_each(|client| world.push(0, Event::Client(client, None)));
        for _ in 0..600 {
            world.run_until(world.now.plus_nanos(100 * MILLI));
            if world.is_lagging() {
                world.hold(|world| Err(format!("a slot is said to lag at {:?}", world.now)));
            }
        }
        world.broken.map_or(Ok(world.traffic.take_most()), Err)
    }

    /// The summaries of a minute without any call. Fails if a slot is said to lag, or a host lacks another's load report.
    pub fn stay_idle(seed: u64, hosts: u8) -> Result<Cost, Broken> {
        let mut world = Whole::settled(seed, hosts, None)?;
        world.run_until(world.now.plus_nanos(5 * SECOND));
        world.traffic.take_most();
        for _ in 0..240 {
            world.run_until(world.now.plus_nanos(250 * MILLI));
            if world.is_lagging() || !world.hosts.iter().all(|host| world.knows_all_loads(host)) {
                return Err(format!("a slot lags or a load report is missing at {:?}", world.now));
            }
        }
        world.broken.map_or(Ok(world.traffic.take_most()), Err)
    }

    fn knows_all_loads(&self, viewer: &Host) -> bool {
        viewer.cluster.as_ref().is_some_and(|cluster| {
            let loads = cluster.protocols().routing().directory().loads();
            self.hosts
                .iter()
                .all(|host| loads.load_report(self.now, host.id).is_some())
        })
    }

    pub(super) fn settled(seed: u64, hosts: u8, broken_rule: Option<Rule>) -> Result<Whole, Broken> {
        let mut world = Whole::new(seed, hosts, broken_rule);
        world.loss_permille = 0;
        world.recover()?;
        Ok(world)
    }

    /// Runs until all hosts are members and have all their replicas.
    fn recover(&mut self) -> Result<Recovery, Broken> {
        for seconds in 0..120 {
            if let Some(broken) = self.broken.take() {
                return Err(broken);
            }
            let has_all = self
                .history
                .config()
                .is_some_and(|config| config.members.len() == self.hosts.len());
            if has_all && self.unserved().is_empty() && !self.is_lagging() {
                let cost = self.traffic.take_most();
                return Ok(Recovery { seconds, cost });
            }
            self.run_until(self.now.plus_nanos(SECOND));
        }
        Err(format!("the cluster does not recover: {}", self.unserved()))
    }
}

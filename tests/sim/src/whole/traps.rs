//! Scripted runs for the broken rules that random faults expose only once in dozens of seeds.
//!
//! Each script creates the situation that its rule exists for, and leaves the verdict to the usual checkers.

use granary_core::id::GrainId;
use granary_core::time::Time;
use granary_protocol::cluster::PeerMessage;
use granary_protocol::configuration::event as chain;
use granary_protocol::membership::MemberStatus;
use granary_protocol::slot::Slot;

use super::disk::File;
use super::grains::Kind;
use super::history::Broken;
use super::host::Host;
use super::requests::Op;
use super::{FOUNDERS, MILLI, Rule, SECOND, Whole};

impl Whole {
    /// A host crashes after rewriting its journal, while the first commits of its grains wait for a slow log.
    pub fn crash_after_a_rewrite(seed: u64, broken_rule: Option<Rule>) -> Result<(), Broken> {
        let mut world = Whole::settled(seed, FOUNDERS, broken_rule)?;
        world.call_all(0, Op::Get);
        world.wait(100 * MILLI);
        world.hosts[0].slow = (File::Log, Time(u64::MAX));
        world.call_all(0, Op::Add);
        world.tidy(0, 1, true);
        world.wait(5 * MILLI);
        world.hosts[0].crash(&mut world.dice);
        world.start(0);
        world.broken.map_or(Ok(()), Err)
    }

    /// Hosts crash while they give up slots, with a journal that is slower than the log.
    pub fn crash_while_discarding(seed: u64, broken_rule: Option<Rule>) -> Result<(), Broken> {
        let mut world = Whole::written(seed, broken_rule)?;
        for at in 0..world.hosts.len() {
            // Only a rewritten journal names the states that are in the log.
            world.tidy(at, 1, true);
            world.hosts[at].slow = (File::Journal, Time(u64::MAX));
        }
        world.add_host();
        let end = world.now.plus_nanos(60 * SECOND);
        while world.broken.is_none() && world.coverage.of("record", "absence") == 0 {
            assert!(world.now < end, "no host gives up a grain");
            world.wait(MILLI);
        }
        world.wait(5 * MILLI);
        for at in 0..usize::from(FOUNDERS) {
            world.hosts[at].crash(&mut world.dice);
            world.start(at);
        }
        world.broken.map_or(Ok(()), Err)
    }

    /// Ten times, all hosts lose power while they write to their logs, right after commits that were acknowledged.
    pub fn cut_power_while_writing(seed: u64, broken_rule: Option<Rule>) -> Result<(), Broken> {
        let mut world = Whole::written(seed, broken_rule)?;
        for _ in 0..10 {
            let reads = world.coverage.of("answer", "get");
            world.cut_power();
            assert!(
                world.broken.is_some() || world.coverage.of("answer", "get") > reads,
                "nothing was checked"
            );
        }
        world.broken.map_or(Ok(()), Err)
    }

    fn cut_power(&mut self) {
        self.call_all(0, Op::Add);
        self.wait(100 * MILLI);
        (self.hosts.iter_mut()).for_each(|host| host.slow = (File::Log, self.now.plus_nanos(10 * MILLI)));
        // The fewer commits are under way, the more often the noise begins right after the durable ones.
        let grains = self.stored();
        let count = if self.dice.percent(50) { 1 } else { grains.len() };
        grains[..count].iter().for_each(|grain| self.call(0, *grain, Op::Add));
        self.wait(10 * MILLI);
        for at in 0..usize::from(FOUNDERS) {
            self.hosts[at].crash(&mut self.dice);
            self.start(at);
        }
        self.wait(6 * SECOND);
        self.call_all(0, Op::Get);
        self.wait(SECOND);
    }

    /// Host 1 takes over the idle grains of host 0, whose next reads can be confirmed only by renewing their group.
    pub fn read_after_a_takeover(seed: u64, broken_rule: Option<Rule>) -> Result<(), Broken> {
        let mut world = Whole::written(seed, broken_rule)?;
        world.cuts = vec![(0, 1), (1, 0)];
        world.see(1, 0, MemberStatus::Down, 1);
        world.call_all(1, Op::Add);
        world.wait(100 * MILLI);
        // The reads' own requests are lost until their retries are less frequent than renewals.
        world.cuts.push((0, 2));
        world.call_all(0, Op::Get);
        world.wait(750 * MILLI);
        world.cuts.pop();
        world.wait(2 * SECOND);
        world.broken.map_or(Ok(()), Err)
    }

    /// Host 1 takes over the grains of host 0, whose reads have been confirmed by epochs. Host 0 hears nothing about
    /// single grains, and reads twice: before it has seen the new epoch of host 2, and after.
    pub fn read_by_epoch_after_a_takeover(seed: u64, broken_rule: Option<Rule>) -> Result<(), Broken> {
        let mut world = Whole::written(seed, broken_rule)?;
        for _ in 0..2 {
            world.call_all(0, Op::Get);
            world.wait(100 * MILLI);
        }
        world.cuts = vec![(0, 1), (1, 0), (0, 2), (2, 0)];
        world.see(1, 0, MemberStatus::Down, 1);
        world.call_all(1, Op::Add);
        world.wait(100 * MILLI);
        world.cuts.truncate(2);
        world.is_lost = |message| !matches!(message, PeerMessage::Epoch(_));
        for _ in 0..2 {
            world.call_all(0, Op::Get);
            world.wait(50 * MILLI);
        }
        world.broken.map_or(Ok(()), Err)
    }

    /// A grain is active on a former replica that still stores an old state, and only a lagging replica hears its commit.
    pub fn serve_on_a_former_replica(seed: u64, broken_rule: Option<Rule>) -> Result<(), Broken> {
        let mut world = Whole::written(seed, broken_rule)?;
        world.stored().into_iter().for_each(|grain| world.close(0, grain, None));
        // The new configuration never settles, so former replicas keep their states.
        world.is_lost = |message| matches!(message, PeerMessage::Chain(chain::Message::Serving { .. }));
        world.add_host();
        world.wait(8 * SECOND);
        let config = world.history.config().expect("the cluster was founded").clone();
        let moved = world.stored().into_iter().find_map(|grain| {
            let replicas = config.replicas(Slot::of(grain)).iter().map(|host| world.index(*host));
            let replicas = <[usize; 3]>::try_from(replicas.collect::<Vec<_>>()).ok()?;
            let former = (0..usize::from(FOUNDERS)).find(|at| !replicas.contains(at))?;
            Some((grain, former, replicas))
        });
        let (grain, former, [first, second, lagging]) = moved.expect("three quarters of the slots move");
        world.cuts = vec![(first, lagging), (former, lagging)];
        world.call(first, grain, Op::Add);
        world.wait(100 * MILLI);
        world.close(first, grain, None);
        world.wait(100 * MILLI);
        world.call(former, grain, Op::Get);
        world.wait(300 * MILLI);
        world.cuts = vec![(first, lagging), (former, first), (former, second)];
        world.call(former, grain, Op::Add);
        world.wait(100 * MILLI);
        world.hosts[former].crash(&mut world.dice);
        world.wait(4 * SECOND);
        world.call(lagging, grain, Op::Get);
        world.wait(2 * SECOND);
        world.broken.map_or(Ok(()), Err)
    }

    /// A settled cluster in which host 0 has written every stored grain once.
    fn written(seed: u64, broken_rule: Option<Rule>) -> Result<Whole, Broken> {
        let mut world = Whole::settled(seed, FOUNDERS, broken_rule)?;
        world.call_all(0, Op::Add);
        world.wait(3 * SECOND);
        Ok(world)
    }

    fn add_host(&mut self) {
        self.hosts.push(Host::new(FOUNDERS + 1));
        self.start(usize::from(FOUNDERS));
    }

    fn stored(&self) -> Vec<GrainId> {
        let mut grains = self.grains.called();
        grains.retain(|grain| self.grains.kind(*grain) == Kind::Stored);
        grains
    }

    /// Has a host serve a request itself, whatever routing would say.
    fn call(&mut self, at: usize, grain: GrainId, op: Op) {
        let request = self.request(at, grain, op);
        self.serve(at, grain, request);
    }

    fn call_all(&mut self, at: usize, op: Op) {
        self.stored().into_iter().for_each(|grain| self.call(at, grain, op));
    }

    fn wait(&mut self, nanos: u64) {
        self.run_until(self.now.plus_nanos(nanos));
    }
}

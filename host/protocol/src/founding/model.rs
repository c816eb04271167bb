//! Seeded runs of machines that found a cluster under crashes, wipes, partitions, stale DNS and mismatched settings.
//!
//! Every request and every output is a step of its own, so faults and other hosts can come between any two of them.
//! After each step, the disks hold at most one cluster. Once the faults end, every machine must become a member. Broken
//! drivers and deployments outside the guarantee must produce a second cluster, which shows that the check can fail.

use std::collections::VecDeque;

use granary_core::rng::Rng;

use super::*;

const SEEDS: u64 = 300;
const FAULTY_STEPS: usize = 2_000;
const CALM_STEPS: usize = 20_000;

#[derive(Clone, Copy, Debug, Default)]
struct Scenario {
    machines: usize,
    size: u32,
    /// The seed name may omit any machine. Otherwise it lists all of them, running or not.
    partial_dns: bool,
    wipes: bool,
    /// A machine may start with another expected size, or none.
    mismatches: bool,
    /// A broken driver, which does not store votes.
    forgets_votes: bool,
    /// A broken driver, which takes silent seed addresses for absent hosts.
    ignores_silence: bool,
}

struct Machine {
    host: HostId,
    vote: Option<Candidacy>,
    cluster: Option<ClusterId>,
    /// Machines reach each other if they are on the same side.
    side: u64,
    is_running: bool,
    /// The state of a running host that has no cluster.
    waiter: Option<Waiter>,
}

struct Waiter {
    founding: Founding,
    published: Report,
    survey: Survey,
    steps: VecDeque<Step>,
}

#[derive(Clone, Copy)]
enum Step {
    Ask(usize),
    Decide,
    Execute(Output),
    /// The welcome arrives, possibly after its sender was wiped.
    Welcome(ClusterId),
}

struct World {
    scenario: Scenario,
    machines: Vec<Machine>,
    rng: Rng,
    is_calm: bool,
}

fn random_id(rng: &mut Rng) -> [u8; 16] {
    u128::from(rng.draw()).to_le_bytes()
}

impl Machine {
    fn empty(rng: &mut Rng) -> Machine {
        Machine {
            host: HostId(random_id(rng)),
            vote: None,
            cluster: None,
            side: 0,
            is_running: false,
            waiter: None,
        }
    }
}

impl World {
    fn new(scenario: Scenario, seed: u64) -> World {
        let mut rng = Rng::new(seed);
        World {
            machines: (0..scenario.machines).map(|_| Machine::empty(&mut rng)).collect(),
            scenario,
            rng,
            is_calm: false,
        }
    }

    fn pick(&mut self) -> usize {
        self.rng.below(self.machines.len() as u64) as usize
    }

    fn restart(&mut self, at: usize) {
        let mut size = Some(self.scenario.size);
        if self.scenario.mismatches && !self.is_calm && self.rng.below(6) == 0 {
            size = Some(self.rng.below(5) as u32).filter(|size| *size > 0);
        }
        let machine = &mut self.machines[at];
        let founding = Founding::new(machine.host, self.rng.draw(), size, machine.vote);
        machine.is_running = true;
        machine.waiter = machine.cluster.is_none().then(|| Waiter {
            published: founding.report(),
            founding,
            survey: Survey::default(),
            steps: VecDeque::new(),
        });
    }

    fn fault(&mut self) {
        let at = self.pick();
        match self.rng.below(8) {
            0 => (self.machines[at].is_running, self.machines[at].waiter) = (false, None),
            1 => self.machines[at].side = self.rng.below(2),
            2 => self.machines.iter_mut().for_each(|machine| machine.side = 0),
            3 | 4 if self.scenario.wipes => {
                self.machines[at] = Machine::empty(&mut self.rng);
                self.restart(at);
            }
            _ => self.restart(at),
        }
    }

    fn ask(&self, from: usize, to: usize) -> Option<Answer> {
        let machine = &self.machines[to];
        if !machine.is_running || machine.side != self.machines[from].side {
            return None;
        }
        let member = machine.cluster.map(|cluster| Answer::Member { cluster, admits: true });
        member.or(machine.waiter.as_ref().map(|waiter| Answer::Waiting(waiter.published)))
    }

    /// Resolves the seed name, and plans to ask its addresses in a random order.
    fn plan(&mut self, at: usize, waiter: &mut Waiter) {
        let is_partial = self.scenario.partial_dns && !self.is_calm;
        let lists_reachable = self.rng.below(4) > 0;
        for to in (0..self.machines.len()).filter(|to| *to != at) {
            let is_listed = match (is_partial, lists_reachable) {
                (false, _) => true,
                (true, true) => self.ask(at, to).is_some(),
                (true, false) => self.rng.below(3) > 0,
            };
            if is_listed {
                let place = self.rng.below(waiter.steps.len() as u64 + 1) as usize;
                waiter.steps.insert(place, Step::Ask(to));
            }
        }
        waiter.steps.push_back(Step::Decide);
        waiter.survey = Survey {
            answers: Vec::new(),
            is_complete: true,
        };
    }

    fn step(&mut self, at: usize) {
        let Some(mut waiter) = self.machines[at].waiter.take() else {
            return;
        };
        match waiter.steps.pop_front() {
            None => self.plan(at, &mut waiter),
            Some(Step::Ask(to)) => match self.ask(at, to) {
                Some(answer) => waiter.survey.answers.push((([10, 0, 0, 1], to as u16).into(), answer)),
                None => waiter.survey.is_complete &= self.scenario.ignores_silence,
            },
            Some(Step::Decide) => {
                let mut out = Vec::new();
                waiter.founding.handle(&waiter.survey, &mut out);
                waiter.steps.extend(out.into_iter().map(Step::Execute));
            }
            Some(Step::Execute(Output::SaveVote(vote))) => {
                self.machines[at].vote = vote.filter(|_| !self.scenario.forgets_votes);
            }
            Some(Step::Execute(Output::Publish(report))) => waiter.published = report,
            Some(Step::Execute(Output::Join(address))) => {
                if let Some(Answer::Member { cluster, .. }) = self.ask(at, address.port().into()) {
                    waiter.steps.push_back(Step::Welcome(cluster));
                }
            }
            Some(Step::Execute(Output::Found)) => self.machines[at].cluster = Some(ClusterId(random_id(&mut self.rng))),
            Some(Step::Execute(Output::Wait(_))) => {}
            Some(Step::Welcome(cluster)) => self.machines[at].cluster = Some(cluster),
        }
        self.machines[at].waiter = self.machines[at].cluster.is_none().then_some(waiter);
    }

    fn clusters(&self) -> usize {
        let clusters = self.machines.iter().filter_map(|machine| Some(machine.cluster?.0));
        clusters.collect::<BTreeSet<_>>().len()
    }

    /// Whether a vote names a candidate whose disk was wiped. Without a cluster, only the operator can resolve that.
    fn has_orphaned_vote(&self) -> bool {
        let exists = |host| self.machines.iter().any(|machine| machine.host == host);
        let mut votes = self.machines.iter().filter_map(|machine| machine.vote);
        votes.any(|vote| !exists(vote.host))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Formed,
    FounderLost,
    TwoClusters,
    Stuck,
}

fn run(scenario: Scenario, seed: u64) -> End {
    let mut world = World::new(scenario, seed);
    let steps_per_fault = 5 << (seed % 4);
    for _ in 0..FAULTY_STEPS {
        if world.rng.below(steps_per_fault) == 0 {
            world.fault();
        }
        // Bursts let one host get far ahead of another.
        let at = world.pick();
        for _ in 0..=world.rng.below(6) {
            world.step(at);
        }
        if world.clusters() > 1 {
            return End::TwoClusters;
        }
    }
    world.is_calm = true;
    for at in 0..scenario.machines {
        world.machines[at].side = 0;
        world.restart(at);
    }
    for _ in 0..CALM_STEPS {
        let at = world.pick();
        world.step(at);
        match world.clusters() {
            0 if world.has_orphaned_vote() => return End::FounderLost,
            1 if world.machines.iter().all(|machine| machine.cluster.is_some()) => return End::Formed,
            0 | 1 => {}
            _ => return End::TwoClusters,
        }
    }
    End::Stuck
}

fn assert_one_cluster(scenario: Scenario) {
    let mut formed = 0;
    for seed in 0..SEEDS {
        match run(scenario, seed) {
            End::Formed => formed += 1,
            End::FounderLost if scenario.wipes => {}
            end => panic!("{end:?} with seed {seed} in {scenario:?}"),
        }
    }
    assert!(formed > SEEDS / 2, "only {formed} runs formed a cluster: {scenario:?}");
}

fn finds_two_clusters(scenario: Scenario) -> bool {
    (0..10 * SEEDS).any(|seed| run(scenario, seed) == End::TwoClusters)
}

fn scenario(machines: usize, size: u32) -> Scenario {
    Scenario {
        machines,
        size,
        ..Scenario::default()
    }
}

#[test]
fn a_deployment_of_the_expected_size_has_one_cluster_whatever_is_wiped_or_unlisted() {
    for size in [1, 2, 3, 5] {
        assert_one_cluster(Scenario {
            partial_dns: true,
            wipes: true,
            ..scenario(size as usize, size)
        });
    }
}

#[test]
fn fewer_than_twice_the_expected_hosts_form_one_cluster_whatever_dns_lists() {
    for (machines, size) in [(3, 2), (4, 3), (5, 3)] {
        let scenario = Scenario {
            partial_dns: true,
            ..scenario(machines, size)
        };
        assert_one_cluster(scenario);
    }
    assert!(finds_two_clusters(Scenario {
        partial_dns: true,
        forgets_votes: true,
        ..scenario(3, 2)
    }));
}

#[test]
fn any_number_of_listed_hosts_has_one_cluster_despite_wipes_and_mismatched_sizes() {
    let listed = |machines, size| Scenario {
        wipes: true,
        mismatches: true,
        ..scenario(machines, size)
    };
    for (machines, size) in [(3, 3), (4, 1), (4, 2), (7, 3)] {
        assert_one_cluster(listed(machines, size));
    }
    assert!(finds_two_clusters(Scenario {
        ignores_silence: true,
        ..listed(4, 2)
    }));
}

/// The documented limit: such hosts cannot distinguish their situation from a new deployment.
#[test]
fn the_expected_number_of_wiped_hosts_founds_again_if_dns_hides_all_survivors() {
    assert!(finds_two_clusters(Scenario {
        partial_dns: true,
        wipes: true,
        ..scenario(3, 2)
    }));
}

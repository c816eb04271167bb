//! A seeded model of the checks of one index on three replicas, which deploys drop and bring back.
//!
//! Every write by a host without the index counts as a duplicate. Once a lookup has called the index complete, there must
//! be none until it is dropped. Checks overlap, messages come late, and hosts are down, lag or are replaced.
//!
//! It assumes that live hosts catch up and share their states before and after a replacement.

use granary_core::rng::Rng;

use super::*;
use crate::rows::rules::BROKEN;

const HOSTS: usize = 3;

#[derive(Clone, Copy, Default)]
struct Host {
    version: u64,
    /// `None` without the index.
    state: Option<CheckState>,
    fence: u64,
    /// The highest fence of the time before it joined. Only the senders of commits keep to that.
    missed_fence: u64,
}

#[derive(Default)]
struct Write {
    table_version: u64,
    accepted: [bool; HOSTS],
}

impl Write {
    fn is_chosen(&self) -> bool {
        self.accepted.iter().filter(|it| **it).count() > HOSTS / 2
    }
}

struct Check {
    number: u64,
    fence: u64,
    /// It begins on each host, then seals, then scans.
    step: usize,
}

struct World {
    rng: Rng,
    /// Whether each version of the table has the index.
    table: Vec<bool>,
    hosts: [Host; HOSTS],
    down: Option<usize>,
    writes: Vec<Write>,
    checks: Vec<Check>,
    in_flight: Vec<(usize, CheckUpdate)>,
    is_complete: bool,
}

impl World {
    fn pick(&mut self, count: usize) -> usize {
        self.rng.below(count.max(1) as u64) as usize
    }

    fn live(&self) -> Vec<usize> {
        (0..HOSTS).filter(|at| Some(*at) != self.down).collect()
    }

    fn states(&self) -> Checks {
        Checks::of(self.live().into_iter().filter_map(|at| self.hosts[at].state))
    }

    fn version(&self) -> u64 {
        self.table.len() as u64 - 1
    }

    fn follow(&mut self, at: usize) {
        let (version, host) = (self.version(), &mut self.hosts[at]);
        let new = CheckState {
            is_marked: host.version > 0 && Rule::MarkReturned.holds(),
            ..CheckState::default()
        };
        host.state = self.table[version as usize].then(|| host.state.unwrap_or(new));
        host.version = version;
    }

    /// Each live host may be too slow to see a deploy before the next one, except the host that makes that.
    fn deploy(&mut self, by: usize, has_index: bool) {
        self.follow(by);
        if has_index && self.hosts[by].state.is_none() && Rule::VoidFirst.holds() {
            let void = CheckUpdate::Void(self.version());
            let slow = self.pick(HOSTS);
            let slow = self.down.unwrap_or(slow);
            (0..HOSTS).filter(|at| *at != slow).for_each(|at| self.update(at, void));
            self.in_flight.push((slow, void));
        }
        self.table.push(has_index);
        self.is_complete &= has_index;
        let is_prompt = self.pick(2) == 0;
        self.live()
            .into_iter()
            .filter(|at| is_prompt || *at == by)
            .for_each(|at| self.follow(at));
    }

    fn update(&mut self, at: usize, update: CheckUpdate) {
        if let CheckUpdate::Begin { fence, .. } = update {
            self.hosts[at].fence = fence;
        }
        self.hosts[at].state = self.hosts[at].state.map(|state| state.after(update));
    }

    fn share(&mut self, at: usize) {
        let Host {
            version,
            state: Some(own),
            ..
        } = self.hosts[at]
        else {
            return;
        };
        let update = self.states().to_share(own, version);
        for to in self.live() {
            self.update(to, update);
        }
        // A copy of the message comes late.
        self.in_flight.push(((at + 1) % HOSTS, update));
    }

    fn replace(&mut self, at: usize) {
        self.live().into_iter().for_each(|at| self.follow(at));
        self.live().into_iter().for_each(|at| self.share(at));
        // The handover copies the rows. A host that joins while the index is dropped sees it come back.
        let missed_fence = self.hosts.iter().map(|it| it.fence.max(it.missed_fence)).max().unwrap();
        self.hosts[at] = Host {
            missed_fence,
            ..Host::default()
        };
        self.follow(at);
        self.share(at);
        self.checks.clear();
    }

    /// A replica gets a commit from its activation, or as a copy from another replica.
    fn replicate(&mut self, at: usize, is_copy: bool) {
        let (which, live) = (self.pick(self.writes.len()), self.live());
        let Some(write) = self.writes.get_mut(which).filter(|it| !it.accepted[at]) else {
            return;
        };
        let host = &mut self.hosts[at];
        write.accepted[at] = match &mut host.state {
            _ if is_copy => live.iter().any(|from| write.accepted[*from]),
            _ if write.table_version < host.fence && Rule::Fence.holds() => false,
            _ if write.table_version < host.missed_fence && Rule::Absence.holds() => false,
            state => {
                state.iter_mut().for_each(|it| it.is_marked = true);
                true
            }
        };
    }

    fn start_check(&mut self) {
        let (known, fence) = (self.states(), self.version());
        let is_drained = |at: usize| self.hosts[at].version == fence && self.hosts[at].state.is_some();
        if !known.hold() && self.live().into_iter().all(is_drained) && self.has_all_members() {
            let number = known.next_number(fence);
            self.checks.push(Check { number, fence, step: 0 });
        }
    }

    fn has_all_members(&self) -> bool {
        self.down.is_none() || !Rule::AllMembers.holds()
    }

    fn continue_check(&mut self) {
        let which = self.pick(self.checks.len());
        let (Check { number, fence, step }, live) = (self.checks.swap_remove(which), self.live());
        match step {
            _ if !self.has_all_members() => return,
            0..HOSTS if !live.contains(&step) => {}
            0..HOSTS if self.hosts[step].version != fence => return,
            0..HOSTS => self.update(step, CheckUpdate::Begin { number, fence }),
            HOSTS if !Rule::SealDisputed.holds() => {}
            HOSTS => self
                .writes
                .retain(|it| it.is_chosen() || !live.iter().any(|at| it.accepted[*at])),
            _ if self.writes.iter().any(Write::is_chosen) => return,
            _ => {
                return self
                    .in_flight
                    .extend(live.iter().map(|at| (*at, CheckUpdate::passed(number))));
            }
        }
        self.checks.push(Check {
            number,
            fence,
            step: step + 1,
        });
    }

    fn deliver(&mut self) {
        let which = self.pick(self.in_flight.len());
        let (to, update) = self.in_flight.swap_remove(which);
        if Some(to) != self.down {
            self.update(to, update);
        }
    }

    /// Whether a lookup on some quorum would say that the index is complete.
    fn looks_complete(&self) -> bool {
        let states = Vec::from_iter(self.live().into_iter().filter_map(|at| self.hosts[at].state));
        let holds = |at: usize| states[..at].iter().any(|other| Checks::of([*other, states[at]]).hold());
        self.table.last() == Some(&true) && (0..states.len()).any(holds)
    }

    fn step(&mut self) {
        let live = self.live();
        let at = live[self.pick(live.len())];
        match self.pick(100) {
            0 => self.deploy(at, false),
            1..=3 => self.deploy(at, true),
            4..=6 => self.down = self.down.xor(Some(at)),
            7..=9 => self.follow(at),
            10 | 11 => self.replace(at),
            12 => self.share(at),
            13..=15 => {
                // A removed host may have any earlier version.
                let version = self.pick(self.table.len());
                let write = Write {
                    table_version: version as u64,
                    ..Write::default()
                };
                self.writes.extend((!self.table[version]).then_some(write));
                self.writes.drain(..self.writes.len().saturating_sub(4));
            }
            16..=19 => self.replicate(at, false),
            20 | 21 => self.replicate(at, true),
            22..=24 => self.writes.retain(|it| !it.is_chosen()),
            25..=34 => self.start_check(),
            35..=84 if !self.checks.is_empty() => self.continue_check(),
            _ if !self.in_flight.is_empty() => self.deliver(),
            _ => {}
        }
    }
}

/// Returns for how many steps the index was complete, or the step at which it had a duplicate.
fn run(seed: u64) -> Result<usize, usize> {
    let mut world = World {
        rng: Rng::new(seed),
        table: vec![false],
        hosts: Default::default(),
        down: None,
        writes: Vec::new(),
        checks: Vec::new(),
        in_flight: Vec::new(),
        is_complete: false,
    };
    let mut complete = 0;
    for step in 0..800 {
        world.step();
        world.is_complete |= world.looks_complete();
        if world.is_complete && world.writes.iter().any(Write::is_chosen) {
            return Err(step);
        }
        complete += usize::from(world.is_complete);
    }
    // Without further faults and duplicates, one check is enough.
    (world.down, world.writes, world.checks) = (None, Vec::new(), Vec::new());
    world.deploy(0, true);
    (0..HOSTS).for_each(|at| world.follow(at));
    while !world.in_flight.is_empty() {
        world.deliver();
    }
    world.start_check();
    while !world.checks.is_empty() {
        world.continue_check();
    }
    while !world.in_flight.is_empty() {
        world.deliver();
    }
    assert!(world.states().hold(), "seed {seed}: the index stays incomplete");
    Ok(complete)
}

#[test]
fn an_index_that_was_complete_gets_no_duplicate() {
    let runs = (0..2000).map(|seed| run(seed).unwrap_or_else(|step| panic!("seed {seed}, step {step}")));
    assert!(runs.sum::<usize>() > 2000 * 20, "the index is hardly ever complete");
}

#[test]
fn each_broken_rule_is_found() {
    use Rule::*;
    for rule in [
        AllMembers,
        Fence,
        Absence,
        VoidFirst,
        SealDisputed,
        MarkReturned,
        SharedMarks,
        VersionedChecks,
    ] {
        BROKEN.set(Some(rule));
        assert!((0..2000).any(|seed| run(seed).is_err()), "{rule:?}");
    }
}

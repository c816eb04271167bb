//! Queries in virtual time, over hosts that die, freeze, lack grains, or are slow.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use granary_core::id::{Ballot, Seq};
use granary_core::rng::Rng;

use super::plan::Head;
use super::*;
use crate::configuration::config::{ClusterId, Member, Replicas, SlotReplicas};
use crate::slot::SLOTS;

const MS: u64 = 1_000_000;

fn host(number: usize) -> HostId {
    HostId([number as u8; 16])
}

fn name(key: &GrainKey) -> GrainName {
    GrainName::new(GrainType::new("score").unwrap(), key.clone())
}

/// A configuration of hosts 1 to `hosts`, each slot with the next three of them.
fn config(hosts: usize) -> Config {
    let member = |number| Member {
        host: host(number),
        weight: 1,
        zone: String::new(),
    };
    let mut config = Config::first(ClusterId([7; 16]), member(1));
    config.members = (1..=hosts).map(member).collect();
    config.slots = (0..usize::from(SLOTS))
        .map(|slot| {
            let hosts: Vec<HostId> = (0..hosts.min(3)).map(|next| host((slot + next) % hosts + 1)).collect();
            SlotReplicas {
                replicas: Replicas::new(&hosts).unwrap(),
                ..config.slots[slot].clone()
            }
        })
        .collect();
    config
}

/// A replica that has the grain's commit `seq`.
fn stored(seq: u8) -> Presence {
    let head = Head {
        ballot: Ballot::LEAST,
        seq: Seq(seq.into()),
        hash: [seq; 16],
    };
    Presence {
        is_resident: false,
        head: Some(head),
        is_readable: true,
    }
}

/// Stands for the reader of a grain that was called.
const CALLED: HostId = HostId([0; 16]);

/// A cluster that answers one query.
struct World {
    config: Arc<Config>,
    rng: Rng,
    /// Grains by the hosts that know them, and what these have of them. Commit 2 is the last acknowledged one.
    grains: BTreeMap<GrainKey, BTreeMap<HostId, Presence>>,
    /// What every host reports about itself.
    lister: Lister,
    /// Hosts that do not respond before this time.
    delayed: BTreeMap<HostId, Time>,
    /// When hosts stop responding.
    frozen: BTreeMap<HostId, Time>,
    /// When hosts die, which those that ask them notice.
    dead: BTreeMap<HostId, Time>,
    /// Time that reading one grain takes.
    read_nanos: u64,
}

/// What a query has brought.
struct Outcome {
    completeness: Completeness,
    took: u64,
    /// Grains with the host whose response counted.
    taken: BTreeMap<GrainKey, HostId>,
}

impl World {
    fn new(seed: u64, hosts: usize, grains: usize) -> World {
        let config = config(hosts);
        let key = |number| GrainKey::new(&format!("{number:05}")).unwrap();
        let replicas = |key: &GrainKey| {
            let replicas = config.replicas(Slot::of(name(key).id()));
            replicas.iter().map(|host| (*host, stored(2))).collect()
        };
        World {
            grains: (0..grains).map(key).map(|key| (key.clone(), replicas(&key))).collect(),
            lister: Lister::new(Durability::Committed, true, Some(&config)),
            delayed: BTreeMap::new(),
            config: Arc::new(config),
            rng: Rng::new(seed),
            frozen: BTreeMap::new(),
            dead: BTreeMap::new(),
            read_nanos: 10_000,
        }
    }

    fn list(&self, host: HostId, after: Option<&GrainKey>) -> Input {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let behind = self.grains.range((from, Bound::Unbounded));
        let mut behind = behind
            .filter_map(|(key, hosts)| Some((key, *hosts.get(&host)?)))
            .peekable();
        let page = behind.by_ref().take(PAGE);
        let grains = page.map(|(key, presence)| Listed {
            key: key.clone(),
            presence,
        });
        let grains = grains.collect();
        let more = behind.peek().is_some();
        let lister = self.lister;
        Input::Listed {
            host,
            grains,
            more,
            lister,
        }
    }

    /// Reads as many grains as fit into `nanos`. Returns the response and the grains read.
    fn read(&self, host: HostId, mut keys: Vec<(GrainKey, Way)>, nanos: u64) -> (Tally, Vec<GrainKey>) {
        let fit = nanos.checked_div(self.read_nanos);
        keys.truncate(fit.map_or(usize::MAX, |fit| fit.max(1) as usize));
        let is_up = |host: &HostId| !self.dead.contains_key(host) && !self.frozen.contains_key(host);
        let has_quorum = self.config.holders().iter().filter(|host| !is_up(host)).count() < 2;
        for (key, way) in &keys {
            let presence = self.grains[key][&host];
            match way {
                Way::Resident => assert!(presence.is_resident),
                Way::Stored(_) => assert!(presence.head == stored(2).head || !has_quorum, "{presence:?}"),
            }
        }
        let tally = Tally {
            answered: keys.len() as u64,
            ..Tally::default()
        };
        (tally, keys.into_iter().map(|(key, _)| key).collect())
    }

    /// The time and content of a host's response, unless it is frozen.
    fn respond(&mut self, now: Time, asked: HostId, response: Input, work: u64) -> Option<(Time, Input)> {
        let then = now.plus_nanos(self.rng.below(2 * MS) + work);
        let then = self.delayed.get(&asked).map_or(then, |delayed| then.max(*delayed));
        if self.frozen.get(&asked).is_some_and(|time| *time <= then) {
            return None;
        }
        Some(match (self.dead.get(&asked).filter(|time| **time <= then), response) {
            (Some(died), Input::Listed { .. }) => (now.max(*died).plus_nanos(MS), Input::Unlisted(asked)),
            (Some(died), _) => (now.max(*died).plus_nanos(MS), Input::Unread(asked)),
            (None, response) => (then, response),
        })
    }

    /// Runs a query that has `nanos`.
    fn ask(&mut self, nanos: u64) -> Outcome {
        let question = Question {
            kind: GrainType::new("score").unwrap(),
            nanos,
        };
        let began = Time(1_000 * MS);
        let mut query = Query::new(began, host(1), Some(self.config.clone()), question);
        let mut events: BTreeMap<(Time, u64), Input> = BTreeMap::from([((began, 0), Input::Wake)]);
        let (mut batches, mut taken, mut number) = (BTreeMap::new(), BTreeMap::new(), 0);
        let mut calls = Vec::new();
        loop {
            let due = query.deadline();
            let next = events
                .first_key_value()
                .map(|((time, _), _)| *time)
                .filter(|time| *time <= due);
            let (now, input) = match next {
                Some(time) => (time, events.pop_first().unwrap().1),
                None => (due, Input::Wake),
            };
            if matches!(input, Input::Called(_)) {
                assert_eq!(taken.insert(calls.pop().unwrap(), CALLED), None, "a grain counts once");
            }
            let mut out = Vec::new();
            query.handle(now, input, &mut out);
            for output in out {
                let (asked, response, work) = match output {
                    Output::List(host, after) => (host, self.list(host, after.as_ref()), 0),
                    Output::Call(key) => {
                        calls.push(key);
                        (CALLED, Input::Called(Called::Answered), self.read_nanos)
                    }
                    Output::Read(batch, host, keys) => {
                        let (tally, keys) = self.read(host, keys, nanos / 100 * BATCH_TIME);
                        let work = self.read_nanos * keys.len() as u64;
                        batches.insert(batch, (host, keys));
                        (host, Input::Read(batch, tally), work)
                    }
                    Output::Take(batch) => {
                        let (host, keys) = batches.remove(&batch).unwrap();
                        for key in keys {
                            assert_eq!(taken.insert(key, host), None, "a grain counts once");
                        }
                        continue;
                    }
                    Output::Done(completeness) => {
                        let took = now.nanos_since(began);
                        return Outcome {
                            completeness,
                            took,
                            taken,
                        };
                    }
                };
                if let Some((then, response)) = self.respond(now, asked, response, work) {
                    number += 1;
                    events.insert((then, number), response);
                }
            }
        }
    }

    /// Asks, and checks what holds of every answer.
    #[track_caller]
    fn check(&mut self, nanos: u64) -> Outcome {
        let outcome = self.ask(nanos);
        let Outcome {
            completeness,
            took,
            taken,
        } = &outcome;
        assert!(*took <= nanos, "{took} of {nanos}");
        assert_eq!(completeness.answered, taken.len() as u64);
        let truth = (taken.len() * 10_000).checked_div(self.grains.len());
        assert!(
            completeness
                .share()
                .is_none_or(|share| share as usize <= truth.unwrap_or(10_000)),
            "{truth:?}: {completeness:?}"
        );
        outcome
    }
}

#[test]
fn all_grains_answer_once_and_the_work_is_shared() {
    for (hosts, grains) in [(1, 0), (1, 5_000), (2, 3_000), (5, 20_000)] {
        let mut world = World::new(1, hosts, grains);
        let Outcome {
            completeness, taken, ..
        } = world.check(10_000 * MS);
        let expected = Completeness {
            expected: Some(grains as u64),
            answered: grains as u64,
            failed: 0,
            hosts,
            silent: BTreeSet::new(),
            cut: None,
            oldest_nanos: completeness.oldest_nanos,
        };
        assert_eq!(completeness, expected);
        let by_host = |host: HostId| taken.values().filter(|taker| **taker == host).count();
        for number in 1..=hosts {
            let share = by_host(host(number)) * hosts;
            assert!(
                share * 10 >= grains * 8 && share * 10 <= grains * 12,
                "host {number}: {share}"
            );
        }
    }
}

#[test]
fn one_dead_or_frozen_host_of_five_costs_time_and_nothing_else() {
    for seed in 0..20 {
        let mut world = World::new(seed, 5, 5_000);
        let (when, who) = (Time(1_000 * MS + seed * 5 * MS), host(2 + seed as usize % 4));
        if seed % 2 == 0 {
            world.dead.insert(who, when);
        } else {
            world.frozen.insert(who, when);
        }
        let Outcome { completeness, took, .. } = world.check(2_000 * MS);
        assert_eq!(
            (completeness.share(), completeness.cut),
            (Some(10_000), None),
            "{seed}: {completeness:?}"
        );
        assert!(took < 1_000 * MS, "{took}");
    }
}

#[test]
fn a_share_is_never_overstated() {
    for seed in 0..40 {
        let mut world = World::new(seed, 5, 3_000);
        let mut rng = Rng::new(seed);
        for _ in 0..rng.below(4) {
            let when = Time(1_000 * MS + rng.below(400 * MS));
            let fate = if rng.below(2) == 0 {
                &mut world.dead
            } else {
                &mut world.frozen
            };
            fate.insert(host(1 + rng.below(5) as usize), when);
        }
        // One replica of each grain may have missed the grain's commits: the other two are a quorum.
        for hosts in world.grains.values_mut() {
            let misses = hosts.keys().nth(rng.below(60) as usize).copied();
            match (misses, rng.below(3)) {
                (Some(host), 0) => hosts.remove(&host),
                // It is behind, or has a commit that no quorum has.
                (Some(host), seq) => hosts.insert(host, stored(seq as u8 * 2 - 1)),
                (None, _) => None,
            };
        }
        world.read_nanos = rng.below(200_000);
        world.check(100 * MS + rng.below(900 * MS));
    }
}

#[test]
fn without_the_time_to_read_all_the_rest_is_counted() {
    let mut world = World::new(3, 3, 10_000);
    world.read_nanos = MS;
    let Outcome { completeness, .. } = world.check(1_000 * MS);
    assert_eq!(
        (completeness.expected, completeness.cut),
        (Some(10_000), Some(Cut::Deadline))
    );
    // Each of three hosts has two batches at a time.
    assert!(
        completeness.answered > 5_000 && completeness.answered <= 6_000,
        "{completeness:?}"
    );
}

#[test]
fn a_grain_is_read_where_it_is_in_memory_or_else_on_another_replica() {
    let mut world = World::new(4, 5, 1_000);
    for hosts in world.grains.values_mut() {
        let is_resident = true;
        hosts.insert(
            host(2),
            Presence {
                is_resident,
                ..stored(2)
            },
        );
    }
    let all_by = |outcome: &Outcome, who: HostId| outcome.taken.values().all(|taker| *taker == who);
    let outcome = world.check(10_000 * MS);
    assert!(outcome.taken.len() == 1_000 && all_by(&outcome, host(2)));
    world.frozen.insert(host(2), Time(1_000 * MS + MS));
    let outcome = world.check(10_000 * MS);
    assert!(outcome.taken.len() == 1_000 && !all_by(&outcome, host(2)));
    assert_eq!(outcome.completeness.silent, BTreeSet::from([host(2)]));
}

#[test]
fn a_list_that_is_needed_is_waited_for() {
    let mut world = World::new(5, 3, 100);
    world.frozen.insert(host(2), Time(0));
    world.delayed.insert(host(3), Time(1_700 * MS));
    let completeness = world.check(1_000 * MS).completeness;
    assert_eq!((completeness.share(), completeness.cut), (Some(10_000), None));
}

#[test]
fn lists_that_may_lack_grains_give_no_share() {
    let answer = |change: &dyn Fn(&mut World)| {
        let mut world = World::new(6, 3, 100);
        change(&mut world);
        let completeness = world.check(1_000 * MS).completeness;
        (completeness.answered, completeness.share())
    };
    assert_eq!(
        answer(&|world| world.delayed = [(host(1), Time(3_000 * MS))].into()),
        (0, None)
    );
    assert_eq!(
        answer(&|world| world.dead = [(host(2), Time(0)), (host(3), Time(0))].into()),
        (100, None)
    );
    let volatile = |world: &mut World| world.lister = Lister::new(Durability::Volatile, true, None);
    assert_eq!(answer(&volatile), (100, Some(10_000)));
    let one_is_away = |world: &mut World| {
        volatile(world);
        world.dead.insert(host(2), Time(0));
    };
    assert_eq!(answer(&one_is_away), (100, None));
    let moved = |world: &mut World| {
        let next = ConfigNumber(world.config.n.0 + 1);
        world.lister.config = Some((next, next));
    };
    assert_eq!(answer(&moved), (100, None));
}

#[test]
fn the_end_of_a_handover_matters_only_if_a_host_drops_a_slot() {
    for (hosts, is_complete) in [(3, true), (4, false)] {
        let mut world = World::new(7, hosts, 100);
        let (config, old) = (
            Arc::make_mut(&mut world.config),
            Replicas::new(&[host(1), host(2)]).unwrap(),
        );
        config.n = ConfigNumber(2);
        for slot in Arc::make_mut(&mut config.slots) {
            let new = std::mem::replace(&mut slot.replicas, old);
            *slot = slot.then(config.n, new, true);
        }
        world.lister.config = Some((ConfigNumber(3), ConfigNumber(2)));
        assert_eq!(world.check(1_000 * MS).completeness.share().is_some(), is_complete);
    }
}

#[test]
fn grains_are_called_when_no_quorum_vouches_for_a_replica() {
    let is_all_called = |change: &dyn Fn(&mut World)| {
        let mut world = World::new(7, 3, 100);
        change(&mut world);
        let outcome = world.check(1_000 * MS);
        assert_eq!(outcome.completeness.share(), Some(10_000));
        outcome.taken.values().all(|reader| *reader == CALLED)
    };
    let set = |world: &mut World, number, presence| {
        for hosts in world.grains.values_mut() {
            hosts.insert(host(number), presence);
        }
    };
    assert!(!is_all_called(&|world| set(world, 1, stored(1))));
    assert!(is_all_called(&|world| set(world, 1, stored(3))));
    assert!(is_all_called(&|world| {
        set(world, 1, stored(1));
        world.dead.insert(host(2), Time(0));
    }));
    // Two hosts remember a commit that they no longer store, and the third has missed the deletion.
    assert!(is_all_called(&|world| {
        let is_readable = false;
        (2..=3).for_each(|number| {
            set(
                world,
                number,
                Presence {
                    is_readable,
                    ..stored(2)
                },
            )
        });
    }));
    // The host that is away may have acknowledged a change that has not arrived.
    assert!(is_all_called(&|world| {
        world.lister = Lister::new(Durability::Relaxed, true, None);
        world.frozen.insert(host(2), Time(0));
    }));
}

#[test]
fn an_invalid_response_silences_its_host() {
    let question = Question {
        kind: GrainType::new("score").unwrap(),
        nanos: 1_000 * MS,
    };
    let mut query = Query::new(Time(0), host(1), None, question);
    let mut out = Vec::new();
    query.handle(Time(0), Input::Wake, &mut out);
    assert_eq!(out, [Output::List(host(1), None)]);
    let listed = |key| Listed {
        key: GrainKey::new(key).unwrap(),
        presence: stored(2),
    };
    out.clear();
    // The second key comes twice, and counts once.
    let (host, grains) = (host(1), vec![listed("a"), listed("b"), listed("b"), listed("a")]);
    let (more, lister) = (false, Lister::new(Durability::Committed, true, None));
    query.handle(
        Time(1),
        Input::Listed {
            host,
            grains,
            more,
            lister,
        },
        &mut out,
    );
    let keys = ["a", "b"].map(|key| GrainKey::new(key).unwrap());
    let batch = keys.clone().map(|key| (key, Way::Stored([2; 16]))).to_vec();
    assert_eq!(out, [Output::Read(BatchId(1), host, batch)]);
    let tally = Tally {
        answered: u64::MAX,
        failed: 1,
        deferred: vec![7],
    };
    out.clear();
    query.handle(Time(2), Input::Read(BatchId(1), tally), &mut out);
    assert_eq!(out, keys.map(Output::Call));
    out.clear();
    query.handle(Time(3), Input::Called(Called::Gone), &mut out);
    query.handle(Time(4), Input::Called(Called::TimedOut), &mut out);
    let [Output::Done(completeness)] = &out[..] else {
        panic!("{out:?}")
    };
    let end = (completeness.expected, completeness.share(), completeness.cut);
    assert_eq!(end, (Some(1), Some(0), Some(Cut::Deadline)));
}

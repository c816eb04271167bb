//! Decides which due grain is woken next.
//!
//! A wake-up lasts as long as the turns that it starts, and those may wait for another grain. Starting all due grains
//! would only move their queue into that grain's mailbox, where calls fail instead of being late. So each type has a
//! share of the wake-ups, and its other due grains wait in order.
//!
//! Only running a grain shows whether it would wait too. So that an unrelated grain need not wait for its type's backlog,
//! a few of the grains that have just joined it may overtake it, newest first. If they are quick, many get through. If
//! they are slow, they add little to the queue, and do not overtake the next time.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::time::{Duration, Instant};

use granary_base::fair_permits::{FairPermits, Permit};
use granary_core::id::{GrainId, GrainName, GrainType};
use granary_core::system::{Agenda, DueIndex};

/// Wake-ups in flight that start in order, and as many that overtake. A million schedules may be due at once, and calls
/// must still be served. One type gets at most half, so its turns cannot overflow the mailbox of a grain they all call.
const PARALLEL: usize = 512;
/// A type's overtaking wake-ups that may be in flight and younger than [`QUICK`].
const TRIALS: usize = 8;
const QUICK: Duration = Duration::from_millis(100);
/// For how long after joining a backlog a grain may overtake it, and how many of a type may.
const CANDIDATE_TIME: Duration = Duration::from_secs(1);
const CANDIDATES: usize = 4096;
/// How often candidates are checked. No event marks the moment when a trial stops being young.
const CANDIDATE_POLL_MS: u64 = 20;
/// A grain whose last wake-up took this long does not overtake.
const SLOW: Duration = Duration::from_secs(1);
/// Slow grains that are remembered in each of two generations.
const SLOW_GRAINS: usize = 50_000;

/// Each wake-up is a member of its own, so that only types are limited.
type Permits = FairPermits<GrainType, u64>;

/// The wake-ups in flight on this host.
pub(super) struct WakeUps {
    in_order: Permits,
    overtaking: Permits,
    number: u64,
    running: HashMap<GrainName, Running>,
    lanes: BTreeMap<GrainType, Lane>,
    /// The newer generation first.
    slow: [HashSet<GrainId>; 2],
}

struct Running {
    began: Instant,
    /// Whether the grain has become due again since the wake-up was sent.
    is_due_again: bool,
    _permit: Permit<GrainType, u64>,
}

/// The grains that may overtake one type's backlog, and those that have just done so. Both are oldest first.
#[derive(Default)]
struct Lane {
    candidates: VecDeque<(Instant, GrainName)>,
    trials: VecDeque<(Instant, GrainName)>,
}

impl WakeUps {
    pub(super) fn new() -> WakeUps {
        WakeUps {
            in_order: Permits::new(PARALLEL),
            overtaking: Permits::new(PARALLEL),
            number: 0,
            running: HashMap::new(),
            lanes: BTreeMap::new(),
            slow: Default::default(),
        }
    }

    /// Looks at one due grain. Returns the grain to wake, if any, and the milliseconds until the next step.
    pub(super) fn step(
        &mut self,
        index: &mut DueIndex,
        (now, wall_ms): (Instant, u64),
        rank: impl FnOnce(&GrainName) -> u64,
    ) -> (Option<GrainName>, Option<u64>) {
        self.number += 1;
        let mut held = None;
        let admitted = self.overtake(index, now).or_else(|| {
            let admit = |kind: &_| self.in_order.try_acquire(kind, &self.number, 1);
            index.pop_admitted(wall_ms, rank, admit, |grain| held = Some(grain))
        });
        let Some((grain, permit)) = admitted else {
            let poll_ms = match held {
                Some(grain) => {
                    self.add_candidate(grain, now);
                    Some(0)
                }
                None => (!self.lanes.is_empty()).then_some(CANDIDATE_POLL_MS),
            };
            return (None, index.wait_ms(wall_ms).into_iter().chain(poll_ms).min());
        };
        if let Some(running) = self.running.get_mut(&grain) {
            running.is_due_again = true;
            self.end_trial(&grain);
            return (None, Some(0));
        }
        let running = Running {
            began: now,
            is_due_again: false,
            _permit: permit,
        };
        self.running.insert(grain.clone(), running);
        (Some(grain), Some(0))
    }

    /// Ends a grain's wake-up. Returns the agenda to give the index if it has become due again meanwhile.
    pub(super) fn finish(&mut self, grain: &GrainName, now: Instant) -> Option<Agenda> {
        let running = self.running.remove(grain)?;
        self.end_trial(grain);
        if now - running.began >= SLOW {
            if self.slow[0].len() >= SLOW_GRAINS {
                self.slow[1] = std::mem::take(&mut self.slow[0]);
            }
            self.slow[0].insert(grain.id());
        } else {
            for slow in self.slow.iter_mut().filter(|slow| !slow.is_empty()) {
                slow.remove(&grain.id());
            }
        }
        running.is_due_again.then(|| Agenda::at(0))
    }

    fn add_candidate(&mut self, grain: GrainName, now: Instant) {
        let is_slow = |slow: &HashSet<_>| !slow.is_empty() && slow.contains(&grain.id());
        if self.slow.iter().any(is_slow) {
            return;
        }
        let candidates = &mut self.lanes.entry(grain.kind.clone()).or_default().candidates;
        if candidates.len() >= CANDIDATES {
            candidates.pop_front();
        }
        candidates.push_back((now, grain));
    }

    fn overtake(&mut self, index: &mut DueIndex, now: Instant) -> Option<(GrainName, Permit<GrainType, u64>)> {
        self.lanes.retain(|_, lane| {
            drop_older(&mut lane.candidates, now, CANDIDATE_TIME);
            drop_older(&mut lane.trials, now, QUICK);
            !lane.candidates.is_empty() || !lane.trials.is_empty()
        });
        let has_room = |lane: &Lane| !lane.candidates.is_empty() && lane.trials.len() < TRIALS;
        let mut lanes = self.lanes.iter_mut().filter(|(_, lane)| has_room(lane));
        lanes.find_map(|(kind, lane)| {
            let permit = self.overtaking.try_acquire(kind, &self.number, 1)?;
            // A candidate may have had its turn, or a new due time, since it was added.
            let mut newest_first = std::iter::from_fn(|| lane.candidates.pop_back());
            let (_, grain) = newest_first.find(|(_, grain)| index.take_held(grain))?;
            lane.trials.push_back((now, grain.clone()));
            Some((grain, permit))
        })
    }

    fn end_trial(&mut self, grain: &GrainName) {
        if let Some(lane) = self.lanes.get_mut(&grain.kind) {
            lane.trials.retain(|(_, other)| other != grain);
        }
    }
}

fn drop_older(grains: &mut VecDeque<(Instant, GrainName)>, now: Instant, age: Duration) {
    grains.drain(..grains.partition_point(|(since, _)| now - *since >= age));
}

//! What queries need to know about a type whose grains reply before they commit (`relaxed` and `volatile`).
//!
//! When such a grain leaves memory, its last commit may still be on its way to the replicas, or may reach them just
//! after they have listed their grains for a query. So the host remembers that commit for a while, and lists it too.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::{Mutex, MutexGuard};

use granary_core::api::Durability;
use granary_core::id::GrainKey;
use granary_core::time::Time;
use granary_protocol::query::plan::Head;

/// How long a departure is remembered: twice the longest query.
const RETENTION_NANOS: u64 = 120_000_000_000;
/// How many are remembered, so that mass evictions take no more than a few megabytes.
const MAX_DEPARTURES: usize = 50_000;
/// How long a commit is taken to be in flight when its departure is forgotten for lack of room.
const IN_FLIGHT_NANOS: u64 = 5_000_000_000;

/// The grains of one type that have recently left this host's memory.
#[derive(Debug, Default)]
pub struct Departures(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    weakest: Durability,
    by_key: BTreeMap<GrainKey, (Head, Time)>,
    by_time: VecDeque<(Time, GrainKey)>,
    /// Until when a forgotten departure may matter.
    incomplete_until: Option<Time>,
}

impl Departures {
    /// Notes that the type has a revision of this durability. Its grains may stay in memory after the next deploy.
    pub(super) fn note_durability(&self, durability: Durability) {
        let mut state = self.lock();
        if durability != Durability::Committed && state.weakest != Durability::Volatile {
            state.weakest = durability;
        }
    }

    /// The weakest durability that the type has had in this process.
    pub fn weakest(&self) -> Durability {
        self.lock().weakest
    }

    pub(crate) fn note(&self, key: &GrainKey, head: Head, now: Time) {
        let mut state = self.lock();
        state.by_key.insert(key.clone(), (head, now));
        state.by_time.push_back((now, key.clone()));
        state.expire(now);
    }

    /// The last commit that a grain had when it left.
    pub fn find(&self, key: &GrainKey) -> Option<Head> {
        self.lock().by_key.get(key).map(|(head, _)| *head)
    }

    /// The first `limit` keys behind `after` that start with `prefix`.
    pub fn keys(&self, prefix: &str, after: Option<&GrainKey>, limit: usize) -> Vec<GrainKey> {
        let state = self.lock();
        let behind = state
            .by_key
            .range::<GrainKey, _>((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        let keys = behind
            .map(|(key, _)| key)
            .filter(|key| key.as_str().starts_with(prefix));
        keys.take(limit).cloned().collect()
    }

    /// Whether all departures that may still matter are remembered.
    pub fn is_whole(&self, now: Time) -> bool {
        let mut state = self.lock();
        state.expire(now);
        state.incomplete_until.is_none_or(|until| until < now)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no panic under this lock")
    }
}

impl State {
    fn expire(&mut self, now: Time) {
        while let Some((at, key)) = self.by_time.pop_front() {
            if self.by_time.len() < MAX_DEPARTURES && now.nanos_since(at) < RETENTION_NANOS {
                return self.by_time.push_front((at, key));
            }
            // The grain may have left again since.
            if self.by_key.get(&key).is_some_and(|(_, last)| *last == at) {
                self.by_key.remove(&key);
                self.incomplete_until = Some(at.plus_nanos(IN_FLIGHT_NANOS));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use granary_core::id::{Ballot, Seq};

    use super::*;

    #[test]
    fn departures_are_bounded_and_say_when_one_is_missing() {
        let departures = Departures::default();
        let key = |number: usize| GrainKey::new(&format!("{number:06}")).unwrap();
        let head = Head {
            ballot: Ballot::LEAST,
            seq: Seq(1),
            hash: [1; 16],
        };
        (0..MAX_DEPARTURES).for_each(|number| departures.note(&key(number), head, Time(0)));
        assert_eq!(departures.keys("00001", Some(&key(17)), 5), [key(18), key(19)]);
        assert!(departures.is_whole(Time(1)));
        departures.note(&key(MAX_DEPARTURES), head, Time(2));
        assert_eq!((departures.find(&key(0)), departures.find(&key(1))), (None, Some(head)));
        assert!(!departures.is_whole(Time(3)));
        assert!(departures.is_whole(Time(RETENTION_NANOS + 1)));
        assert_eq!(departures.keys("", None, 5), [key(MAX_DEPARTURES)]);
    }
}

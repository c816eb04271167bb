//! Where grains were last seen: spares nearly every request a directory lookup.
//!
//! An entry may be wrong at any time; a host that gets a request by mistake says so. Entries go when they are old, when
//! they are the least recently used of too many, and when a host says `Moved`. A host's death takes all its entries at
//! once.
//!
//! A grain and a host are enough to clear an entry. Demanding the very activation would keep an entry for ever whose
//! activation nobody remembers any more.

use std::collections::BTreeMap;

use granary_core::id::{Ballot, GrainId, HostId};
use granary_core::time::Time;

/// How many deaths are remembered. With one more, void entries are removed and all deaths forgotten: a cluster whose
/// hosts are replaced every day has ever more of them.
const DEATHS_MOST: usize = 1024;

#[derive(Clone, Copy, Debug)]
struct Entry {
    ballot: Ballot,
    /// When the entry was learned, in uses of the cache; void if its host has died since.
    learned: u64,
    expires: Time,
    /// The entry's place in `used`.
    used: u64,
}

/// A bounded cache of activations.
#[derive(Clone, Debug)]
pub(super) struct Cache {
    most: usize,
    life_nanos: u64,
    entries: BTreeMap<GrainId, Entry>,
    /// The same grains by use, the oldest first.
    used: BTreeMap<u64, GrainId>,
    uses: u64,
    /// Each host's last death, in uses of the cache: earlier entries are void without being looked for.
    deaths: BTreeMap<HostId, u64>,
}

impl Cache {
    /// A cache of `most` entries that live for `life_nanos`.
    pub(super) fn new(most: usize, life_nanos: u64) -> Cache {
        Cache {
            most,
            life_nanos,
            entries: BTreeMap::new(),
            used: BTreeMap::new(),
            uses: 0,
            deaths: BTreeMap::new(),
        }
    }

    /// Where the grain was last seen.
    pub(super) fn find(&mut self, now: Time, grain: GrainId) -> Option<Ballot> {
        let entry = *self.entries.get(&grain)?;
        if entry.expires <= now || self.is_void(&entry) {
            self.remove(grain);
            return None;
        }
        // Moving an entry to the front is dearer than finding it; a recently used one needs no moving.
        if self.uses - entry.used > self.most as u64 / 4 {
            self.touch(grain);
        }
        Some(entry.ballot)
    }

    /// Notes where a grain is. An entry of a later activation stays.
    pub(super) fn put(&mut self, now: Time, grain: GrainId, ballot: Ballot) {
        if let Some(known) = self.entries.get(&grain)
            && known.ballot > ballot
            && !self.is_void(known)
        {
            return;
        }
        self.remove(grain);
        while self.entries.len() >= self.most {
            let Some((_, oldest)) = self.used.pop_first() else {
                return;
            };
            self.entries.remove(&oldest);
        }
        self.uses += 1;
        self.used.insert(self.uses, grain);
        let entry = Entry {
            ballot,
            learned: self.uses,
            expires: now.plus_nanos(self.life_nanos),
            used: self.uses,
        };
        self.entries.insert(grain, entry);
    }

    /// Forgets that the grain is on `host`, whatever the activation.
    pub(super) fn clear(&mut self, grain: GrainId, host: HostId) {
        if self.entries.get(&grain).is_some_and(|entry| entry.ballot.host == host) {
            self.remove(grain);
        }
    }

    /// Takes `old`'s word that the grain is not there, and its guess where it is.
    pub(super) fn correct(&mut self, now: Time, grain: GrainId, old: HostId, new: Option<Ballot>) {
        // In this order, a guess that is older than the entry is dropped with it, and the directory is asked instead.
        if let Some(ballot) = new {
            self.put(now, grain, ballot);
        }
        self.clear(grain, old);
    }

    /// Forgets everything on `host`.
    pub(super) fn clear_host(&mut self, host: HostId) {
        self.deaths.insert(host, self.uses);
        if self.deaths.len() > DEATHS_MOST {
            let void = self.entries.iter().filter(|(_, entry)| self.is_void(entry));
            let void: Vec<GrainId> = void.map(|(grain, _)| *grain).collect();
            void.into_iter().for_each(|grain| self.remove(grain));
            self.deaths.clear();
        }
    }

    /// How many entries there are, void ones included.
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    fn is_void(&self, entry: &Entry) -> bool {
        let death = self.deaths.get(&entry.ballot.host);
        death.is_some_and(|death| entry.learned <= *death)
    }

    fn touch(&mut self, grain: GrainId) {
        if let Some(entry) = self.entries.get_mut(&grain) {
            self.used.remove(&entry.used);
            self.uses += 1;
            entry.used = self.uses;
            self.used.insert(self.uses, grain);
        }
    }

    fn remove(&mut self, grain: GrainId) {
        if let Some(entry) = self.entries.remove(&grain) {
            self.used.remove(&entry.used);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grain(number: u64) -> GrainId {
        let mut bytes = [0; 16];
        bytes[8..].copy_from_slice(&number.to_be_bytes());
        GrainId(bytes)
    }

    fn at(host: u8, counter: u64) -> Ballot {
        Ballot {
            counter,
            host: HostId([host; 16]),
            incarnation: 1,
        }
    }

    #[test]
    fn the_least_recently_used_entry_makes_room() {
        let mut cache = Cache::new(8, 100);
        (0..8).for_each(|number| cache.put(Time(0), grain(number), at(1, 1)));
        assert!(cache.find(Time(0), grain(0)).is_some());
        cache.put(Time(0), grain(8), at(1, 1));
        assert_eq!(cache.len(), 8);
        assert!(cache.find(Time(0), grain(0)).is_some(), "was used");
        assert!(cache.find(Time(0), grain(1)).is_none(), "was used longest ago");
    }

    #[test]
    fn an_entry_ends_with_its_life() {
        let mut cache = Cache::new(8, 100);
        cache.put(Time(0), grain(1), at(1, 1));
        assert!(cache.find(Time(99), grain(1)).is_some());
        assert!(cache.find(Time(100), grain(1)).is_none());
        assert_eq!(cache.len(), 0);
    }

    #[test]
    fn a_death_clears_all_of_the_host_and_nothing_else() {
        let mut cache = Cache::new(100, 100);
        (0..50).for_each(|number| cache.put(Time(0), grain(number), at((number % 2) as u8, 1)));
        cache.clear_host(HostId([1; 16]));
        for number in 0..50 {
            assert_eq!(cache.find(Time(1), grain(number)).is_some(), number % 2 == 0);
        }
        cache.put(Time(2), grain(1), at(1, 1));
        assert!(cache.find(Time(2), grain(1)).is_some(), "what is learned later holds");
    }

    #[test]
    fn deaths_are_forgotten_and_what_they_have_cleared_stays_cleared() {
        let mut cache = Cache::new(8, 100);
        cache.put(Time(0), grain(1), at(1, 1));
        cache.put(Time(0), grain(2), at(2, 1));
        cache.clear_host(HostId([1; 16]));
        cache.clear_host(HostId([3; 16]));
        cache.put(Time(0), grain(3), at(3, 1));
        for n in 0..3 * DEATHS_MOST as u128 {
            cache.clear_host(HostId((1 << 64 | n).to_be_bytes()));
        }
        assert!(cache.deaths.len() <= DEATHS_MOST);
        assert!(cache.find(Time(0), grain(1)).is_none(), "its host has died");
        assert!(cache.find(Time(0), grain(2)).is_some());
        assert!(cache.find(Time(0), grain(3)).is_some(), "was learned later");
    }

    #[test]
    fn a_grain_and_a_host_are_enough_to_clear_an_entry() {
        let mut cache = Cache::new(8, 100);
        cache.put(Time(0), grain(1), at(1, 5));
        cache.clear(grain(1), HostId([2; 16]));
        assert!(cache.find(Time(0), grain(1)).is_some(), "it's on another host");
        cache.clear(grain(1), HostId([1; 16]));
        assert!(cache.find(Time(0), grain(1)).is_none());
    }

    #[test]
    fn a_correction_never_leads_back_to_an_earlier_activation() {
        for (guess, expected) in [(at(2, 4), None), (at(2, 6), Some(at(2, 6)))] {
            let mut cache = Cache::new(8, 100);
            cache.put(Time(0), grain(1), at(1, 5));
            cache.correct(Time(0), grain(1), HostId([1; 16]), Some(guess));
            assert_eq!(cache.find(Time(0), grain(1)), expected);
        }
    }

    #[test]
    fn late_news_of_an_earlier_activation_changes_nothing() {
        let mut cache = Cache::new(8, 100);
        cache.put(Time(0), grain(1), at(1, 5));
        cache.put(Time(0), grain(1), at(2, 4));
        assert_eq!(cache.find(Time(0), grain(1)), Some(at(1, 5)));
        cache.clear_host(HostId([1; 16]));
        cache.put(Time(0), grain(1), at(2, 4));
        assert_eq!(
            cache.find(Time(0), grain(1)),
            Some(at(2, 4)),
            "unless its host has died"
        );
    }
}

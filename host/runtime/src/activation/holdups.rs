//! The grains that are paused or are retrying a schedule or callback, for the status and the metrics.
//!
//! Such a grain commits at least once a minute, in a sweep, wherever it is active then. So a host learns of it again after
//! a restart, and an entry that is not renewed belongs to a grain that has moved.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};

use granary_core::id::GrainName;
use granary_core::system::Holdup;

/// How long an entry lasts without a commit of its grain.
const LIFETIME_MS: u64 = 90_000;
/// Entries per host. Further grains are not reported until others recover.
const LIMIT: usize = 10_000;

#[derive(Debug)]
struct Entry {
    holdup: Holdup,
    since_ms: u64,
    noted_ms: u64,
}

/// What this host knows from the latest commits of its grains. Times are Unix milliseconds.
#[derive(Clone, Debug, Default)]
pub struct Holdups(Arc<Mutex<Entries>>);

#[derive(Debug, Default)]
struct Entries {
    by_grain: HashMap<GrainName, Entry>,
    purged_ms: u64,
}

impl Holdups {
    /// Records what holds a grain up and since when, or that nothing does any more.
    pub(super) fn note(&self, grain: &GrainName, holdup: Option<(Holdup, u64)>, noted_ms: u64) {
        let mut entries = self.lock();
        if entries.purged_ms.abs_diff(noted_ms) > LIFETIME_MS {
            entries.purge(noted_ms);
        }
        entries.by_grain.remove(grain);
        if let Some((holdup, since_ms)) = holdup.filter(|_| entries.by_grain.len() < LIMIT) {
            let entry = Entry {
                holdup,
                since_ms,
                noted_ms,
            };
            entries.by_grain.insert(grain.clone(), entry);
        }
    }

    /// The `count` grains that have been held up for longest, each with that time in milliseconds.
    pub fn oldest(&self, count: usize, now_ms: u64) -> Vec<(u64, GrainName, Holdup)> {
        let mut entries = self.lock();
        entries.purge(now_ms);
        let mut oldest: Vec<_> = entries.by_grain.iter().collect();
        oldest.sort_unstable_by_key(|(grain, entry)| (entry.since_ms, *grain));
        let shown = |(grain, it): (&GrainName, &Entry)| (now_ms.saturating_sub(it.since_ms), grain.clone(), it.holdup);
        oldest.into_iter().take(count).map(shown).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().expect("no panic under this lock")
    }
}

impl Entries {
    fn purge(&mut self, now_ms: u64) {
        self.by_grain
            .retain(|_, entry| entry.noted_ms.abs_diff(now_ms) <= LIFETIME_MS);
        self.purged_ms = now_ms;
    }
}

#[cfg(test)]
mod tests {
    use granary_core::id::{GrainKey, GrainType};

    use super::*;

    fn name(key: usize) -> GrainName {
        GrainName::new(GrainType::new("t").unwrap(), GrainKey::new(&key.to_string()).unwrap())
    }

    #[test]
    fn a_grain_is_listed_until_it_recovers_or_commits_here_no_more() {
        let holdups = Holdups::default();
        for key in 0..3 {
            holdups.note(&name(key), Some((Holdup::Retrying, 100 - key as u64)), 1000);
        }
        holdups.note(&name(1), None, 2000);
        holdups.note(&name(0), Some((Holdup::Paused, 2000)), 2000);
        let expected = [(2902, name(2), Holdup::Retrying), (1000, name(0), Holdup::Paused)];
        assert_eq!(holdups.oldest(9, 3000), expected);
        assert_eq!(holdups.oldest(9, 1500 + LIFETIME_MS).len(), 1);
    }

    #[test]
    fn the_entries_are_bounded_and_expired_ones_make_room() {
        let holdups = Holdups::default();
        (0..=LIMIT).for_each(|key| holdups.note(&name(key), Some((Holdup::Paused, 0)), 0));
        assert_eq!(holdups.oldest(usize::MAX, 0).len(), LIMIT);
        holdups.note(&name(LIMIT), Some((Holdup::Paused, 0)), 2 * LIFETIME_MS);
        assert_eq!(holdups.oldest(9, 2 * LIFETIME_MS)[0].1, name(LIMIT));
    }
}

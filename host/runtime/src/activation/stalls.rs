//! The messages of this host's grains that have been waiting for long, for the status and the metrics.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use granary_core::id::GrainName;
use granary_core::time::Time;

/// Younger batches are not registered, so that healthy ones take no lock.
pub(super) const AGE_LEAST_NANOS: u64 = 10_000_000_000;

/// Sender and target of each old batch, by the time since which it waits and a unique number.
type Batches = BTreeMap<(Time, u64), (GrainName, GrainName)>;

/// The batches in flight or in backoff whose first message is old.
#[derive(Clone, Debug, Default)]
pub struct Stalls(Arc<Mutex<Batches>>);

/// One of them. It is forgotten when this is dropped.
#[derive(Debug)]
pub(super) struct Stall(Arc<Mutex<Batches>>, (Time, u64));

impl Stalls {
    /// Registers a batch that has grown old.
    pub(super) fn note(&self, (sender, target): (&GrainName, &GrainName), since: Time) -> Stall {
        let mut batches = lock(&self.0);
        let last = batches.range(..=(since, u64::MAX)).next_back();
        let key = (since, last.map_or(0, |((_, number), _)| number + 1));
        batches.insert(key, (sender.clone(), target.clone()));
        Stall(self.0.clone(), key)
    }

    /// The age in milliseconds, sender and target of the `count` oldest batches.
    pub fn oldest(&self, count: usize, now: Time) -> Vec<(u64, GrainName, GrainName)> {
        let batches = lock(&self.0);
        let oldest = batches.iter().take(count);
        oldest
            .map(|((since, _), (sender, target))| (now.nanos_since(*since) / 1_000_000, sender.clone(), target.clone()))
            .collect()
    }
}

impl Drop for Stall {
    fn drop(&mut self) {
        lock(&self.0).remove(&self.1);
    }
}

fn lock(batches: &Mutex<Batches>) -> MutexGuard<'_, Batches> {
    batches.lock().expect("no panic under this lock")
}

#[cfg(test)]
mod tests {
    use granary_core::id::{GrainKey, GrainType};

    use super::*;

    #[test]
    fn old_batches_are_listed_until_they_end() {
        let name = |key| GrainName::new(GrainType::new("t").unwrap(), GrainKey::new(key).unwrap());
        let (stalls, a, b, seconds) = (Stalls::default(), name("a"), name("b"), |n: u64| {
            Time(n * 1_000_000_000)
        });
        let mut noted: Vec<_> = [(&a, &b, 50), (&b, &a, 20), (&a, &a, 20)]
            .map(|(sender, target, since)| stalls.note((sender, target), seconds(since)))
            .into();
        let ages = || Vec::from_iter(stalls.oldest(9, seconds(100)).into_iter().map(|(age_ms, ..)| age_ms));
        assert_eq!(ages(), [80_000, 80_000, 50_000]);
        noted.truncate(1);
        assert_eq!(stalls.oldest(9, seconds(101)), [(51_000, a, b)]);
    }
}

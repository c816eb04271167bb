//! Unique IDs in tests: the same for a repeated keyed call, as on a real host.

use std::hash::{DefaultHasher, Hash, Hasher};

/// The bits of the ID that `seed` identifies.
pub(super) fn derive(seed: impl Hash) -> u128 {
    let [high, low] = [0u8, 1].map(|half| {
        let mut hasher = DefaultHasher::new();
        (&seed, half).hash(&mut hasher);
        u128::from(hasher.finish())
    });
    high << 64 | low
}

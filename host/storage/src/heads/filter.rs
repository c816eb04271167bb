//! A Bloom filter of the snapshot store's keys: tells from memory that a key isn't there.
//!
//! A look into the store may wait for the disk, so it's handed to another thread. A new grain's first call needn't pay
//! for that. All bits of a key are in one word, which makes a look-up one cache miss (a blocked filter: Putze, Sanders
//! and Singler, 2007). Removed keys stay until the next start.

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};

/// 2 MiB. With a million keys 1 of 200 others passes for one; with many more, the store is asked more often.
const WORDS: usize = 1 << 18;
/// Bits that a key sets.
const BITS: u32 = 4;

/// A set of keys that may claim to have keys that it hasn't, and never denies one that it has.
pub(crate) struct KeyFilter {
    words: Box<[AtomicU64]>,
    hasher: RandomState,
}

impl KeyFilter {
    pub(crate) fn new() -> KeyFilter {
        KeyFilter {
            words: (0..WORDS).map(|_| AtomicU64::new(0)).collect(),
            hasher: RandomState::new(),
        }
    }

    pub(crate) fn insert(&self, key: &[u8]) {
        let (word, bits) = self.place(key);
        word.fetch_or(bits, Ordering::Release);
    }

    /// Returns false only for a key that was never inserted.
    pub(crate) fn may_have(&self, key: &[u8]) -> bool {
        let (word, bits) = self.place(key);
        word.load(Ordering::Acquire) & bits == bits
    }

    /// The hash's upper half picks the word, six bits at a time of its lower half pick the bits.
    fn place(&self, key: &[u8]) -> (&AtomicU64, u64) {
        let hash = self.hasher.hash_one(key);
        let bits = (0..BITS).fold(0, |bits, nth| bits | 1 << (hash >> (6 * nth) & 63));
        (&self.words[(hash >> 32) as usize % WORDS], bits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_million_keys_are_all_found_and_few_others() {
        let filter = KeyFilter::new();
        (0..1_000_000_u32).for_each(|key| filter.insert(&key.to_le_bytes()));
        let found = |keys: std::ops::Range<u32>| keys.filter(|key| filter.may_have(&key.to_le_bytes())).count();
        assert_eq!(found(0..1_000_000), 1_000_000);
        assert!(found(1_000_000..2_000_000) < 6_000);
    }
}

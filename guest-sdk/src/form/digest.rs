//! Digests of values, which show that two values are equal without a copy of either.

use serde::Serialize;

use super::FormError;
use super::writer::{Omitted, Writer};

/// A digest of a value. Equal values have equal digests, in whatever order a hash map or hash set gives its elements.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Digest {
    whole: Vec<u8>,
    /// The outermost struct's fields.
    fields: Vec<(&'static str, u64)>,
}

impl Digest {
    pub(super) const fn new(whole: Vec<u8>, fields: Vec<(&'static str, u64)>) -> Self {
        Self { whole, fields }
    }

    /// Which field of the outermost struct differs, if one does.
    pub(crate) fn difference(&self, other: &Self) -> Option<&'static str> {
        let differs = |(name, hash): &&(&str, u64)| other.fields.iter().any(|(own, its)| own == name && its != hash);
        self.fields.iter().find(differs).map(|(name, _)| *name)
    }

    /// Which field of the outermost struct has the same other value in both `one` and `another`, if one does.
    pub(super) fn repeated_difference(&self, one: &Self, another: &Self) -> Option<&'static str> {
        let differs = |field: &&(&'static str, u64)| another.fields.contains(field) && !self.fields.contains(field);
        one.fields.iter().find(differs).map(|(name, _)| *name)
    }
}

/// Takes a digest in memory that doesn't grow with the value's elements.
///
/// The order of a sequence's elements doesn't count: hash sets have none, and reading a form doesn't change the order
/// of other sequences.
pub(crate) fn digest<T: Serialize + ?Sized>(value: &T) -> Result<Digest, FormError> {
    let mut writer = Writer::of_digest();
    value.serialize(&mut writer)?;
    Ok(writer.into_digest())
}

/// Takes a digest that is much cheaper than [`digest`], but may tell equal values apart: names count by their addresses,
/// and fields by their order.
pub(super) fn quick_digest<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, FormError> {
    let mut writer = Writer::of_quick_digest();
    value.serialize(&mut writer)?;
    Ok(writer.into_bytes())
}

/// The fields that a value leaves out, as with `skip_serializing_if`.
pub(crate) fn omitted<T: Serialize>(value: &T) -> Result<Omitted, FormError> {
    let mut writer = Writer::of_quick_digest();
    writer.omitted = Some(Vec::new());
    value.serialize(&mut writer)?;
    Ok(writer.omitted.unwrap_or_default())
}

/// Hashes bytes. One accident in 2^64 goes unseen, and nobody chooses a state to deceive his own grain.
pub(super) fn hash(seed: u64, bytes: &[u8]) -> u64 {
    let mix = |mut bits: u64| {
        // The finaliser of SplitMix64.
        bits = (bits ^ bits >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ bits >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        bits ^ bits >> 31
    };
    let mut hash = mix(seed ^ (bytes.len() as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let (words, rest) = bytes.as_chunks();
    for word in words {
        hash = mix(hash ^ u64::from_le_bytes(*word));
    }
    // A call that copies the bytes would take longer. The length is in the hash, so bytes may count twice.
    let last = match bytes.last_chunk() {
        _ if rest.is_empty() => return hash,
        Some(word) => u64::from_le_bytes(*word),
        None => rest.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte)),
    };
    mix(hash ^ last)
}

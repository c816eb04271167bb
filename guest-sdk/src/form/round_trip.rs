//! Decides whether a state survives being serialized and deserialized.
//!
//! States have no `==`, so the original and the decoded copy are compared by what they serialize to. That is too strict
//! for a type that packs a hash map into one string, as a CRDT document does: equal values then have many encodings.
//! A difference is therefore tolerated on two conditions:
//!
//! 1. It only reorders the bytes within strings, so nothing was lost, added or rounded.
//! 2. Each reordered string also varies between copies decoded from the same bytes. A reordering that always comes out
//!    the same, such as a swapped day and month, is a real change.
//!
//! **Not here:** error messages and the choice of format (`saving`).

use std::collections::HashMap;
use std::rc::Rc;

use serde::Serialize;

use super::FormError;
use super::digest::{digest, hash, quick_digest};
use super::writer::Writer;

/// The most copies to decode. A map of two entries keeps its order in each with a probability of one half.
const MAX_COPIES: usize = 40;
/// How many bytes to decode in total, so that a large state is judged within the CPU time limit.
const DECODE_BUDGET: usize = 32 << 20;

/// The outcome of a round trip.
pub(crate) enum RoundTrip {
    Same,
    /// Holds the outermost field that changed, if it is known.
    Changed(Option<&'static str>),
}

/// The strings of a value, grouped by the bytes that they contain. A group's value sums the hashes of its strings.
#[derive(Default)]
pub(super) struct Anagrams(HashMap<u64, u64>);

impl Anagrams {
    /// Adds a string and returns its group.
    pub(super) fn add(&mut self, text: &[u8]) -> u64 {
        // Reordering bytes changes the letters of their base64. Hexadecimal text only looks like base64.
        let may_be_base64 = text.len() >= 8 && !text.iter().all(u8::is_ascii_hexdigit);
        let decoded = may_be_base64.then(|| crate::bytes::decode(text)).flatten();
        let bytes = decoded.as_deref().unwrap_or(text).iter();
        let group = bytes.fold(0, |sum: u64, byte| sum.wrapping_add(hash(0, &[*byte])));
        let sum = self.0.entry(group).or_default();
        *sum = sum.wrapping_add(hash(0, text));
        group
    }
}

/// Compares `state` with the copies that `decode` makes from its encoding of `len` bytes. `form` is that
/// encoding, unless it is JSON.
///
/// # Errors
/// When a copy cannot be decoded or serialized.
pub(crate) fn round_trip<T: Serialize>(
    state: &T,
    len: usize,
    form: Option<&Rc<Vec<u8>>>,
    decode: &dyn Fn() -> Result<T, FormError>,
) -> Result<RoundTrip, FormError> {
    let unordered = |value: &T| {
        let mut writer = Writer::of_unordered_digest();
        value.serialize(&mut writer)?;
        Ok::<_, FormError>(writer.into_unordered_digest())
    };
    let copy = decode()?;
    if form.is_some_and(|form| super::writes(&copy, form)) || quick_digest(state)? == quick_digest(&copy)? {
        return Ok(RoundTrip::Same);
    }
    let (original, first) = (digest(state)?, digest(&copy)?);
    if original == first {
        return Ok(RoundTrip::Same);
    }
    let ((before, strings), (after, Anagrams(mut unexplained))) = (unordered(state)?, unordered(&copy)?);
    if before != after {
        return Ok(RoundTrip::Changed(before.difference(&after)));
    }
    drop(copy);
    unexplained.retain(|group, sum| strings.0.get(group) != Some(sum));
    drop(strings);
    let mut field = original.difference(&first);
    for _ in 0..(DECODE_BUDGET / len.max(1)).clamp(3, MAX_COPIES) {
        let copy = decode()?;
        let (next, (_, strings)) = (digest(&copy)?, unordered(&copy)?);
        unexplained.retain(|group, sum| strings.0.get(group) == Some(sum));
        if next == original || (unexplained.is_empty() && next != first) {
            return Ok(RoundTrip::Same);
        }
        // Blame a field that is wrong in the same way twice, not one that merely varies.
        field = original.repeated_difference(&first, &next).or(field);
    }
    Ok(RoundTrip::Changed(field))
}

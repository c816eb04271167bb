//! Cursors as text. Each begins with a hash of what it belongs to.
//!
//! **Not here:** what a cursor of the change feed holds (`granary_protocol`).

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use granary_core::api::{CallFailure, Code};
use granary_core::rows::entries::Range;
use granary_core::rows::layout::IndexId;

/// Changes with the encoding.
const FORMAT: u8 = 1;
const TAG_BYTES: usize = 6;

/// The cursor of a page that ends at this entry.
pub fn of_lookup(index: IndexId, range: &Range, entry: &[u8]) -> String {
    seal(&lookup_context(index, range), entry)
}

/// The entry that a cursor of this lookup names.
pub(super) fn entry_of_lookup(index: IndexId, range: &Range, text: &str) -> Option<Vec<u8>> {
    open(&lookup_context(index, range), text).filter(|entry| range.contains(entry))
}

/// The part of `range` after a cursor.
pub fn rest_of_lookup(index: IndexId, range: &Range, text: &str) -> Result<Range, CallFailure> {
    let entry = entry_of_lookup(index, range, text);
    let detail = "invalid cursor: it must come from a page of the same lookup, and of the index as it is now. Start again without it";
    entry
        .map(|entry| range.after(&entry))
        .ok_or_else(|| CallFailure::before(Code::BadCursor, detail))
}

/// The cursor with this payload, for whatever `context` names.
pub fn seal(context: &[u8], payload: &[u8]) -> String {
    BASE64_URL_SAFE_NO_PAD.encode([&[FORMAT][..], &tag(context, payload), payload].concat())
}

/// A cursor's payload, unless it is malformed or has another context.
pub fn open(context: &[u8], text: &str) -> Option<Vec<u8>> {
    let bytes = BASE64_URL_SAFE_NO_PAD.decode(text).ok()?;
    let (found, payload) = bytes.strip_prefix(&[FORMAT])?.split_first_chunk()?;
    (*found == tag(context, payload)).then(|| payload.to_vec())
}

/// Clients keep cursors across releases, so this must remain the encoding that postcard gives to `(index, range)`.
fn lookup_context(index: IndexId, range: &Range) -> Vec<u8> {
    let mut context = Vec::new();
    push_varint(&mut context, index.0);
    for bytes in [&range.start, &range.end] {
        push_varint(&mut context, bytes.len() as u64);
        context.extend_from_slice(bytes);
    }
    context.push(u8::from(range.is_descending));
    context
}

fn push_varint(bytes: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
}

/// The hash catches mistakes, such as a cursor that was cut short. Forging one gains nothing.
fn tag(context: &[u8], payload: &[u8]) -> [u8; TAG_BYTES] {
    let mut hasher = blake3::Hasher::new_derive_key("granary 2026 cursor of rows");
    hasher
        .update(&(context.len() as u64).to_le_bytes())
        .update(context)
        .update(payload);
    let hash = hasher.finalize();
    std::array::from_fn(|at| hash.as_bytes()[at])
}

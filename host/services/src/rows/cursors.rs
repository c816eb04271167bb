//! The cursors of lookups and of the change feed, as text. Each begins with a hash of what it belongs to.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainType;
use granary_protocol::rows::feed::Cursor;
use granary_protocol::rows::layout::IndexId;
use granary_protocol::rows::page::Range;

/// Changes with the encoding.
const FORMAT: u8 = 1;
const TAG_BYTES: usize = 6;

pub(super) fn of_lookup(index: IndexId, range: &Range, entry: &[u8]) -> String {
    seal(&lookup_context(index, range), entry)
}

/// The part of `range` after a cursor.
pub(super) fn rest_of_lookup(index: IndexId, range: &Range, text: &str) -> Result<Range, CallFailure> {
    let entry = open(&lookup_context(index, range), text).filter(|entry| range.contains(entry));
    let detail = "invalid cursor: it must come from a page of the same lookup, and of the index as it is now. Start again without it";
    entry
        .map(|entry| range.after(&entry))
        .ok_or_else(|| CallFailure::before(Code::BadCursor, detail))
}

pub(super) fn of_feed(kind: &GrainType, cursor: &Cursor) -> String {
    seal(kind.as_str().as_bytes(), &granary_cluster::encode(cursor))
}

pub(super) fn in_feed(kind: &GrainType, text: &str) -> Result<Cursor, CallFailure> {
    let cursor = open(kind.as_str().as_bytes(), text).and_then(|bytes| granary_cluster::decode(&bytes));
    let detail = || {
        format!(
            "invalid cursor: it must come from the change feed of `{kind}`. Without one, the feed starts with a scan"
        )
    };
    cursor.ok_or_else(|| CallFailure::before(Code::BadCursor, detail()))
}

fn lookup_context(index: IndexId, range: &Range) -> Vec<u8> {
    granary_cluster::encode(&(index, range)).to_vec()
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

fn seal(context: &[u8], payload: &[u8]) -> String {
    BASE64_URL_SAFE_NO_PAD.encode([&[FORMAT][..], &tag(context, payload), payload].concat())
}

fn open(context: &[u8], text: &str) -> Option<Vec<u8>> {
    let bytes = BASE64_URL_SAFE_NO_PAD.decode(text).ok()?;
    let (found, payload) = bytes.strip_prefix(&[FORMAT])?.split_first_chunk()?;
    (*found == tag(context, payload)).then(|| payload.to_vec())
}

/// For the fuzzer: a cursor never widens its lookup's range, and a feed's cursor survives a round trip.
pub(super) fn fuzz_cursor(bytes: &[u8]) {
    let kind = GrainType::new("fuzz").expect("this is a type's name");
    for is_descending in [false, true] {
        let range = Range {
            is_descending,
            ..Range::prefix(&bytes[..bytes.len().min(1)])
        };
        for text in [
            String::from_utf8_lossy(bytes).into_owned(),
            of_lookup(IndexId(1), &range, bytes),
        ] {
            if let Ok(rest) = rest_of_lookup(IndexId(1), &range, &text) {
                assert!(rest.start >= range.start && rest.end <= range.end && !rest.contains(bytes));
            }
        }
    }
    if let Ok(cursor) = in_feed(&kind, &seal(b"fuzz", bytes)) {
        assert_eq!(in_feed(&kind, &of_feed(&kind, &cursor)), Ok(cursor));
    }
}

//! The cursors of the change feed, as text.

use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainType;
use granary_grain::rows::cursors::{of_lookup, open, rest_of_lookup, seal};
use granary_protocol::rows::feed::Cursor;
use granary_protocol::rows::layout::IndexId;
use granary_protocol::rows::page::Range;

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lookup_has_the_cursors_of_earlier_releases() {
        for (id, length) in [(0, 0), (127, 126), (128, 127), (1 << 40, 300), (u64::MAX, 20_000)] {
            let range = Range {
                is_descending: id % 2 == 1,
                ..Range::prefix(&vec![200; length])
            };
            let context = granary_cluster::encode(&(IndexId(id), &range));
            assert_eq!(of_lookup(IndexId(id), &range, b"entry"), seal(&context, b"entry"));
        }
    }
}

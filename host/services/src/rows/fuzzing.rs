//! The fuzz target for what comes from guests and clients: rows, lookups and cursors.

use granary_core::id::GrainKey;
use granary_grain::rows::lookup::parse_lookup;
use granary_grain::rows::ranges;
use granary_protocol::rows::key::Kind;
use granary_protocol::rows::layout::{Field, Index, Members};
use granary_protocol::rows::page::Entry;

use super::cursors;

/// Takes the bytes as a row, as a lookup and as a cursor. Two numbers sort as floats do wherever those differ, and a row
/// is in the range of a lookup by its own values.
pub fn fuzz_rows(bytes: &[u8]) {
    cursors::fuzz_cursor(bytes);
    let (row, key) = (
        str::from_utf8(bytes).ok().and_then(Members::of),
        GrainKey::new("k").expect("this is a key"),
    );
    for kind in [Kind::Boolean, Kind::Number, Kind::Instant, Kind::Text] {
        let field = |name: &str, is_list| Field {
            name: name.to_owned(),
            kind,
            is_list,
        };
        let index = Index::new(vec![field("a", false), field("b", true)], false);
        if let Ok(asked) = parse_lookup(bytes) {
            let equals = Vec::from_iter(asked.equals.iter().flatten().map(|value| value.get()));
            let refusal = ranges::range(&index, &equals, &asked).err();
            assert!(refusal.is_none_or(|why| why.len() < 1000));
        }
        let Some((row, first)) = row.as_ref().and_then(|row| Some((row, row.get("a")?))) else {
            continue;
        };
        for values in index.values(row).unwrap_or_default() {
            let range = ranges::range(&index, &[first.get()], &Default::default());
            assert!(range.is_ok_and(|range| range.contains(&Entry::new(&values.bytes, &key).bytes)));
        }
    }
    let number = |json: &serde_json::value::RawValue| {
        let mut encoded = Vec::new();
        Kind::Number.encode(json.get(), &mut encoded)?;
        Some((json.get().parse::<f64>().ok()?, encoded))
    };
    let numbers = Vec::from_iter(row.iter().flat_map(|row| &row.0).filter_map(|(_, json)| number(json)));
    for pair in numbers.windows(2).filter(|pair| pair[0].0 != pair[1].0) {
        assert_eq!(pair[0].0 < pair[1].0, pair[0].1 < pair[1].1);
    }
}

//! Removes fields from a saved state, and counts the fields that are left.
//!
//! The formats are those of `docs/reference/states.md`. The input comes from a guest and may be anything. Besides the
//! result, which is no longer than the input by more than its name indexes, memory and depth are bounded.
//!
//! **Not here:** which fields may be removed (`undo`).

mod binary;
mod json;
mod selection;
#[cfg(test)]
mod tests;

use self::selection::Selection;
pub(super) use self::selection::{Census, Field};

/// A state without some of its fields.
pub(super) struct Stripped {
    pub(super) state: Vec<u8>,
    pub(super) census: Census,
}

/// `None` if the state is malformed or exceeds a limit.
pub(super) fn strip(state: &[u8], fields: &[Field]) -> Option<Stripped> {
    let mut selection = Selection::new(fields);
    let state = match state.first() {
        Some(0xff) => binary::strip(state, &mut selection)?,
        _ => json::strip(state, &mut selection)?,
    };
    let census = selection.into_census()?;
    Some(Stripped { state, census })
}

/// Fuzz target: panics if a stripped state is malformed, or still has something to strip.
pub fn fuzz_strip(bytes: &[u8]) {
    let paths = ["a", "b.a", "b.*.c", "*.d"].map(|path| Field::Path(path.to_owned()));
    let (class, name) = ("T".to_owned(), "e".to_owned());
    let fields = [&paths[..], &[Field::Member { class, name }]].concat();
    let Some(once) = strip(bytes, &fields) else { return };
    let twice = strip(&once.state, &fields).expect("a stripped state is well-formed");
    assert_eq!(once.state, twice.state);
    assert_eq!(twice.census.gained_since(&once.census), None);
    let is_json = |bytes| serde_json::from_slice::<serde_json::Value>(bytes).is_ok();
    assert!(!is_json(bytes) || is_json(&once.state));
}

//! Finds the fields of a saved state whose data is missing from the state that was loaded from it.
//!
//! The reader notes the keys that a type skipped, and those that serde buffered for `flatten`, `tag` or `untagged`, where
//! skipping cannot be observed. Such a key was dropped if the new state lacks it, unless its values turn up under a new
//! key, as they do after a rename with `alias`. Nulls and empty strings and collections are not data.
//!
//! **Not here:** whether a drop is allowed (`drops`).

use std::collections::HashSet;

use super::{Reader, Way};
use crate::form::digest::hash;
use crate::form::{FormError, body, tag};

/// Hashes of the keys whose values a type may not have kept.
pub(crate) type Unread = HashSet<u64>;

/// A key on the way to a value. Sequences add no step.
struct Step<'de> {
    /// Empty for a key that is not a string.
    name: &'de str,
    /// Whether the key names a field or variant rather than an entry of a map.
    is_field: bool,
    key: u64,
    /// A hash of all keys up to this one.
    place: u64,
}

/// Receives each path once without a value, and then with the hash of each value there.
type Visit<'a, 'de> = dyn FnMut(&[Step<'de>], Option<u64>) + 'a;

/// Calls `report` with the path of each value of `old` that `new` has lost. Keys of maps appear as `*`.
///
/// # Errors
/// When either state is malformed.
pub(crate) fn dropped(
    old: &[u8],
    new: &[u8],
    unread: &Unread,
    report: &mut dyn FnMut(&[&str]),
) -> Result<(), FormError> {
    let (mut kept, mut fields) = (HashSet::new(), HashSet::new());
    walk(new, &mut |path, _| {
        let Some(step) = path.last() else { return };
        kept.extend(unread.contains(&step.key).then_some(step.place));
        fields.extend(step.is_field.then_some(step.key));
    })?;
    let lost_at = |path: &[Step<'_>]| {
        let is_lost = |step: &Step<'_>| unread.contains(&step.key) && !kept.contains(&step.place);
        path.iter().position(is_lost)
    };
    let mut lost = HashSet::new();
    walk(old, &mut |path, value| {
        lost.extend(value.filter(|_| lost_at(path).is_some()));
    })?;
    if lost.is_empty() {
        return Ok(());
    }
    let mut old_places = HashSet::new();
    walk(old, &mut |path, _| {
        old_places.extend(path.last().map(|step| step.place))
    })?;
    walk(new, &mut |path, value| {
        if let (Some(step), Some(value)) = (path.last(), value)
            && !old_places.contains(&step.place)
        {
            lost.remove(&value);
        }
    })?;
    walk(old, &mut |path, value| {
        if let Some(end) = lost_at(path).filter(|_| value.is_some_and(|value| lost.contains(&value))) {
            // JSON and flattened structs do not mark their fields, so the new state's names count too.
            let labels = path[..end]
                .iter()
                .map(|step| match step.is_field || fields.contains(&step.key) {
                    true => step.name,
                    false => "*",
                });
            report(&labels.chain([path[end].name]).collect::<Vec<_>>());
        }
    })
}

/// Every key of a state, for when it is unknown which ones a type has read.
pub(crate) fn all_keys(state: &[u8]) -> Result<Unread, FormError> {
    let mut keys = Unread::new();
    walk(state, &mut |path, _| keys.extend(path.last().map(|step| step.key)))?;
    Ok(keys)
}

fn walk<'de>(state: &'de [u8], visit: &mut Visit<'_, 'de>) -> Result<(), FormError> {
    Reader::new(body(state)?, Way::Exact).walk(&mut Vec::new(), visit)
}

impl<'de> Reader<'de> {
    /// Notes that the value of the key that was just read may not be kept.
    pub(super) fn note_unread(&mut self) {
        if let Some(key) = self.last_text.take() {
            self.unread.insert(hash(0, key.as_bytes()));
        }
    }

    fn walk(&mut self, path: &mut Vec<Step<'de>>, visit: &mut Visit<'_, 'de>) -> Result<(), FormError> {
        match self.unwrap_some() {
            tag::SEQ => {
                for _ in 0..self.begin()? {
                    self.walk(path, visit)?;
                }
            }
            tag::MAP => {
                for _ in 0..self.begin()? {
                    let is_field = self.peek() == tag::NAME;
                    self.last_text = None;
                    let key = self.value_hash()?;
                    // A map's keys are data, even if its values are not.
                    visit(path, (!is_field).then_some(key));
                    self.walk_entry(key, is_field, path, visit)?;
                }
            }
            tag::VARIANT => {
                let name = self.begin_variant()?;
                self.walk_entry(hash(0, name.as_bytes()), true, path, visit)?;
            }
            _ => {
                let is_empty = matches!(self.rest, [tag::UNIT | tag::NONE, ..] | [tag::STR | tag::BYTES, 0, ..]);
                let value = self.value_hash()?;
                visit(path, (!is_empty).then_some(value));
                return Ok(());
            }
        }
        self.depth -= 1;
        Ok(())
    }

    fn walk_entry(
        &mut self,
        key: u64,
        is_field: bool,
        path: &mut Vec<Step<'de>>,
        visit: &mut Visit<'_, 'de>,
    ) -> Result<(), FormError> {
        let place = hash(path.last().map_or(0, |step| step.place), &key.to_le_bytes());
        path.push(Step {
            name: self.last_text.unwrap_or_default(),
            is_field,
            key,
            place,
        });
        visit(path, None);
        self.walk(path, visit)?;
        path.pop();
        Ok(())
    }

    fn value_hash(&mut self) -> Result<u64, FormError> {
        let mut parts = Vec::new();
        self.values(0, &mut parts)?;
        Ok(parts.into_iter().fold(0, u64::wrapping_add))
    }
}

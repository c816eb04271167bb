//! Reads a state whose type may have changed since it was written.
//!
//! Most types ask the reader for what they are. Others take any value: the buffers that serde fills first when it reads
//! a flattened field or an enum with `tag` or `untagged`. Nobody knows which types will read such a buffer. In three
//! places the form and JSON fill it differently, and each way is right for other types:
//!
//! | written | exactly | as JSON |
//! |---|---|---|
//! | `Some(None)`, `Some(())` | `Some` of nothing | nothing |
//! | a map's key that is a number or a `bool` | that | its text |
//! | bytes | bytes | a sequence |
//!
//! A type that finds the wrong one fails or, worse, goes on silently: a flattened `Option` is `None`, an `untagged`
//! enum is its next variant. So a state with such a value is read exactly, written again, and compared with the
//! original. If nothing is lost, the exact way is right. Else JSON's way is tried. If both ways lose something, and
//! JSON's keeps a value that the other loses, neither is known to be right. The grain then stays as it is.
//!
//! **Not here:** a state on its way into a migration: the type that wrote the state reads it (`read`).

use serde::{Serialize, de::DeserializeOwned};

use super::reader::{Way, values};
use super::{FormError, Unread, read_by, write};

const LOST: &str = "data would be lost: a `Some(None)`, non-string map key or byte string changed type inside a \
 flattened field or an enum with `tag` or `untagged`. Write a migration to convert it";

/// Reads a state, whatever type has written it.
///
/// # Errors
/// When the bytes are no `T`, or when a `T` would lose a value that another reading keeps.
pub(crate) fn read_changed<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, FormError> {
    read_changed_noting(bytes, &mut Unread::new())
}

/// Like [`read_changed`], and adds the keys that the type may not have kept to `unread`.
pub(crate) fn read_changed_noting<T: Serialize + DeserializeOwned>(
    bytes: &[u8],
    unread: &mut Unread,
) -> Result<T, FormError> {
    let (exact, had_choice) = read_by::<T>(bytes, Way::Exact, unread)?;
    if !had_choice {
        return exact;
    }
    let written = values(bytes)?;
    let weigh = |state: T| {
        let lost = missing(&written, &values(&write(&state)?)?);
        Ok((state, lost))
    };
    let exact = exact.and_then(weigh);
    if matches!(&exact, Ok((_, lost)) if lost.is_empty()) {
        return exact.map(|(state, _)| state);
    }
    let (as_json, _) = read_by::<T>(bytes, Way::Json, unread)?;
    match (exact, as_json.and_then(weigh)) {
        (_, Ok((state, lost))) if lost.is_empty() => Ok(state),
        (Ok((_, lost)), Ok((_, lost_as_json))) if !missing(&lost, &lost_as_json).is_empty() => {
            Err(FormError(LOST.to_owned()))
        }
        (exact, _) => exact.map(|(state, _)| state),
    }
}

/// The values that aren't among the others; both slices are sorted.
fn missing(values: &[u64], others: &[u64]) -> Vec<u64> {
    let mut others = others.iter().peekable();
    let is_missing = |value: &&u64| {
        while others.next_if(|other| other < value).is_some() {}
        others.next_if_eq(value).is_none()
    };
    values.iter().filter(is_missing).copied().collect()
}

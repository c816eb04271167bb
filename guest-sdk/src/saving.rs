//! A grain's state on its way to another revision: written, and read back to see that nothing is lost.
//!
//! The form may be unable to hold the whole state (JSON has no NaN), or a type may read something else than it writes.
//! Either would change values silently, so then the grain stays where it is.
//!
//! **Not here:** which form the other revision reads (the host knows), the way in (`saved`).

use std::fmt::{self, Display};
use std::rc::Rc;

use serde::Serialize;
use serde::de::{DeserializeOwned, Error};

use crate::form::{self, FormError, RoundTrip};
use crate::saved::SavedState;
use crate::{Fault, Grain};

/// The code of a fault whose `error` holds a state that changes in a round trip; see docs/reference/states.md.
const UNVERIFIED: &str = "unverified_state";

/// How a type's states are saved and loaded. `#[grain]` takes all of it from here, so a type without `Serialize` or
/// `Deserialize` gives one error, not one for each use.
pub struct Passage<G> {
    /// Writes the state in the form that loses nothing, or fails.
    pub(crate) form: fn(&G) -> Result<Vec<u8>, Fault>,
    /// Writes the state as JSON, or fails.
    pub(crate) json: fn(&G) -> Result<Vec<u8>, Fault>,
    /// Writes the state without verifying it.
    pub(crate) copy: fn(&G) -> Result<Vec<u8>, FormError>,
    /// Finds the fields that the state leaves out when it is written.
    pub(crate) omitted: fn(&G) -> Result<form::Omitted, FormError>,
    /// Reads a state that another revision saved.
    pub(crate) read: fn(&SavedState) -> Result<G, String>,
}

impl<G> fmt::Debug for Passage<G> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Passage").finish_non_exhaustive()
    }
}

impl<G: Grain + Serialize + DeserializeOwned> Passage<G> {
    pub(crate) const fn new() -> Self {
        Self {
            form,
            json,
            copy: form::write,
            omitted: form::omitted,
            read: |saved| saved.read(form::read_changed_noting),
        }
    }
}

/// The state in the form that loses nothing.
///
/// # Errors
/// When the type doesn't read back what it writes.
fn form<G: Grain + Serialize + DeserializeOwned>(state: &G) -> Result<Vec<u8>, Fault> {
    let mut bytes = form::write(state).map_err(|error| unwritten::<G>("cannot be serialized", &error))?;
    // The state that is read back needs the spare room.
    bytes.shrink_to_fit();
    let shared = Rc::new(bytes);
    let decode = || form::read_changed(&shared);
    let outcome = round_trip(state, (shared.len(), Some(&shared)), &decode, "its serialized form")?;
    let bytes = Rc::unwrap_or_clone(shared);
    match outcome {
        RoundTrip::Same => Ok(bytes),
        RoundTrip::Changed(field) => {
            let why = "its serialized form: `Serialize` and `Deserialize` disagree. To accept what is serialized, \
                       deploy a revision with `#[grain(skip_save_check)]`";
            Err(Fault {
                error: Some(bytes),
                code: Some(UNVERIFIED.to_owned()),
                ..changed::<G>(field, why)
            })
        }
    }
}

/// The state as JSON, for revisions that read nothing else.
///
/// # Errors
/// When JSON can't hold the whole state, or the type doesn't read back what it writes.
fn json<G: Grain + Serialize + DeserializeOwned>(state: &G) -> Result<Vec<u8>, Fault> {
    let json = serde_json::to_vec(state).map_err(|error| unwritten::<G>("cannot be serialized as JSON", &error))?;
    let decode = || serde_json::from_slice(&json).map_err(FormError::custom);
    let RoundTrip::Changed(field) = round_trip(state, (json.len(), None), &decode, "its JSON")? else {
        return Ok(json);
    };
    // JSON is to blame only if the lossless format passes.
    Err(match form(state) {
        Err(fault) if fault.error.is_some() => Fault {
            error: Some(json),
            ..fault
        },
        _ => changed::<G>(field, "its JSON, which cannot represent NaN, infinity or `Some(None)`"),
    })
}

fn round_trip<G: Grain + Serialize>(
    state: &G,
    (len, form): (usize, Option<&Rc<Vec<u8>>>),
    decode: &dyn Fn() -> Result<G, FormError>,
    what: &str,
) -> Result<RoundTrip, Fault> {
    form::round_trip(state, len, form, decode)
        .map_err(|error| unwritten::<G>(&format!("cannot be deserialized from {what}"), &error))
}

fn changed<G: Grain>(field: Option<&str>, why: &str) -> Fault {
    let place = match field {
        Some(field) => format!("`{field}` in the state of `{}`", G::NAME),
        None => format!("the state of `{}`", G::NAME),
    };
    Fault::state(format!("{place} would change when deserialized from {why}"))
}

fn unwritten<G: Grain>(how: &str, error: &dyn Display) -> Fault {
    Fault::state(format!("the state of `{}` {how}: {error}", G::NAME))
}

//! A grain's state on its way to another revision: written, and read back to see that nothing is lost.
//!
//! The form may be unable to hold the whole state (JSON has no NaN), or a type may read something else than it writes.
//! Either would change values silently, so then the grain stays where it is.
//!
//! **Not here:** which form the other revision reads (the host knows), the way in (`saved`).

use std::fmt::{self, Display};

use serde::{Serialize, de::DeserializeOwned};

use crate::form::{self, Digest};
use crate::saved::SavedState;
use crate::{Fault, Grain};

/// How a type's states are saved and loaded. `#[grain]` takes all of it from here, so a type without `Serialize` or
/// `Deserialize` gives one error, not one for each use.
pub struct Passage<G> {
    /// Writes the state in the form that loses nothing, or fails.
    pub(crate) form: fn(&G) -> Result<Vec<u8>, Fault>,
    /// Writes the state as JSON, or fails.
    pub(crate) json: fn(&G) -> Result<Vec<u8>, Fault>,
    /// Writes the state as it is, for a test's host with the same code.
    #[cfg(not(target_arch = "wasm32"))]
    pub(crate) copy: fn(&G) -> Result<Vec<u8>, form::FormError>,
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
            #[cfg(not(target_arch = "wasm32"))]
            copy: form::write,
            read: |saved| saved.read(form::read_changed),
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
    compare(state, form::read_changed(&bytes), "its serialized form", "")?;
    Ok(bytes)
}

/// The state as JSON, for revisions that read nothing else.
///
/// # Errors
/// When JSON can't hold the whole state, or the type doesn't read back what it writes.
fn json<G: Grain + Serialize + DeserializeOwned>(state: &G) -> Result<Vec<u8>, Fault> {
    let json = serde_json::to_vec(state).map_err(|error| unwritten::<G>("cannot be serialized as JSON", &error))?;
    compare(
        state,
        serde_json::from_slice(&json),
        "its JSON",
        "; the other revision reads only JSON, which cannot represent NaN, infinity or `Some(None)`",
    )?;
    Ok(json)
}

fn compare<G: Grain + Serialize, E: Display>(
    state: &G,
    back: Result<G, E>,
    what: &str,
    advice: &str,
) -> Result<(), Fault> {
    let back = back.map_err(|error| unwritten::<G>(&format!("cannot be deserialized from {what}"), &error))?;
    let digest = |state: &G| form::digest(state).map_err(|error| unwritten::<G>("can't be compared", &error));
    let (before, after) = (digest(state)?, digest(&back)?);
    if before == after {
        return Ok(());
    }
    Err(changed::<G>(&before, &after, what, advice))
}

fn changed<G: Grain>(before: &Digest, after: &Digest, what: &str, advice: &str) -> Fault {
    let place = match before.difference(after) {
        Some(field) => format!("`{field}` in the state of `{}`", G::NAME),
        None => format!("the state of `{}`", G::NAME),
    };
    Fault::state(format!("{place} would change when deserialized from {what}{advice}"))
}

fn unwritten<G: Grain>(how: &str, error: &dyn Display) -> Fault {
    Fault::state(format!("the state of `{}` {how}: {error}", G::NAME))
}

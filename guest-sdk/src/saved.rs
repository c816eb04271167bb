//! A state that another revision saved, on its way into this one: `#[grain(version = N, migrate = ...)]`.
//!
//! Saved states describe themselves, in the SDK's own form as in JSON: fields go by name, and a type passes over
//! unknown ones.
//!
//! **Not here:** when a grain is upgraded, and what becomes of one that can't be (the host).

use std::fmt;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use serde::de::DeserializeOwned;

use crate::form::{self, FormError, Unread};
use crate::{Fault, FaultKind, Grain, MethodError};

/// The serialized state of another revision, as the input of a [migration](macro@crate::grain#migrations).
///
/// Take a `SavedState` instead of the old state type to handle several versions in one function, or to get the grain's
/// key:
///
/// ```
/// use granary_sdk::prelude::*;
///
/// #[derive(Serialize, Deserialize, Default)]
/// pub struct Counter {
///     total: i64,
///     adds: u64,
/// }
///
/// /// The counter as it was up to version 2.
/// #[derive(Deserialize)]
/// struct OldCounter {
///     value: i64,
/// }
///
/// #[grain(version = 3, migrate = Self::migrate)]
/// impl Counter {
///     fn migrate(saved: SavedState) -> Result<Self, StateError> {
///         match saved.version() {
///             1 | 2 => Ok(Self { total: saved.decode::<OldCounter>()?.value, adds: 0 }),
///             _ => Err(saved.unknown()),
///         }
///     }
///
///     #[read]
///     pub fn get(&self) -> i64 {
///         self.total
///     }
/// }
///
/// let counter: Counter = granary_sdk::testing::load(2, r#"{"value": 5}"#).unwrap();
/// assert_eq!(counter.get(), 5);
/// ```
#[derive(Debug, Clone)]
pub struct SavedState {
    version: u32,
    key: String,
    encoded: Arc<Encoded>,
}

/// A state's bytes. They outlive the migration that consumes the [`SavedState`], to be compared with its result.
#[derive(Debug)]
pub(crate) struct Encoded {
    bytes: Vec<u8>,
    /// The keys that no decoding so far is known to have kept; `None` before the first.
    unread: Mutex<Option<Unread>>,
    /// Binary `bytes` converted to JSON, on first use.
    json: OnceLock<Vec<u8>>,
}

impl Encoded {
    pub(crate) const fn new(bytes: Vec<u8>) -> Self {
        Self {
            bytes,
            unread: Mutex::new(None),
            json: OnceLock::new(),
        }
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Runs `read` on the state in the binary format, converting JSON first.
    pub(crate) fn with_binary<T>(&self, read: impl FnOnce(&[u8]) -> Result<T, FormError>) -> Result<T, FormError> {
        if form::is_form(&self.bytes) {
            read(&self.bytes)
        } else {
            read(&Self::new(form::from_json(&self.bytes)?).bytes)
        }
    }

    pub(crate) fn take_unread(&self) -> Unread {
        let mut unread = self.unread.lock().unwrap_or_else(PoisonError::into_inner);
        unread.take().unwrap_or_default()
    }

    /// A migration may decode the state as several types, each of which reads a part.
    fn note_unread(&self, mut keys: Unread) {
        let mut unread = self.unread.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(before) = &*unread {
            keys.retain(|key| before.contains(key));
        }
        *unread = Some(keys);
    }
}

impl Eq for SavedState {}

impl PartialEq for SavedState {
    fn eq(&self, other: &Self) -> bool {
        self.version == other.version && self.key == other.key && self.bytes() == other.bytes()
    }
}

impl SavedState {
    pub(crate) fn new(version: u32, key: &str, encoded: Arc<Encoded>) -> Self {
        Self {
            version,
            key: key.to_owned(),
            encoded,
        }
    }

    /// Returns the state version of the revision that saved the state.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// Returns the grain's key.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Returns the state as it was saved: either UTF-8 JSON, or the SDK's binary format (`docs/reference/states.md`),
    /// whose first byte is 255.
    pub fn bytes(&self) -> &[u8] {
        &self.encoded.bytes
    }

    /// Returns the state as UTF-8 JSON, converted if it was saved in the binary format.
    ///
    /// As with `serde_json`, NaN, infinity and `Some(None)` become `null`. [`decode`](Self::decode) preserves them.
    ///
    /// # Panics
    /// If the state cannot be converted, for example a map with tuple keys. The grain stays on its old revision.
    pub fn json(&self) -> &[u8] {
        if !form::is_form(self.bytes()) {
            return self.bytes();
        }
        self.encoded.json.get_or_init(|| {
            form::to_json(self.bytes())
                .unwrap_or_else(|error| panic!("cannot convert the saved state to JSON: {error}; use `decode`"))
        })
    }

    /// Deserializes the state as `T`, usually the state type of the old version. Fields that `T` lacks are skipped.
    ///
    /// # Errors
    /// If the state does not match `T`.
    pub fn decode<T: DeserializeOwned>(&self) -> Result<T, StateError> {
        self.read(form::read_noting).map_err(|reason| StateError {
            version: self.version,
            reason: Some(reason),
        })
    }

    /// Reads the state by `read_form`, or as JSON.
    pub(crate) fn read<T: DeserializeOwned>(
        &self,
        read_form: fn(&[u8], &mut Unread) -> Result<T, FormError>,
    ) -> Result<T, String> {
        let mut unread = Unread::new();
        let decoded = self.encoded.with_binary(|bytes| read_form(bytes, &mut unread));
        let state = if form::is_form(self.bytes()) {
            decoded.map_err(|error| error.to_string())?
        } else {
            // `serde_json` does not say which keys a type skips, so the converted state was read only to find those.
            let is_noted = decoded.map(drop).is_ok();
            let state = serde_json::from_slice(self.bytes()).map_err(|error| error.to_string())?;
            if !is_noted {
                // The type reads only real JSON, so any key may have been skipped.
                unread = self.encoded.with_binary(form::all_keys).unwrap_or_default();
            }
            state
        };
        self.encoded.note_unread(unread);
        Ok(state)
    }

    /// Creates the error for a migration to return when it does not handle this version.
    pub fn unknown(&self) -> StateError {
        StateError {
            version: self.version,
            reason: None,
        }
    }
}

impl Drop for Encoded {
    /// Freed memory is still the grain's, and would be stored with its new state. Zeros take no room there.
    fn drop(&mut self) {
        self.bytes.fill(0);
        std::hint::black_box(&self.bytes);
        if let Some(json) = self.json.get_mut() {
            json.fill(0);
            std::hint::black_box(json);
        }
    }
}

/// The error of a migration: the saved state cannot be decoded, or its version is unknown. See [`SavedState`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateError {
    version: u32,
    /// `None` when nothing here knows the version.
    reason: Option<String>,
}

impl fmt::Display for StateError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let version = self.version;
        match &self.reason {
            None => write!(formatter, "no migration handles state version {version}"),
            Some(reason) => write!(formatter, "cannot decode state version {version}: {reason}"),
        }
    }
}

impl std::error::Error for StateError {}

impl From<StateError> for String {
    fn from(error: StateError) -> Self {
        error.to_string()
    }
}

impl MethodError for StateError {
    type Callee = String;

    fn fault(&self) -> Fault {
        Fault::state(self.to_string())
    }
}

/// Types that a migration may take: the type that an older version had, or a [`SavedState`].
///
/// ```compile_fail,E0277
/// use granary_sdk::prelude::*;
/// #[derive(Default, Serialize, Deserialize)]
/// pub struct Counter { total: i64 }
/// pub struct NotSaved { value: i64 }
/// #[grain(version = 2, migrate = from_v1)]
/// impl Counter { #[read] pub fn get(&self) -> i64 { self.total } }
/// fn from_v1(old: NotSaved) -> Counter { Counter { total: old.value } }
/// ```
#[diagnostic::on_unimplemented(
    message = "a migration can't take a `{Self}`",
    label = "expected the old state type, which must implement `Deserialize`, or `SavedState`"
)]
#[doc(hidden)]
pub trait FromSaved: Sized {
    /// Whether a migration that takes this type has to be told which version it is for.
    const IS_ONE_VERSION: bool;

    fn from_saved(saved: SavedState) -> Result<Self, StateError>;
}

impl<T: DeserializeOwned> FromSaved for T {
    const IS_ONE_VERSION: bool = true;

    fn from_saved(saved: SavedState) -> Result<Self, StateError> {
        saved.decode()
    }
}

impl FromSaved for SavedState {
    const IS_ONE_VERSION: bool = false;

    fn from_saved(saved: SavedState) -> Result<Self, StateError> {
        Ok(saved)
    }
}

/// Types that a migration may return: the grain's new state, or a `Result` with it.
///
/// ```compile_fail,E0277
/// use granary_sdk::prelude::*;
/// #[derive(Default, Serialize, Deserialize)]
/// pub struct Counter { total: i64 }
/// #[grain(version = 2, migrate = from_v1)]
/// impl Counter { #[read] pub fn get(&self) -> i64 { self.total } }
/// fn from_v1(old: i64) -> Option<Counter> { Some(Counter { total: old }) }
/// ```
#[diagnostic::on_unimplemented(
    message = "a migration of `{G}` can't return a `{Self}`",
    label = "expected `{G}`, or `Result<{G}, E>` where `E` is a `GrainError`, `StateError` or `String`"
)]
#[doc(hidden)]
pub trait Migrated<G> {
    fn migrated(self) -> Result<G, Fault>;
}

impl<G: Grain> Migrated<G> for G {
    fn migrated(self) -> Result<G, Fault> {
        Ok(self)
    }
}

impl<G: Grain, E: MethodError> Migrated<G> for Result<G, E> {
    fn migrated(self) -> Result<G, Fault> {
        self.map_err(|error| error.fault())
    }
}

/// `migrate(1 => path)`: a migration from one version.
#[doc(hidden)]
pub fn migrate_one<G: Grain, A: FromSaved, R: Migrated<G>>(
    migration: impl FnOnce(A) -> R,
    saved: SavedState,
) -> Result<G, Fault> {
    let old = A::from_saved(saved).map_err(|error| error.fault())?;
    migration(old).migrated()
}

/// `migrate = path`: a migration from every older version if it takes a [`SavedState`], else from the version before.
#[doc(hidden)]
pub fn migrate_older<G: Grain, A: FromSaved, R: Migrated<G>>(
    migration: impl FnOnce(A) -> R,
    saved: SavedState,
) -> Result<G, Fault> {
    if saved.version > G::VERSION {
        return read_as_it_is(&saved);
    }
    if A::IS_ONE_VERSION && saved.version + 1 != G::VERSION {
        return Err(no_migration::<G>(&saved, &[G::VERSION.saturating_sub(1)]));
    }
    migrate_one(migration, saved)
}

/// For versions without a migration. A newer state is read as far as this type understands it. An older one is refused,
/// since it would be read by chance.
#[doc(hidden)]
pub fn migrate_other<G: Grain>(saved: &SavedState, known: &[u32]) -> Result<G, Fault> {
    if saved.version > G::VERSION {
        read_as_it_is(saved)
    } else {
        Err(no_migration::<G>(saved, known))
    }
}

/// Reads a state by its fields' names, whatever its version is.
pub(crate) fn read_as_it_is<G: Grain>(saved: &SavedState) -> Result<G, Fault> {
    (G::passage().read)(saved).map_err(|error| {
        let (name, own, version) = (G::NAME, G::VERSION, saved.version);
        let advice = match own.cmp(&version) {
            std::cmp::Ordering::Less => {
                "this revision is older than the one that saved the state. Deploy one that can read it: use \
                 `#[serde(alias = \"...\")]` for a renamed field, or `migrate(...)` with that version"
            }
            std::cmp::Ordering::Equal => {
                "the state type has changed: add `#[serde(default)]` to new fields, or use `#[grain(version = ..., \
                 migrate = ...)]` for other changes"
            }
            std::cmp::Ordering::Greater => {
                "add `#[serde(default)]` to new fields, or use `migrate = ...` for other changes"
            }
        };
        Fault::state(format!(
            "`{name}` (state version {own}) cannot load a state of version {version}: {error}; {advice}"
        ))
    })
}

fn no_migration<G: Grain>(saved: &SavedState, known: &[u32]) -> Fault {
    let known: Vec<String> = known.iter().map(u32::to_string).collect();
    Fault::state(format!(
        "`{}` (state version {}) has no migration from version {}, only from {}: add it to \
         `#[grain(version = {}, migrate({} => ...))]`",
        G::NAME,
        G::VERSION,
        saved.version,
        known.join(", "),
        G::VERSION,
        saved.version,
    ))
}

impl Fault {
    /// A state that can't be taken over.
    pub(crate) fn state(message: String) -> Self {
        Self {
            kind: FaultKind::GuestError,
            message,
            error: None,
            status: None,
            code: None,
        }
    }
}

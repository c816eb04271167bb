//! The interface between `#[grain]` and the crate `granary-client`, which is its only user.
//!
//! The macro generates a type with a grain's public methods, and one with its indexes. Both are generic over a backend,
//! so that the SDK needs no HTTP client.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::call::CallTo;
use crate::rows::{Count, Page};
use crate::{Call, CalleeError, Grain, RawCall, finite};

/// The kind of a `#[read]` method.
#[derive(Debug, Clone, Copy)]
pub enum Read {}

/// The kind of a method that may change its grain.
#[derive(Debug, Clone, Copy)]
pub enum Write {}

/// The kind of a `#[task]` method.
#[derive(Debug, Clone, Copy)]
pub enum Task {}

/// One grain, as a client reaches it.
pub trait Backend {
    /// What a method of the kind `K` returns.
    type Request<T, E, K>;

    /// The grain.
    fn target(&self) -> &CallTo;

    /// Takes a call, with the names of its arguments.
    fn request<T, E, K>(&self, call: Call<T, E>, names: &'static [&'static str]) -> Self::Request<T, E, K>;
}

/// A client, for lookups.
pub trait Finder {
    /// A lookup whose rows have the type `R`.
    type Lookup<R>;

    /// Starts a lookup.
    fn lookup<R>(self, grain_type: &str, index: &str) -> Self::Lookup<R>;
}

/// A grain type whose indexes a client can search. `#[row]` implements it.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no row",
    label = "expected a grain type with a `#[row]` method"
)]
pub trait RemoteIndexes: Grain {
    /// Has a method for each index.
    type Indexes<F>;

    /// Creates it.
    fn indexes<F>(finder: F) -> Self::Indexes<F>;
}

/// The target of a client's calls.
pub fn target<G: Grain>(key: String) -> CallTo {
    CallTo::new::<G>(key)
}

/// Returns a call with its arguments as JSON, and why they cannot be sent, if so.
pub fn encoded<T, E>(call: Call<T, E>) -> (RawCall, Option<String>) {
    call.into_parts()
}

/// Serializes a value.
///
/// # Errors
/// If it has no JSON form, which includes NaN and infinity.
pub fn to_json(value: &(impl Serialize + ?Sized)) -> serde_json::Result<Vec<u8>> {
    finite::to_json(value)
}

/// Decodes a method's error value.
///
/// # Errors
/// If the JSON is not an `E`.
pub fn guest_error<E: CalleeError>(json: &[u8], message: &str) -> serde_json::Result<E> {
    E::read(json, message)
}

/// Decodes the response to a lookup.
///
/// # Errors
/// A message that names the row that is not an `R`.
pub fn page<R: DeserializeOwned>(json: &[u8]) -> Result<Page<R>, String> {
    Page::decode(crate::testing::read_page(json)?, "client")
}

/// Decodes the response to a count.
///
/// # Errors
/// A message that says what is wrong with it.
pub fn count(json: &[u8]) -> Result<Count, String> {
    crate::testing::read_count(json).map(Count::decode)
}

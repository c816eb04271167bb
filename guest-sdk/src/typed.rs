//! Finds out what the types in a method's signature are: `#[grain]` sees words only, and a word may be an alias.
//!
//! The language's own rule decides: a method that a type has itself comes before one that a trait gives it. So an
//! `Option` under any name answers for itself, and all other types answer by the trait. A mistaken type gets a method
//! that can't be called, and the compiler's error has a text for people.

use std::marker::PhantomData;

use schemars::generate::Contract;
use schemars::{JsonSchema, Schema};
use serde::{Deserializer, Serialize, Serializer, de::DeserializeOwned};

use crate::args::Args;
use crate::call::CallTo;
use crate::describe::schema;
use crate::saving::Passage;
use crate::{Call, CallError, CalleeError, Context, Fault, Grain, MethodError, reply};

/// Stands for a type of which no value is at hand.
#[derive(Debug)]
pub struct Typed<T>(PhantomData<fn() -> T>);

impl<T> Typed<T> {
    pub const fn new() -> Self {
        Self(PhantomData)
    }
}

impl<T> Default for Typed<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T: JsonSchema + Serialize + DeserializeOwned> Typed<T> {
    /// The schema of a value that a grain reads.
    pub fn schema_read(&self) -> Schema {
        schema::<T>(Contract::Deserialize)
    }

    /// The schema of a value that a grain writes.
    pub fn schema_written(&self) -> Schema {
        schema::<T>(Contract::Serialize)
    }
}

impl<T: DeserializeOwned> Typed<T> {
    /// Takes the next argument.
    ///
    /// # Errors
    /// As [`Args::take`].
    pub fn take<const N: usize>(&self, args: &mut Args<'_, N>) -> Result<T, Fault> {
        args.take()
    }
}

impl<T: DeserializeOwned, E: CalleeError> Typed<Call<T, E>> {
    /// Makes a call.
    ///
    /// # Errors
    /// As [`Context::run`].
    pub fn run(&self, ctx: &Context, call: Call<T, E>) -> Result<T, CallError<E>> {
        ctx.run(call)
    }
}

impl<T: Serialize> Typed<T> {
    /// A method's value as JSON.
    ///
    /// # Errors
    /// Never.
    pub fn reply(&self, method: &str, value: &T) -> Result<Vec<u8>, Fault> {
        reply::reply(method, value)
    }

    /// Prepares a call with these arguments.
    pub fn call<R, E>(&self, to: &CallTo, method: &str, args: &T) -> Call<R, E> {
        to.call(method, args)
    }
}

impl<T: Serialize, E: MethodError> Typed<Result<T, E>> {
    /// A method's `Result` as JSON.
    ///
    /// # Errors
    /// The method's own error.
    pub fn reply_result(&self, method: &str, result: Result<T, E>) -> Result<Vec<u8>, Fault> {
        reply::reply_result(method, result)
    }
}

impl<G: Grain + Serialize + DeserializeOwned> Typed<G> {
    /// How the grain's states are saved and loaded.
    pub const fn passage(&self) -> Passage<G> {
        Passage::new()
    }
}

/// Grains whose state can't be saved, which is a mistake.
pub trait NotSaved<G> {
    fn passage(&self) -> Passage<G>
    where
        G: Saved;
}

/// Carries the text for a state that can't be saved. Nothing implements this.
#[diagnostic::on_unimplemented(
    message = "`{Self}` must be serializable to be a grain's state",
    label = "missing `Serialize` or `Deserialize`",
    note = "derive them: `#[derive(Serialize, Deserialize)]`"
)]
pub trait Saved {}

impl<G> NotSaved<G> for Typed<G> {
    fn passage(&self) -> Passage<G>
    where
        G: Saved,
    {
        unreachable!("this isn't compiled")
    }
}

impl<G: Grain + Default> Typed<G> {
    /// The state of a grain that has never been called.
    pub fn first_state(&self) -> G {
        G::default()
    }
}

/// Grains that have neither `Default` nor `activate`, which is a mistake.
pub trait NoFirstState<G> {
    fn first_state(&self) -> G
    where
        G: FirstState;
}

/// Carries the text for a grain without a first state. Nothing implements this.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no initial state for a new grain",
    label = "missing `Default`",
    note = "derive it: `#[derive(Default)]`, or write `fn activate(ctx: &Context) -> Self` in the `#[grain]` block"
)]
pub trait FirstState {}

impl<G> NoFirstState<G> for Typed<G> {
    fn first_state(&self) -> G
    where
        G: FirstState,
    {
        unreachable!("this isn't compiled")
    }
}

/// Stands in for the functions that serde's derive makes, without a second error: the derive has given one.
pub trait Underived {
    fn serialize<T, S: Serializer>(_: &T, _: S) -> Result<S::Ok, S::Error> {
        unreachable!("this isn't compiled")
    }

    fn deserialize<'de, T, D: Deserializer<'de>>(_: D) -> Result<T, D::Error> {
        unreachable!("this isn't compiled")
    }
}

impl<T> Underived for T {}

/// Types that can't be sent, each of which is a mistake.
pub trait NotSent<T> {
    fn schema_read(&self) -> Schema
    where
        T: Sent;

    fn schema_written(&self) -> Schema
    where
        T: Sent;
}

/// Carries the text for a value that can't be sent. Nothing implements this.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be an argument or return type of a grain method",
    label = "missing `Serialize`, `Deserialize` or `JsonSchema`",
    note = "derive them: `#[derive(Serialize, Deserialize, JsonSchema)]`",
    note = "for types of uuid, chrono, jiff 1 or rust_decimal, enable granary-sdk's feature `uuid`, `chrono`, `jiff` \
     or `decimal`",
    note = "for a type from another crate, define your own type with the same fields"
)]
pub trait Sent {}

impl<T> NotSent<T> for Typed<T> {
    fn schema_read(&self) -> Schema
    where
        T: Sent,
    {
        Schema::default()
    }

    fn schema_written(&self) -> Schema
    where
        T: Sent,
    {
        Schema::default()
    }
}

/// Stands in for types that can't be sent, without a second error: [`NotSent`] has given one.
pub trait Mistaken<T> {
    fn take<const N: usize>(&self, _: &mut Args<'_, N>) -> Result<T, Fault> {
        unreachable!("this isn't compiled")
    }

    fn reply(&self, _: &str, _: &T) -> Result<Vec<u8>, Fault> {
        unreachable!("this isn't compiled")
    }

    fn call<R, E>(&self, _: &CallTo, _: &str, _: &T) -> Call<R, E> {
        unreachable!("this isn't compiled")
    }

    fn reply_result(&self, _: &str, _: T) -> Result<Vec<u8>, Fault> {
        unreachable!("this isn't compiled")
    }
}

impl<T> Mistaken<T> for Typed<T> {}

/// Stands in for such calls, without a second error.
pub trait MistakenCall<T, E> {
    fn run(&self, _: &Context, _: Call<T, E>) -> Result<T, CallError<E>> {
        unreachable!("this isn't compiled")
    }
}

impl<T, E> MistakenCall<T, E> for Typed<Call<T, E>> {}

impl<T> Typed<Option<T>> {
    /// An argument that is an `Option` may be left out.
    pub const fn is_required(&self) -> bool {
        false
    }
}

/// Arguments that must be given: all but an `Option`.
pub trait Required {
    fn is_required(&self) -> bool {
        true
    }
}

impl<T> Required for Typed<T> {}

impl<T, E> Typed<Result<T, E>> {
    /// Refuses a `Result` that `#[grain]` has taken for a value.
    pub const fn is_value(&self)
    where
        Result<T, E>: SpelledOut,
    {
    }
}

/// Carries the text for a `Result` under another name. Nothing implements this.
#[diagnostic::on_unimplemented(
    message = "write `Result<T, E>` instead of a type alias: an aliased `Err` would reach callers as a successful \
     value",
    label = "this is `{Self}`"
)]
pub trait SpelledOut {}

/// All types that are no `Result`.
pub trait Value {
    fn is_value(&self) {}
}

impl<T> Value for Typed<T> {}

#[cfg(test)]
mod tests {
    use super::*;

    type Maybe = Option<u8>;

    #[test]
    fn an_option_under_another_name_may_be_left_out() {
        assert!(!Typed::<Maybe>::new().is_required());
        assert!(Typed::<u8>::new().is_required());
        assert!(Typed::<Vec<Option<u8>>>::new().is_required());
    }
}

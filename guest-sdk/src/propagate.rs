//! Lets `?` in a `#[grain]` block pass any callee's error to an error type that has `#[from] Call(CallError)`.
//!
//! A blanket `impl<E> From<CallError<E>>` would conflict with every such `From` that a guest already has. So `#[grain]`
//! passes the operand of `?` through `(&Operand::of(&result)).conversion().apply(result)`, and method resolution takes
//! the first of three candidates whose bounds hold. Only the second changes the operand, and only where `?` would not
//! compile otherwise.

use std::marker::PhantomData;

use crate::{CallError, GrainError};

/// Stands for an operand of type `R` in a function whose error type is `E`.
#[derive(Debug)]
pub struct Operand<R, E>(PhantomData<fn() -> (R, E)>);

impl<R, E> Operand<R, E> {
    pub const fn of(_: &R) -> Self {
        Self(PhantomData)
    }
}

/// First: `?` can convert the error as it is.
impl<T, S, E: From<S>> Operand<Result<T, S>, E> {
    pub const fn conversion(&self) -> Unchanged {
        Unchanged
    }
}

/// Second: `?` can convert the error once it is a plain `CallError`.
pub trait TypedCallError {
    fn conversion(&self) -> Untyped {
        Untyped
    }
}

impl<T, C: GrainError, E: From<CallError>> TypedCallError for Operand<Result<T, CallError<C>>, E> {}

/// Third: `?` reports the mistake in its own words.
pub trait AnyOperand {
    fn conversion(&self) -> Unchanged {
        Unchanged
    }
}

impl<R, E> AnyOperand for &Operand<R, E> {}

#[derive(Debug)]
pub struct Unchanged;

impl Unchanged {
    pub const fn apply<R>(self, operand: R) -> R {
        operand
    }
}

#[derive(Debug)]
pub struct Untyped;

impl Untyped {
    /// # Errors
    /// The operand's.
    pub fn apply<T, C: GrainError>(self, operand: Result<T, CallError<C>>) -> Result<T, CallError> {
        operand.map_err(CallError::from)
    }
}

//! What `#[grain]` inserts into the functions of an edition 2 block, so that the notes learn which error they return.

use std::any::type_name;

use super::{Noted, Notes};
use crate::effects::EffectError;
use crate::{CallError, Context};

/// A parameter whose type is called `Context`. A macro cannot tell whether that is the SDK's, so method resolution
/// does: the inherent `own` takes precedence over that of [`ForeignContext`].
#[derive(Debug)]
pub struct NamedContext<'a, T: ?Sized>(pub &'a T);

impl<'a> NamedContext<'a, Context> {
    /// The turn's context.
    pub fn own(self) -> Option<&'a Context> {
        Some(self.0)
    }
}

/// See [`NamedContext`].
pub trait ForeignContext: Sized {
    /// With this, the other hooks do nothing.
    fn own(self) -> Option<&'static Context> {
        None
    }
}

impl<T: ?Sized> ForeignContext for NamedContext<'_, T> {}

/// Called where a function returns an `Err(..)` that it wrote out.
pub fn own_error(ctx: Option<&Context>) {
    update(ctx, |notes| (notes.is_handled, notes.returned) = (true, None));
}

/// Called with a `Result` whose error a function converts and returns.
pub fn converted<T, E>(ctx: Option<&Context>, result: Result<T, E>) -> Result<T, E> {
    match is_failure::<E>() {
        true => result.hold_cause(ctx).then(|result| result),
        false => result,
    }
}

/// Inserted before a method of `Result` that runs other code while an error is on its way out of the function.
pub trait HoldCause<T, E> {
    /// Remembers the cause of the error, if there is one.
    fn hold_cause(self, ctx: Option<&Context>) -> Held<'_, T, E>;
}

impl<T, E> HoldCause<T, E> for Result<T, E> {
    fn hold_cause(self, ctx: Option<&Context>) -> Held<'_, T, E> {
        let mut cause = None;
        update(ctx.filter(|_| self.is_err()), |notes| {
            let last = notes.failures.back().filter(|_| is_failure::<E>());
            cause = notes.unhandled().or(last).cloned();
        });
        Held {
            result: self,
            ctx,
            cause,
        }
    }
}

/// A `Result` whose cause outlasts the calls in a method's argument, such as an audit.
#[derive(Debug)]
pub struct Held<'a, T, E> {
    result: Result<T, E>,
    ctx: Option<&'a Context>,
    cause: Option<Noted>,
}

impl<T, E> Held<'_, T, E> {
    /// As [`Result::map_err`].
    pub fn map_err<F, O: FnOnce(E) -> F>(self, op: O) -> Result<T, F> {
        self.then(|result| result.map_err(op))
    }

    /// As [`Result::inspect_err`].
    pub fn inspect_err<O: FnOnce(&E)>(self, op: O) -> Result<T, E> {
        self.then(|result| result.inspect_err(op))
    }

    /// As [`Result::and`].
    pub fn and<U>(self, other: Result<U, E>) -> Result<U, E> {
        self.then(|result| result.and(other))
    }

    fn then<R>(self, method: impl FnOnce(Result<T, E>) -> R) -> R {
        let value = method(self.result);
        if self.cause.is_some() {
            update(self.ctx, |notes| notes.returned = self.cause);
        }
        value
    }
}

/// Whether `E` is a `CallError` or an `EffectError`, or a reference to one. A trait could tell too, but would force an
/// error type that is not yet inferred, such as that of `text.parse()?`, to be one of those.
fn is_failure<E>() -> bool {
    let path = |name: &'static str| name.split('<').next()?.rsplit(['&', ' ']).next();
    [type_name::<CallError>(), type_name::<EffectError>()]
        .map(path)
        .contains(&path(type_name::<E>()))
}

/// The failure that occurred while a variable was initialized. `#[grain]` declares one for each stored `Result` that a
/// function returns.
#[derive(Debug, Default)]
pub struct StoredFailure {
    count_before: u64,
    failure: Option<Noted>,
}

impl StoredFailure {
    /// Called before the variable's `let`.
    pub fn begin(&mut self, ctx: Option<&Context>) {
        update(ctx, |notes| self.count_before = notes.count);
    }

    /// Called after the variable's `let`.
    pub fn end(&mut self, ctx: Option<&Context>) {
        update(ctx, |notes| {
            self.failure = notes.unhandled().filter(|_| notes.count != self.count_before).cloned();
        });
    }

    /// Called with the variable's value where the function returns its error.
    pub fn returned<T, E>(&self, ctx: Option<&Context>, result: Result<T, E>) -> Result<T, E> {
        if result.is_err() && self.failure.is_some() {
            update(ctx, |notes| notes.returned.clone_from(&self.failure));
        }
        result
    }
}

fn update(ctx: Option<&Context>, change: impl FnOnce(&mut Notes)) {
    if let Some(ctx) = ctx {
        ctx.causes.update(change);
    }
}

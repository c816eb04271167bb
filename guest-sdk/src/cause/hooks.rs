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
    if result.is_err() && is_failure::<E>() {
        returning::<E, ()>(ctx, || ());
    }
    result
}

/// Replaces the methods that run a closure on an error which the function then returns.
pub trait ReturnedResult<T, E> {
    /// As [`Result::map_err`].
    fn returned_map_err<F, O: FnOnce(E) -> F>(self, ctx: Option<&Context>, op: O) -> Result<T, F>;

    /// As [`Result::inspect_err`].
    fn returned_inspect_err<O: FnOnce(&E)>(self, ctx: Option<&Context>, op: O) -> Result<T, E>;
}

impl<T, E> ReturnedResult<T, E> for Result<T, E> {
    fn returned_map_err<F, O: FnOnce(E) -> F>(self, ctx: Option<&Context>, op: O) -> Result<T, F> {
        self.map_err(|error| returning::<E, F>(ctx, || op(error)))
    }

    fn returned_inspect_err<O: FnOnce(&E)>(self, ctx: Option<&Context>, op: O) -> Result<T, E> {
        self.inspect_err(|error| returning::<E, ()>(ctx, || op(error)))
    }
}

/// Notes the cause of an `E` that is being returned. The calls of `meanwhile`, such as an audit, do not handle it.
fn returning<E, R>(ctx: Option<&Context>, meanwhile: impl FnOnce() -> R) -> R {
    let mut cause = None;
    update(ctx, |notes| {
        let last = notes.failures.back().filter(|_| is_failure::<E>());
        cause = notes.unhandled().or(last).cloned();
    });
    let value = meanwhile();
    if cause.is_some() {
        update(ctx, |notes| notes.returned = cause);
    }
    value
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

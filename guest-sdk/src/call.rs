//! Calls of other grains: prepared ones, raw ones, and how a reply is read.

use std::marker::PhantomData;

use serde::{Serialize, de::DeserializeOwned};

use crate::current_turn;
use crate::error::{Committed, ROLLED_BACK};
use crate::finite;
use crate::{AnyError, CallError, CalleeError, Context, Grain};

/// An untyped call whose arguments are already encoded. Convert it to a [`Call`] to run it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RawCall {
    /// The callee's grain type.
    pub grain_type: String,
    /// The callee's key.
    pub key: String,
    /// The method's name.
    pub method: String,
    /// A UTF-8 JSON array with one value for each parameter.
    pub args: Vec<u8>,
}

/// Why a call gave no value, before anybody has read the callee's error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) code: String,
    pub(crate) message: String,
    pub(crate) error: Option<Vec<u8>>,
}

impl Failure {
    pub(crate) fn committed(&self) -> Committed {
        match &*self.code {
            "guest_error" if self.message.starts_with(ROLLED_BACK) => Committed::No,
            "guest_error" => Committed::Yes,
            code => Committed::of_failure(code, &self.message),
        }
    }

    pub(crate) fn read<E: CalleeError>(self) -> CallError<E> {
        let Self { code, message, error } = self;
        if code != CallError::<E>::GUEST_ERROR {
            return CallError::Failed { code, message };
        }
        let json = error.as_deref().unwrap_or(b"null");
        let (committed, message) = match message.strip_prefix(ROLLED_BACK) {
            Some(message) => (Committed::No, message),
            None => (Committed::Yes, &*message),
        };
        match E::read(json, message) {
            Ok(error) => {
                current_turn::note_guest_error(committed);
                CallError::Guest(error)
            }
            Err(unreadable) => CallError::bad_reply(format!(
                "the callee's error does not match the type this grain was compiled with ({unreadable}): {message}"
            )),
        }
    }
}

/// A prepared call to a method that returns `T` or the application error `E`.
///
/// [`Context::prepare`] creates one for a known grain type, and [`Call::new`] for any type. Nothing happens until it is
/// passed to [`Context::run`], [`Context::all`] or [`Context::send_call`].
///
/// ```
/// # use granary_sdk::prelude::*;
/// fn add_five(ctx: &Context) -> Result<i64, CallError> {
///     ctx.run(Call::new("counter", "alice", "add", &(5,)))
/// }
/// ```
#[derive(Debug, Clone)]
#[must_use = "a prepared call does nothing until passed to `ctx.all` or `ctx.run`"]
pub struct Call<T, E = AnyError> {
    call: RawCall,
    /// Why the arguments have no JSON form.
    json_error: Option<String>,
    reply: PhantomData<fn() -> Result<T, E>>,
}

impl<T, E> Call<T, E> {
    /// Prepares a call without a typed client. `args` must serialize to a JSON array with one value per parameter, as a
    /// tuple or a `Vec` does. For no arguments, pass `&[(); 0]`, because `()` serializes to `null`.
    ///
    /// If `args` cannot be serialized, running the call fails with `bad_arguments`. That includes NaN and infinity.
    pub fn new(grain_type: &str, key: &str, method: &str, args: &(impl Serialize + ?Sized)) -> Self {
        let (args, json_error) = finite::to_json_or_reason(args, format_args!("an argument of `{method}`"));
        let call = RawCall {
            grain_type: grain_type.to_owned(),
            key: key.to_owned(),
            method: method.to_owned(),
            args,
        };
        Self {
            call,
            json_error,
            reply: PhantomData,
        }
    }

    /// Erases the result and error types, so that calls to different methods fit into one `Vec`.
    pub fn untyped(self) -> Call<serde_json::Value> {
        Call {
            call: self.call,
            json_error: self.json_error,
            reply: PhantomData,
        }
    }

    /// The raw call, or why its arguments cannot be sent as JSON.
    pub(crate) fn into_raw(self) -> Result<RawCall, String> {
        self.json_error.map_or(Ok(self.call), Err)
    }

    /// The call, and why no client can send its arguments as JSON.
    #[cfg(not(target_arch = "wasm32"))]
    pub(crate) fn into_parts(self) -> (RawCall, Option<String>) {
        (self.call, self.json_error)
    }
}

impl<T, E> From<RawCall> for Call<T, E> {
    fn from(call: RawCall) -> Self {
        Self {
            call,
            json_error: None,
            reply: PhantomData,
        }
    }
}

impl<T: DeserializeOwned, E: CalleeError> Call<T, E> {
    pub(crate) fn run(self, ctx: &Context) -> Result<T, CallError<E>> {
        let call = self.into_raw().map_err(CallError::bad_arguments)?;
        Self::read(ctx.invoke(call))
    }

    pub(crate) fn read(reply: Result<Vec<u8>, Failure>) -> Result<T, CallError<E>> {
        let json = reply.map_err(Failure::read)?;
        serde_json::from_slice(&json).map_err(|error| {
            CallError::bad_reply(format!(
                "the callee's return value does not match the type this grain was compiled with: {error}"
            ))
        })
    }
}

/// A collection of calls that [`Context::all`] accepts: an array, a `Vec`, or a tuple of two to four calls.
#[diagnostic::on_unimplemented(
    message = "`ctx.all` does not accept `{Self}`",
    label = "expected prepared calls in an array, a `Vec` or a tuple of up to four",
    note = "prepare each call: `ctx.prepare::<Counter>(\"alice\").add(5)`"
)]
pub trait CallList {
    /// A collection of the same shape, with one `Result` per call.
    type Replies;

    #[doc(hidden)]
    fn run(self, ctx: &Context) -> Self::Replies;
}

impl<T: DeserializeOwned, E: CalleeError> CallList for Vec<Call<T, E>> {
    type Replies = Vec<Result<T, CallError<E>>>;

    fn run(self, ctx: &Context) -> Self::Replies {
        let replies = invoke_all(ctx, self.into_iter().map(Call::into_raw)).into_iter();
        replies.map(|reply| read_reply(ctx, reply)).collect()
    }
}

impl<T: DeserializeOwned, E: CalleeError, const N: usize> CallList for [Call<T, E>; N] {
    type Replies = [Result<T, CallError<E>>; N];

    fn run(self, ctx: &Context) -> Self::Replies {
        let mut replies = invoke_all(ctx, self.into_iter().map(Call::into_raw)).into_iter();
        std::array::from_fn(|_| read_next(ctx, &mut replies))
    }
}

macro_rules! tuples {
    ($($call:ident: $value:ident / $error:ident),+) => {
        impl<$($value: DeserializeOwned, $error: CalleeError),+> CallList for ($(Call<$value, $error>,)+) {
            type Replies = ($(Result<$value, CallError<$error>>,)+);

            fn run(self, ctx: &Context) -> Self::Replies {
                let ($($call,)+) = self;
                let mut replies = invoke_all(ctx, [$($call.into_raw()),+]).into_iter();
                // A tuple's parts are evaluated in the order in which they're written.
                ($(read_next::<$value, $error>(ctx, &mut replies),)+)
            }
        }
    };
}
tuples!(a: A / AE, b: B / BE);
tuples!(a: A / AE, b: B / BE, c: C / CE);
tuples!(a: A / AE, b: B / BE, c: C / CE, d: D / DE);

/// A reply, or why the call was not made.
type Reply = Result<Result<Vec<u8>, Failure>, String>;

/// Makes the calls that can be made. A call whose arguments have no JSON form gets its error here.
fn invoke_all(ctx: &Context, calls: impl IntoIterator<Item = Result<RawCall, String>>) -> Vec<Reply> {
    let mut raw = Vec::new();
    let slots: Vec<Result<(), String>> = calls.into_iter().map(|call| call.map(|call| raw.push(call))).collect();
    let mut made = ctx.invoke_all(raw).into_iter();
    slots
        .into_iter()
        .map(|slot| slot.map(|()| made.next().unwrap_or_else(|| Err(no_reply()))))
        .collect()
}

fn read_next<T: DeserializeOwned, E: CalleeError>(
    ctx: &Context,
    replies: &mut impl Iterator<Item = Reply>,
) -> Result<T, CallError<E>> {
    read_reply(ctx, replies.next().unwrap_or_else(|| Ok(Err(no_reply()))))
}

fn read_reply<T: DeserializeOwned, E: CalleeError>(ctx: &Context, reply: Reply) -> Result<T, CallError<E>> {
    ctx.note_call(reply.map_err(CallError::bad_arguments).and_then(Call::<T, E>::read))
}

/// For a missing reply: a host that gives fewer replies than it got calls must not make the guest panic.
fn no_reply() -> Failure {
    Failure {
        code: CallError::<AnyError>::BAD_REPLY.to_owned(),
        message: "the host returned fewer replies than there were calls".to_owned(),
        error: None,
    }
}

/// The target of a generated client's calls.
#[derive(Debug, Clone)]
pub struct CallTo {
    grain_type: &'static str,
    key: String,
}

impl CallTo {
    /// The grain of type `G` with this key.
    pub fn new<G: Grain>(key: String) -> Self {
        Self {
            grain_type: G::NAME,
            key,
        }
    }

    /// A call of one method.
    pub fn call<T, E>(&self, method: &str, args: &impl Serialize) -> Call<T, E> {
        Call::new(self.grain_type, &self.key, method, args)
    }
}

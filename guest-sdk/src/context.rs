//! A turn's context: its grain's key, its request, and the way to other grains.

use std::sync::OnceLock;
use std::time::SystemTime;

use crate::call::Failure;
use crate::id_counter::IdCounter;
use crate::{AnyError, Call, CallError, CallList, CalleeError, Grain, RawCall};
use serde::de::DeserializeOwned;

#[cfg(target_arch = "wasm32")]
use crate::bindings as outside;
#[cfg(not(target_arch = "wasm32"))]
use crate::testing as outside;

/// A turn's grain, its request, and the way to other grains. A method may take `&Context` as its first parameter;
/// callers don't pass it.
#[derive(Debug)]
pub struct Context {
    key: String,
    request_id: String,
    pub(crate) link: outside::Link,
    pub(crate) ids: IdCounter,
    /// The name of the type whose turn this is, once the turn has begun.
    pub(crate) grain_type: OnceLock<&'static str>,
}

impl Context {
    pub(crate) fn new(key: String, request_id: String, link: outside::Link) -> Self {
        Self {
            key,
            request_id,
            link,
            ids: IdCounter::new(),
            grain_type: OnceLock::new(),
        }
    }

    /// This grain's key.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// The request's id, the same in the logs, replies and errors of every grain that the request reaches.
    pub fn request_id(&self) -> &str {
        &self.request_id
    }

    pub(crate) fn next_id_bits(&self) -> u128 {
        self.link.id(self.ids.next())
    }

    /// The time now: the host's clock, which may be set, also backwards. In a test it stands still until
    /// `testing::Host::advance` lets time pass.
    pub fn now(&self) -> SystemTime {
        #[cfg(target_arch = "wasm32")]
        {
            SystemTime::now()
        }
        #[cfg(not(target_arch = "wasm32"))]
        {
            self.link.now()
        }
    }

    /// The grain of type `G` with this key: `ctx.grain::<Counter>("alice").add(5)` calls it and waits for its reply.
    ///
    /// Each call is a commit of its own: the callee's changes stand even if this turn fails later. A call whose callee
    /// waits for this grain fails at once with the code `deadlock`.
    pub fn grain<G: Grain>(&self, key: impl Into<String>) -> G::Client<'_> {
        G::client(self, key.into())
    }

    /// Prepares a call that [`Context::all`] makes together with others.
    pub fn prepare<G: Grain>(&self, key: impl Into<String>) -> G::Calls {
        G::calls(key.into())
    }

    /// Makes many calls at the same time and waits for all replies, which come in the order of the calls.
    ///
    /// Takes an array, a `Vec`, or a tuple of calls of different types, and gives back the same shape:
    ///
    /// ```
    /// # use granary_sdk::prelude::*;
    /// # #[derive(Default, Serialize, Deserialize)]
    /// # pub struct Counter { value: i64 }
    /// # #[grain]
    /// # impl Counter {
    /// #     pub fn add(&mut self, n: i64) -> i64 { self.value += n; self.value }
    /// # }
    /// # #[derive(Default, Serialize, Deserialize)]
    /// # pub struct Name(String);
    /// # #[grain]
    /// # impl Name {
    /// #     #[read]
    /// #     pub fn get(&self) -> String { self.0.clone() }
    /// # }
    /// # fn total(ctx: &Context) -> Result<(i64, String), CallError> {
    /// let [a, b] = ctx.all(["a", "b"].map(|key| ctx.prepare::<Counter>(key).add(1)));
    /// let (c, name) = ctx.all((ctx.prepare::<Counter>("c").add(1), ctx.prepare::<Name>("c").get()));
    /// # Ok((a? + b? + c?, name?))
    /// # }
    /// # let host = granary_sdk::testing::Host::new().with::<Counter>().with::<Name>();
    /// # assert_eq!(total(host.outside()), Ok((3, String::new())));
    /// ```
    pub fn all<L: CallList>(&self, calls: L) -> L::Replies {
        calls.run(self)
    }

    /// Makes one prepared call.
    ///
    /// # Errors
    /// As the typed client's methods.
    pub fn run<T: DeserializeOwned, E: CalleeError>(&self, call: Call<T, E>) -> Result<T, CallError<E>> {
        call.run(self)
    }

    /// Calls a grain whose type this crate does not know. `args` is a JSON array by position; the reply is JSON, too.
    ///
    /// # Errors
    /// As the typed client's methods; the callee's own error is untyped.
    pub fn call_raw(
        &self,
        grain_type: &str,
        key: &str,
        method: &str,
        args: &[u8],
    ) -> Result<Vec<u8>, CallError<AnyError>> {
        self.invoke(RawCall {
            grain_type: grain_type.to_owned(),
            key: key.to_owned(),
            method: method.to_owned(),
            args: args.to_vec(),
        })
        .map_err(|failure| failure.read())
    }

    pub(crate) fn invoke(&self, call: RawCall) -> Result<Vec<u8>, Failure> {
        self.link.invoke(&self.request_id, call)
    }

    pub(crate) fn invoke_all(&self, calls: Vec<RawCall>) -> Vec<Result<Vec<u8>, Failure>> {
        self.link.invoke_all(&self.request_id, calls)
    }
}

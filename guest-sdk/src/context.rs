//! A turn's context: its grain's key, its request, and the way to other grains.

use std::sync::OnceLock;
use std::time::SystemTime;

use crate::call::Failure;
use crate::id_counter::IdCounter;
use crate::last_failure::LastFailure;
use crate::{AnyError, Call, CallError, CallList, CalleeError, Grain, RawCall};
use serde::de::DeserializeOwned;

#[cfg(target_arch = "wasm32")]
use crate::bindings as outside;
#[cfg(not(target_arch = "wasm32"))]
use crate::testing as outside;

/// The context of a turn: the grain's key and caller, and access to other grains and to [effects](crate::effects).
///
/// A method receives it by declaring `ctx: &Context` directly after `self`. Callers do not pass this argument.
///
/// ```
/// use granary_sdk::prelude::*;
///
/// #[derive(Default, Serialize, Deserialize)]
/// pub struct Greeter;
///
/// #[grain]
/// impl Greeter {
///     #[read]
///     pub fn greet(&self, ctx: &Context, name: String) -> String {
///         format!("Hello {name}, this is {}", ctx.key())
///     }
/// }
///
/// let host = granary_sdk::testing::Host::new().with::<Greeter>();
/// let greeting = host.grain::<Greeter>("bob").greet("Alice".into());
/// assert_eq!(greeting.unwrap(), "Hello Alice, this is bob");
/// ```
///
/// | Purpose | Methods |
/// |---|---|
/// | Identity | [`key`](Self::key), [`request_id`](Self::request_id), [`caller`](Self::caller), [`user`](Self::user) |
/// | Calls | [`grain`](Self::grain), [`prepare`](Self::prepare), [`all`](Self::all), [`run`](Self::run) |
/// | Indexes | [`find`](Self::find), [`find_in`](Self::find_in), [`claim`](Self::claim) |
/// | Messages | [`send`](Self::send), [`send_after`](Self::send_after), [`send_call`](Self::send_call) |
/// | Schedules | [`schedule`](Self::schedule), [`cancel_schedule`](Self::cancel_schedule) |
/// | Events | [`publish`](Self::publish), [`publish_ephemeral`](Self::publish_ephemeral), [`cursor`](Self::cursor) |
/// | Files | [`blobs`](Self::blobs) |
/// | Other | [`config`](Self::config), [`now`](Self::now), [`new_id`](Self::new_id), [`delete_self`](Self::delete_self) |
#[derive(Debug)]
pub struct Context {
    key: String,
    request_id: String,
    pub(crate) link: outside::Link,
    pub(crate) ids: IdCounter,
    pub(crate) last_failure: LastFailure,
    /// The name of the type whose turn this is, once the turn has begun.
    pub(crate) grain_type: OnceLock<&'static str>,
    pub(crate) is_of_task: bool,
}

impl Context {
    pub(crate) fn new(key: String, request_id: String, link: outside::Link) -> Self {
        Self {
            key,
            request_id,
            link,
            ids: IdCounter::new(),
            last_failure: LastFailure::default(),
            grain_type: OnceLock::new(),
            is_of_task: false,
        }
    }

    /// The context of a task that this turn starts.
    pub(crate) fn for_task(&self) -> Self {
        let ctx = Self {
            grain_type: self.grain_type.clone(),
            is_of_task: true,
            ..Self::new(self.key.clone(), self.request_id.clone(), outside::Link::for_task())
        };
        ctx.ids.begin_method();
        ctx
    }

    /// Returns this grain's key.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Returns the request ID. It is the same in the logs, replies and errors of every grain that the request reaches.
    pub fn request_id(&self) -> &str {
        &self.request_id
    }

    /// Returns the value that `granary config` set under this name for the grain's type.
    ///
    /// All lookups in one turn see the same version of the configuration. Secrets cannot be read; see
    /// [`Request::secret_header`](crate::effects::Request::secret_header).
    pub fn config(&self, name: &str) -> Option<String> {
        self.link.config(name)
    }

    pub(crate) fn next_id_bits(&self) -> u128 {
        self.link.id(self.ids.next())
    }

    /// Returns the host's wall-clock time. It is not monotonic: the clock can be adjusted in either direction.
    ///
    /// On the test host, time is virtual. It moves when the test advances it, and with a simulation's crashes.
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

    /// Returns a typed client for the grain of type `G` with this key.
    ///
    /// The client has one method per method of the grain, which makes the call and waits for the reply. A method that
    /// returns `T` yields `Result<T, CallError>`, and one that returns `Result<T, E>` yields `Result<T, CallError<E>>`.
    ///
    /// ```
    /// # use granary_sdk::prelude::*;
    /// # #[derive(Default, Serialize, Deserialize)]
    /// # pub struct Counter { value: i64 }
    /// # #[grain]
    /// # impl Counter {
    /// #     pub fn add(&mut self, n: i64) -> i64 { self.value += n; self.value }
    /// # }
    /// fn count_visit(ctx: &Context) -> Result<i64, CallError> {
    ///     ctx.grain::<Counter>("visits").add(1)
    /// }
    /// # let host = granary_sdk::testing::Host::new().with::<Counter>();
    /// # assert_eq!(count_visit(host.outside()), Ok(1));
    /// ```
    ///
    /// The callee commits together with this method. Only if this one is [non-atomic](macro@crate::non_atomic) does
    /// the callee keep its changes when this turn fails afterwards. This grain handles no other call while it
    /// waits, and a call that would form a cycle fails with `deadlock`.
    pub fn grain<G: Grain>(&self, key: impl Into<String>) -> G::Client<'_> {
        G::client(self, key.into())
    }

    /// Like [`Context::grain`], but the methods return a [`Call`] instead of making it. See [`Context::all`] for an
    /// example.
    pub fn prepare<G: Grain>(&self, key: impl Into<String>) -> G::Calls {
        G::calls(key.into())
    }

    /// Makes [prepared](Self::prepare) calls concurrently and waits for all of them.
    ///
    /// Takes an array, a `Vec`, or a tuple of two to four calls of different types. Returns one `Result` per call, in
    /// the same shape and order. A failed call does not cancel or undo the others.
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

    /// Makes one prepared call and waits for the reply. See [`Call`] for an example.
    ///
    /// # Errors
    /// [`CallError::Guest`] if the callee returns an application error, and [`CallError::Failed`] for any other
    /// failure.
    pub fn run<T: DeserializeOwned, E: CalleeError>(&self, call: Call<T, E>) -> Result<T, CallError<E>> {
        self.note_call(call.run(self))
    }

    /// Calls a grain without a typed client. `args` is a JSON array in parameter order, and the result is JSON too.
    ///
    /// ```
    /// # use granary_sdk::prelude::*;
    /// fn add_five(ctx: &Context) -> Result<Vec<u8>, CallError> {
    ///     ctx.call_raw("counter", "alice", "add", b"[5]")
    /// }
    /// ```
    ///
    /// # Errors
    /// As for [`Context::run`]. The callee's application error is an [`AnyError`].
    pub fn call_raw(
        &self,
        grain_type: &str,
        key: &str,
        method: &str,
        args: &[u8],
    ) -> Result<Vec<u8>, CallError<AnyError>> {
        let reply = self.invoke(RawCall {
            grain_type: grain_type.to_owned(),
            key: key.to_owned(),
            method: method.to_owned(),
            args: args.to_vec(),
        });
        self.note_call(reply.map_err(Failure::read))
    }

    pub(crate) fn invoke(&self, call: RawCall) -> Result<Vec<u8>, Failure> {
        self.begin_call();
        self.link.invoke(&self.request_id, call)
    }

    pub(crate) fn invoke_all(&self, calls: Vec<RawCall>) -> Vec<Result<Vec<u8>, Failure>> {
        self.begin_call();
        self.link.invoke_all(&self.request_id, calls)
    }

    pub(crate) fn begin_call(&self) {
        if cfg!(not(target_arch = "wasm32")) && self.grain_type.get().is_none() {
            crate::current_turn::begin_outside_call();
        }
    }
}

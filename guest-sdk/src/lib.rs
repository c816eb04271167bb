//! Write grains for Granary in Rust.
//!
//! A **grain** is an instance of a struct, identified by a key. The host persists the grain's memory after each call,
//! so a grain needs no database code. It runs one call at a time, so it needs no locks either. The execution of one
//! call is a **turn**.
//!
//! # Defining a grain
//!
//! Put [`#[grain]`](macro@grain) on an `impl` block and [`export!`] the type. Each `pub fn` that takes `&self` or
//! `&mut self` becomes a method that clients and other grains can call.
//!
//! ```
//! use granary_sdk::prelude::*;
//!
//! /// One counter for each key.
//! #[derive(Default, Serialize, Deserialize)]
//! pub struct Counter {
//!     value: i64,
//! }
//!
//! #[grain]
//! impl Counter {
//!     /// Adds `n` and returns the new value.
//!     pub fn add(&mut self, n: i64) -> i64 {
//!         self.value += n;
//!         self.value
//!     }
//!
//!     /// Returns the current value.
//!     #[read]
//!     pub fn get(&self) -> i64 {
//!         self.value
//!     }
//! }
//!
//! granary_sdk::export!(Counter);
//!
//! // In a test:
//! let host = granary_sdk::testing::Host::new().with::<Counter>();
//! assert_eq!(host.grain::<Counter>("alice").add(5), Ok(5));
//! assert_eq!(host.grain::<Counter>("bob").get(), Ok(0));
//! ```
//!
//! You never create a grain explicitly: the first call to a key starts from `Default`. A `&mut self` method commits its
//! changes when it returns, and by default the reply waits until they are [durable](Durability). A
//! [`#[read]`](macro@read) method commits nothing.
//!
//! Arguments and results are sent as JSON, so they must be owned types that implement `Serialize`, `Deserialize` and
//! `JsonSchema`. The [`prelude`] has derives for all three. Use [`Bytes`] for binary data. Doc comments appear in
//! `granary describe` and in the host's OpenAPI document.
//!
//! # Running it
//!
//! ```sh
//! granary new counter && cd counter     # creates a crate like the one above
//! cargo test                            # needs no host
//! granary dev                           # starts a host, and redeploys on save
//! granary call counter/alice add n=5    # in another terminal; prints 5
//! ```
//!
//! # Returning errors
//!
//! A method can return `Result<T, E>`, where `E` is a `String` or a type that derives [`GrainError`](trait@GrainError).
//!
//! | The method | Its changes | The caller receives |
//! |---|---|---|
//! | Returns a value | Committed | The value |
//! | Returns `Err` | Undone | `guest_error`, with the error as JSON |
//! | Panics | Undone | `trap`, with the panic message |
//!
//! **A method is all or nothing.** Its changes and effects commit together with those of the methods that it calls. To
//! keep a change although the request is refused, such as a count of wrong passwords, return a value or use
//! [`#[non_atomic]`](macro@non_atomic). For a consistent view of several grains, use
//! [`#[serializable]`](macro@serializable). A [task](tasks) commits each step, even one that fails.
//!
//! # Calling other grains
//!
//! A method that takes a [`&Context`](Context) after `self` can reach other grains in two ways:
//!
//! - A **call**, [`Context::grain`], waits for the reply. The callee commits together with the caller. Grains are not
//!   reentrant, so a cycle of calls fails with `deadlock`.
//! - A **message**, [`Context::send`], is one-way. It commits together with the sender's state and takes effect exactly
//!   once. Use it for a busy grain.
//!
//! ```
//! use granary_sdk::effects::EffectError;
//! use granary_sdk::prelude::*;
//!
//! #[derive(Default, Serialize, Deserialize)]
//! pub struct Player {
//!     coins: u64,
//! }
//!
//! #[grain]
//! impl Player {
//!     /// Returns whether this player has more coins than another.
//!     #[read]
//!     pub fn leads(&self, ctx: &Context, other: String) -> Result<bool, CallError> {
//!         Ok(self.coins > ctx.grain::<Player>(other).coins()?)
//!     }
//!
//!     /// Gives all coins to another player.
//!     pub fn give_all(&mut self, ctx: &Context, to: String) -> Result<(), EffectError> {
//!         ctx.send::<Player>(to).earn(self.coins)?;
//!         self.coins = 0;
//!         Ok(())
//!     }
//!
//!     pub fn earn(&mut self, coins: u64) {
//!         self.coins += coins;
//!     }
//!
//!     #[read]
//!     pub fn coins(&self) -> u64 {
//!         self.coins
//!     }
//! }
//! # let host = granary_sdk::testing::Host::new().with::<Player>();
//! # host.grain::<Player>("alice").earn(3).unwrap();
//! # host.grain::<Player>("alice").give_all("bob".into()).unwrap();
//! # host.settle();
//! # assert_eq!(host.grain::<Player>("bob").leads("alice".into()), Ok(true));
//! ```
//!
//! [`Context::all`] makes several calls concurrently. After a failed call, [`CallError::committed`] tells whether it
//! took effect.
//!
//! # Finding grains by value
//!
//! A [`#[row]`](macro@row) method declares indexes and unique values, and [`Context::find`] searches them. See
//! [`rows`].
//!
//! # Schedules and events
//!
//! Like messages, these [`effects`] are part of the turn's commit:
//!
//! - [`Context::schedule`] runs a method later, at an interval or on a cron schedule.
//! - [`Context::publish`] sends an event to the subscribers of a [`#[topic]`](macro@topic).
//!
//! # Files and long histories
//!
//! [`Context::blobs`] has a grain's files, which clients can upload and download directly. A [`blobs::Log`] is a list
//! that can grow to gigabytes.
//!
//! # HTTP requests, and waiting for days
//!
//! A [`#[task]`](macro@task) method is an `async fn` that can await a sleep, a signal, a condition, a call or an HTTP
//! request. It survives crashes, and other calls run while it waits. See [`tasks`].
//!
//! # Serving HTTP
//!
//! With the feature `http`, an [`#[http]`](macro@http) method takes a request and returns a response. The module
//! `handlers` has its types, `sockets` accepts WebSockets, `webhooks` makes each delivery take effect once, and
//! `secrets` signs with keys that the grain never sees.
//!
//! # Controlling access
//!
//! By default, a method can be called by other grains and by clients with service rights, such as your backend.
//! [`#[users]`](macro@users) also opens it to signed-in end users, and [`#[internal]`](macro@internal) closes it to all
//! clients. [`Context::caller`] identifies the caller. See [`access`].
//!
//! # Changing a deployed type
//!
//! Deploying changed code creates a new **revision**. To upgrade a grain, the old revision serializes its state and the
//! new one deserializes it, matching fields by name. This is why the state derives `Serialize` and `Deserialize`; it is
//! not serialized between ordinary calls. A grain whose upgrade fails keeps running on its old revision.
//!
//! | Change | What it needs |
//! |---|---|
//! | Add a field | `#[serde(default)]` |
//! | Rename a field | `#[serde(alias = "old_name")]` |
//! | Remove a field | `#[grain(drops("name"))]`, if the type has `deny_drops` as new projects do |
//! | Change a field's type or meaning | A higher `version` and a [migration](macro@grain#migrations) |
//!
//! # Logs, time and random numbers
//!
//! Use the macros of the [`log`] crate, [`Context::now`], and crates such as `getrandom`. For an ID that stays the same
//! when a request is retried, use [`Context::new_id`]. A grain has no file system, threads or direct network
//! access.
//!
//! # Testing
//!
//! [`testing::Host`] runs grains natively under `cargo test`, with virtual time, injected failures and reproducible
//! interleavings. To test the compiled module on a real host, use the `granary-testkit` crate.
//!
//! # Feature flags
//!
//! No feature is enabled by default. `http` adds [HTTP handlers](macro@http), WebSockets and webhooks. Each of the others
//! allows another crate's types in arguments, results, errors and states.
//!
//! | Feature | Types |
//! |---|---|
//! | `uuid` | `uuid::Uuid`; also enables `Context::new_uuid` |
//! | `chrono` | The dates and times of chrono 0.4 |
//! | `jiff` | The dates, times and spans of jiff 1, under their own names and with the prelude's derives |
//! | `decimal` | `rust_decimal::Decimal` |

#![warn(missing_docs)]

#[cfg(feature = "edition-2")]
compile_error!(
    "editions were removed, and every method is now all or nothing: follow the steps for 0.6.0 in Granary's CHANGELOG.md, \
     and then remove granary-sdk's feature `edition-2` from Cargo.toml"
);

// The macros name this crate by its own name, also in its own tests.
extern crate self as granary_sdk;

pub mod access;
mod args;
#[cfg(doc)]
mod attributes;
#[cfg(target_arch = "wasm32")]
#[doc(hidden)]
pub mod bindings;
pub mod blobs;
mod bytes;
mod call;
mod context;
mod current_turn;
pub mod describe;
mod dropped_logs;
mod drops;
pub mod effects;
mod error;
mod fault;
#[allow(missing_docs, reason = "exported only through `__private`")]
mod features;
mod finite;
mod form;
mod grain;
#[cfg(feature = "http")]
pub mod handlers;
mod host_functions;
mod id_counter;
mod ids;
mod instance;
#[cfg(feature = "jiff")]
#[allow(missing_docs, reason = "exported only through `__private`")]
mod jiff_schemas;
mod last_failure;
pub mod log;
#[allow(missing_docs, reason = "exported only through `__private`")]
mod propagate;
mod records;
#[cfg(not(target_arch = "wasm32"))]
#[doc(hidden)]
pub mod remote;
mod reply;
pub mod rows;
mod saved;
mod saving;
#[cfg(feature = "http")]
pub mod secrets;
#[allow(missing_docs, reason = "exported only through `__private`")]
mod selection;
#[cfg(feature = "http")]
pub mod sockets;
pub mod tasks;
#[cfg(not(target_arch = "wasm32"))]
pub mod testing;
#[allow(missing_docs, reason = "exported only through `__private`")]
mod typed;
#[cfg(feature = "http")]
pub mod webhooks;

pub use bytes::Bytes;
pub use call::{Call, CallList, RawCall};
pub use context::Context;
pub use error::{AnyError, CallError, CalleeError, Committed, GrainError, MethodError};
pub use fault::{Fault, FaultKind};
pub use grain::{Durability, Grain, Placement};
pub use saved::{SavedState, StateError};

#[cfg(feature = "http")]
#[doc(no_inline)]
pub use ::http;
#[cfg(doc)]
pub use attributes::transactions::{non_atomic, serializable};
#[cfg(doc)]
pub use attributes::{
    check, formerly, http, internal, on_close, on_disconnect, on_join, on_leave, on_message, row, signal, task, topic,
    users,
};
/// Defines a grain type from an `impl` block of a non-generic struct or enum.
///
/// ```
/// use granary_sdk::prelude::*;
///
/// #[derive(Serialize, Deserialize)]
/// pub struct Room {
///     title: String,
/// }
///
/// #[grain(name = "chat-room", durability = "relaxed")]
/// impl Room {
///     fn activate(ctx: &Context) -> Self {
///         Self { title: format!("Room {}", ctx.key()) }
///     }
///
///     /// Changes the title and returns the old one.
///     pub fn rename(&mut self, title: String) -> String {
///         std::mem::replace(&mut self.title, title)
///     }
/// }
/// # let host = granary_sdk::testing::Host::new().with::<Room>();
/// # assert_eq!(host.grain::<Room>("7").rename("Lobby".into()).unwrap(), "Room 7");
/// ```
///
/// The type must implement `Serialize` and `Deserialize`. A new grain's state comes from `activate` if the block
/// defines it, and otherwise from `Default`. `activate` can also return `Result<Self, E>`: the caller then gets the
/// error, and the next call tries again. The effects of a failed `activate` are discarded.
///
/// The macro implements [`Grain`] and generates the typed client that [`Context::grain`] returns. To make a module of
/// the type, [`export!`] it.
///
/// # Methods
///
/// Every `pub fn` that takes `&self` or `&mut self` is a method of the grain. Other functions are ordinary helpers.
///
/// - An optional `ctx: &Context` directly after `self` is supplied by the SDK, not by the caller.
/// - A method takes at most 16 arguments, whose names are part of the API. Callers may omit an `Option`.
/// - Arguments and results must be owned types that implement `Serialize`, `Deserialize` and `JsonSchema`.
/// - A fallible method must spell out `Result<T, E>`, without a type alias. `E` is a [`MethodError`].
///
/// | Attribute | Meaning |
/// |---|---|
/// | [`#[read]`](macro@read) | The method is read-only |
/// | [`#[users]`](macro@users) | End users may call the method |
/// | [`#[internal]`](macro@internal) | Clients may not call the method |
/// | [`#[task]`](macro@task) | The `async` method is a durable task |
/// | [`#[signal]`](macro@signal) | The method passes a value to a task |
/// | [`#[on_join]`](macro@on_join), [`#[on_leave]`](macro@on_leave) | A user connected or disconnected |
/// | [`#[on_disconnect]`](macro@on_disconnect) | A [connection](Context::connection) that has called the grain has ended |
/// | [`#[http]`](macro@http) | The method handles HTTP requests |
/// | [`#[on_message]`](macro@on_message), [`#[on_close]`](macro@on_close) | A WebSocket has a message, or has closed |
/// | [`#[row]`](macro@row) | The method returns the grain's row, and declares indexes over it |
/// | [`#[non_atomic]`](macro@non_atomic) | The method's calls commit separately, and its error commits |
/// | [`#[serializable]`](macro@serializable) | The method also holds the grains that it reads |
/// | [`#[formerly]`](macro@formerly) | Calls and pending work under an earlier name reach the method |
/// | [`#[check]`](macro@check) | The function validates the state after an upgrade |
/// | [`#[topic]`](macro@topic), on the block | Declares a stream of events |
///
/// # Migrations
///
/// When the state changes in a way that serde's attributes cannot express, increment `version` and name a function that
/// converts the old state:
///
/// ```
/// use granary_sdk::prelude::*;
///
/// #[derive(Default, Serialize, Deserialize)]
/// pub struct Price {
///     cents: u64,
/// }
///
/// #[derive(Deserialize)]
/// struct PriceV1 {
///     euros: u64,
/// }
///
/// #[grain(version = 2, migrate = Self::from_v1)]
/// impl Price {
///     fn from_v1(old: PriceV1) -> Self {
///         Self { cents: old.euros * 100 }
///     }
///
///     #[read]
///     pub fn cents(&self) -> u64 {
///         self.cents
///     }
/// }
///
/// let price: Price = granary_sdk::testing::load(1, r#"{"euros": 5}"#).unwrap();
/// assert_eq!(price.cents(), 500);
/// ```
///
/// The function takes either the state type of the immediately preceding version, or a [`SavedState`] of any older
/// version. It returns `Self` or `Result<Self, E>`. `migrate(1 => from_v1, 2 => from_v2)` names one function per
/// version.
///
/// If a type has migrations, an older version that none of them covers fails to upgrade. If it has none, every version
/// is loaded by field name.
///
/// # Options
///
#[doc(inline)]
pub use granary_sdk_macros::grain;
/// Marks a read-only method.
///
/// ```
/// use granary_sdk::prelude::*;
///
/// #[derive(Default, Serialize, Deserialize)]
/// pub struct Leaderboard {
///     scores: Vec<u32>,
/// }
///
/// #[grain]
/// impl Leaderboard {
///     /// Reflects every acknowledged write.
///     #[read]
///     pub fn count(&self) -> usize {
///         self.scores.len()
///     }
///
///     /// May be up to 100 ms old.
///     #[read(stale_ms = 100)]
///     pub fn best(&self) -> Option<u32> {
///         self.scores.iter().copied().max()
///     }
/// }
/// ```
///
/// # Details
///
#[doc(inline)]
pub use granary_sdk_macros::read;
pub use schemars;
pub use serde;
pub use serde_json;

/// The types, traits and macros that most grains need.
///
/// ```
/// use granary_sdk::prelude::*;
///
/// #[derive(Serialize, Deserialize, JsonSchema)]
/// #[serde(rename_all = "camelCase")]
/// pub struct Item {
///     unit_price: u32,
/// }
/// # let json = granary_sdk::serde_json::to_string(&Item { unit_price: 5 }).unwrap();
/// # assert_eq!(json, r#"{"unitPrice":5}"#);
/// ```
///
/// `Serialize`, `Deserialize` and `JsonSchema` are the traits of serde and schemars. Their derives accept the usual
/// `#[serde(...)]` and `#[schemars(...)]` attributes, but need no dependency other than this crate.
///
/// Import the types of [`effects`], [`tasks`] and [`access`] by name, as in `use granary_sdk::tasks::Task;`. They are
/// not in the prelude, because a new name here would be ambiguous in code that glob-imports a type of that name.
pub mod prelude {
    #[doc(no_inline)]
    pub use crate::{AnyError, Bytes, Call, CallError, Context, Grain, GrainError, SavedState, StateError};
    pub use ::log;
    // Named here, these derives win over those of the same names that come with the traits.
    pub use granary_sdk_macros::{Deserialize, GrainError, JsonSchema, Serialize};
    #[doc(no_inline)]
    pub use granary_sdk_macros::{grain, read};
    #[doc(no_inline)]
    pub use traits::*;

    mod traits {
        pub use schemars::JsonSchema;
        pub use serde::{Deserialize, Serialize};
    }
}

/// Items that the macros' output names. Not for people: they change without notice.
#[doc(hidden)]
pub mod __private {
    pub use crate::args::{Args, Param};
    pub use crate::call::CallTo;
    pub use crate::describe::{Description, Method};
    pub use crate::effects::sink::Sink;
    pub use crate::error::{guest_error, passed_on};
    pub use crate::features::{HasSchema, Serializable, UuidFeature, has_schema, is_serializable};
    pub use crate::grain::{Checked, Undocumented};
    #[cfg(feature = "http")]
    pub use crate::handlers::wire::{WireRequest, WireResponse};
    pub use crate::instance::Instance;
    #[cfg(feature = "jiff")]
    pub use crate::jiff_schemas::{Described, NotOfJiff, Probe, StandIn};
    pub use crate::propagate::{AnyOperand, Operand, TypedCallError, Unchanged, Untyped};
    pub use crate::rows::claim;
    pub use crate::rows::description::{IndexDescription, IndexRule, NotRenamed, RowDescription, json_name};
    pub use crate::saved::{FromSaved, Migrated, migrate_older, migrate_one, migrate_other};
    pub use crate::saving::Passage;
    pub use crate::selection::{If, Select, check_exports, is_selected, name_line};
    pub use crate::tasks::executor::{TaskBody, TaskOptions};
    pub use crate::tasks::handle::TaskTarget;
    pub use crate::typed::{
        FirstState, Mistaken, MistakenCall, NoFirstState, NotSaved, NotSent, Required, Saved, Sent, SpelledOut, Typed,
        Underived, Value,
    };
}

/// Exports a crate's grain types to the host. Invoke it once in a `cdylib` crate; [`#[grain]`](macro@grain) alone
/// exports nothing.
///
/// ```
/// # use granary_sdk::prelude::*;
/// # #[derive(Default, Serialize, Deserialize)]
/// # pub struct Order;
/// # #[grain]
/// # impl Order { pub fn place(&mut self) {} }
/// # #[derive(Default, Serialize, Deserialize)]
/// # pub struct Stock;
/// # #[grain]
/// # impl Stock { pub fn reserve(&mut self) {} }
/// granary_sdk::export!(Order, Stock);
/// ```
///
/// A WebAssembly module holds one grain type. If you list several, `granary build` builds a module for each, and the
/// types can call each other in both directions. A plain `cargo build` builds only the type named in the environment
/// variable `GRANARY_EXPORT`, or the first.
///
/// # Using a type from another crate
///
/// The exports of two crates in one module cause a linker error (`duplicate symbol`). If other grains depend on your
/// crate for its typed client, write `#[cfg(feature = "export")] granary_sdk::export!(Counter);` and make `export` a
/// default feature. Dependent crates then set `default-features = false`.
#[macro_export]
macro_rules! export {
    (@one $grain:ty $(; $($all:ty),+)?) => {
        // A second export gets an error by this name.
        #[allow(
            dead_code,
            non_camel_case_types,
            reason = "the name is for the compiler's message"
        )]
        enum list_all_types_in_one_export {}
        const _: () = {
            const fn is_a_grain<G: $crate::Grain>() {}
            is_a_grain::<$grain>();
        };
        #[cfg(target_arch = "wasm32")]
        $crate::__export!($grain $(; $($all),+)?);
    };
    ($grain:ty $(,)?) => {
        $crate::export!(@one $grain);
    };
    ($($grain:ty),+ $(,)?) => {
        $crate::export!(@one $crate::__selected!($($grain),+); $($grain),+);
        const _: () = $crate::__private::check_exports(
            &[$(<$grain as $crate::Grain>::NAME),+],
            ::core::option_env!("GRANARY_EXPORT"),
        );
        $(
            #[cfg(target_arch = "wasm32")]
            $crate::__list!($grain);
        )+
    };
    ($($other:tt)*) => {
        ::core::compile_error!("expected a list of grain types: `granary_sdk::export!(Order, Stock);`");
    };
}

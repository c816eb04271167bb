//! Write a **grain**: a stateful function with a key, whose memory is its state.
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
//!     #[read]
//!     pub fn get(&self) -> i64 {
//!         self.value
//!     }
//!
//!     /// Adds this counter's value to another one.
//!     pub fn mirror(&mut self, ctx: &Context, to: String) -> Result<i64, CallError> {
//!         ctx.grain::<Counter>(&to).add(self.value)
//!     }
//! }
//! granary_sdk::export!(Counter);
//!
//! # fn main() {
//! let host = granary_sdk::testing::Host::new().with::<Counter>();
//! assert_eq!(host.grain::<Counter>("alice").add(5), Ok(5));
//! assert_eq!(host.grain::<Counter>("alice").mirror("bob".into()), Ok(5));
//! # }
//! ```
//!
//! The parts, in the order in which a call meets them:
//!
//! 1. [`export!`] makes the symbols of `wit/`'s world `grain` (`bindings`, on wasm32 only).
//! 2. `instance` holds the one grain of a module's instance and makes its state at the first call.
//! 3. [`Grain`], which `#[grain]` implements, finds the method; `args` reads its arguments, `reply` writes its value.
//! 4. [`Context`] and [`Call`] call other grains; [`CallError`], [`GrainError`] say what went wrong.
//!    [`effects`] sends messages, sets schedules and makes HTTP requests.
//!    [`access`] tells who calls, and opens methods to end users.
//! 5. `saving` writes a state for another revision, in `form`. [`SavedState`] is a state that another revision saved,
//!    and `instance` loads it.
//! 6. [`describe`](mod@describe) tells a host at upload what there is to call.
//!
//! Natively there is no host: [`testing::Host`] stands in, so that a grain's crate is tested with `cargo test`.

// The macros name this crate by its own name, also in its own tests.
extern crate self as granary_sdk;

pub mod access;
mod args;
#[cfg(target_arch = "wasm32")]
#[doc(hidden)]
pub mod bindings;
mod bytes;
mod call;
mod context;
pub mod describe;
mod drops;
pub mod effects;
mod error;
mod fault;
mod features;
mod form;
mod grain;
mod id_counter;
mod ids;
mod instance;
pub mod log;
mod propagate;
mod records;
mod reply;
mod saved;
mod saving;
mod selection;
#[cfg(not(target_arch = "wasm32"))]
pub mod testing;
mod typed;

pub use bytes::Bytes;
pub use call::{Call, CallList, RawCall};
pub use context::Context;
pub use error::{AnyError, CallError, CalleeError, Committed, GrainError, MethodError};
pub use fault::{Fault, FaultKind};
pub use grain::{Durability, Grain, Placement};
pub use saved::{SavedState, StateError};

#[doc(inline)]
pub use granary_sdk_macros::{grain, read};
pub use schemars;
pub use serde;
pub use serde_json;

/// Everything that a grain's source needs: `use granary_sdk::prelude::*;`.
///
/// `Serialize`, `Deserialize` and `JsonSchema` are serde's and schemars' traits. Their derives need no other dependency
/// than this crate and understand the same `#[serde(...)]` and `#[schemars(...)]` attributes.
pub mod prelude {
    pub use crate::{AnyError, Bytes, Call, CallError, Context, Grain, GrainError, SavedState, StateError};
    pub use ::log;
    // Named here, these derives win over those of the same names that come with the traits.
    pub use granary_sdk_macros::{Deserialize, GrainError, JsonSchema, Serialize, grain, read};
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
    pub use crate::effects::sink::{CallbackResult, Sink, is_callback_result};
    pub use crate::error::{guest_error, passed_on};
    pub use crate::features::{HasSchema, Serializable, UuidFeature, has_schema, is_serializable};
    pub use crate::grain::{Checked, Undocumented};
    pub use crate::instance::Instance;
    pub use crate::propagate::{AnyOperand, Operand, TypedCallError, Unchanged, Untyped};
    pub use crate::saved::{FromSaved, Migrated, migrate_older, migrate_one, migrate_other};
    pub use crate::saving::Passage;
    pub use crate::selection::{If, Select, check_exports, is_selected, name_line};
    pub use crate::typed::{
        FirstState, Mistaken, MistakenCall, NoFirstState, NotSaved, NotSent, Required, Saved, Sent, SpelledOut, Typed,
        Underived, Value,
    };
}

/// Exports a crate's grain types: the one line of a `cdylib` that makes symbols. `#[grain]` makes none.
///
/// A module has one grain type. With `export!(Order, Stock)`, `granary build` makes a module for each, and the types
/// can call each other in both directions. Plain `cargo build` makes the module of the type named in the environment
/// variable `GRANARY_EXPORT`, or of the first.
///
/// A crate that another guest depends on for its typed client must leave its own export
/// out of that guest's module: `#[cfg(feature = "export")] granary_sdk::export!(Counter);` with a default feature
/// `export`, which the other guest turns off. Exports of two crates in one module are a linker error (`duplicate
/// symbol`).
#[macro_export]
macro_rules! export {
    ($grain:ty $(,)?) => {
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
        $crate::__export!($grain);
    };
    ($($grain:ty),+ $(,)?) => {
        $crate::export!($crate::__selected!($($grain),+));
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

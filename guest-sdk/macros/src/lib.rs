//! `#[grain]`, and derives that need no other dependency than `granary-sdk`.
//!
//! `#[grain]`: `options` reads its brackets, `parse` the `impl` block, `signature` and `types` each function. All of
//! them report mistakes. `expand` writes the dispatcher and the description, `client` the typed client. None of them
//! makes an exported symbol: `granary_sdk::export!` does.
//!
//! The derives: `delegate` for serde and schemars, `error` for `GrainError`.

mod client;
mod delegate;
mod docs;
mod effects;
mod error;
mod expand;
mod log_write;
mod options;
mod parse;
mod presence;
mod propagate;
mod signature;
#[cfg(test)]
mod tests;
mod types;
mod upgrade;
mod users;

use proc_macro::TokenStream;

/// Makes a grain type of a struct, on an `impl` block of it.
///
/// Every `pub fn` with a `self` is a method of the grain; everything else in the block stays a plain function.
///
/// - `#[grain(name = "chat-room")]`: the grain type's name; default: the type's name in kebab-case.
/// - `#[grain(durability = "relaxed")]`: `"committed"` (default), `"relaxed"` or `"volatile"`.
/// - `#[grain(placement = "balanced")]`: which of the hosts that keep its copies activates a grain: `"primary"`
///   (default: the first that answers), `"prefer-local"` (where the first call comes in), `"random"` or `"balanced"`
///   (the less loaded of two).
/// - `#[grain(idempotency_window = "24h")]`: how long a retry with the same idempotency key gets the stored reply, from
///   `"1s"` to `"30d"`; default `"10m"`.
/// - `#[grain(stateless)]`: grains have no state. Each call has a new one, on the host where it comes in, and any number
///   of them runs at a time.
/// - `#[grain(init = prepare)]`: `fn prepare()` runs once when the module is built or deployed, and all grains share the
///   statics that it fills. It may not use the clock, random numbers, configuration, calls or effects.
/// - `#[grain(version = 2)]`: the state's version; default 1.
/// - `#[grain(version = 2, migrate = Self::migrate)]`: makes the state of one that an older version saved. The function
///   takes the type that the state had in the version before, or a `SavedState` of any older version. The result is
///   `Self` or `Result<Self, E>`. `migrate(1 => from_v1, 2 => from_v2)` names a function for each version.
/// - `#[grain(deny_drops)]`: an upgrade fails instead of dropping a field's data. `drops("email", "lines.note")` declares
///   the fields that are meant to go.
/// - `#[grain(skip_save_check)]`: accepts a state that fails the previous revision's round-trip check.
///
/// On methods: [`#[read]`](macro@read), and `#[check]` on the one that says whether a loaded state is good.
/// `#[internal]` hides a method from HTTP clients: only grains and schedules can call it. `#[callback]` marks an internal
/// method whose last parameter is the result of a `ctx.fetch`.
/// `#[on_join]` and `#[on_leave]` mark internal methods that get the id of a user whose streams begin or end.
/// `#[users]` opens a method to end users, and `#[topic("name")]` below `#[grain]` declares a topic: see
/// `granary_sdk::access`.
/// `fn activate(ctx: &Context) -> Self` (or `-> Result<Self, E>`) makes a new grain's state instead of `Default`.
#[proc_macro_attribute]
pub fn grain(options: TokenStream, block: TokenStream) -> TokenStream {
    expand::grain(options.into(), block.into()).into()
}

/// Marks a method inside a `#[grain]` block that takes `&self`, changes nothing, commits nothing, and answers to `GET`.
///
/// `#[read(stale_ms = 100)]`: a reply may be up to 100 ms old (1 to 60,000). Each host then keeps the reply for that
/// time and answers further callers at once, without a turn of the grain. For grains that very many callers read.
///
/// Changes behind `&self` (a `Cell`, a library's own random number generator) are kept only if a later turn commits.
/// Else the same changes come again after a restart. Numbers that must not repeat come from the host: `getrandom`.
#[proc_macro_attribute]
pub fn read(_: TokenStream, item: TokenStream) -> TokenStream {
    expand::stray_read(item.into()).into()
}

/// serde's `Serialize`, for a crate that depends on `granary-sdk` alone. Takes serde's attributes.
#[proc_macro_derive(Serialize, attributes(serde))]
pub fn serialize(item: TokenStream) -> TokenStream {
    delegate::derive(item.into(), delegate::serialize).into()
}

/// serde's `Deserialize`, for a crate that depends on `granary-sdk` alone. Takes serde's attributes.
#[proc_macro_derive(Deserialize, attributes(serde))]
pub fn deserialize(item: TokenStream) -> TokenStream {
    delegate::derive(item.into(), delegate::deserialize).into()
}

/// schemars' `JsonSchema`, for a crate that depends on `granary-sdk` alone. Takes schemars' and serde's attributes.
#[proc_macro_derive(JsonSchema, attributes(schemars, serde))]
pub fn json_schema(item: TokenStream) -> TokenStream {
    delegate::derive(item.into(), delegate::json_schema).into()
}

/// An error that a grain's methods return on purpose: see `granary_sdk::GrainError`.
///
/// - `#[status(409)]` on a variant, or on the type for all of them: the HTTP status, 400 to 599.
/// - `#[from]` on a variant that holds a `CallError` or another `GrainError`: `?` works, and the failure is passed on.
/// - A variant's doc comment is its sentence for people.
#[proc_macro_derive(GrainError, attributes(status, from))]
pub fn grain_error(item: TokenStream) -> TokenStream {
    error::derive(item.into()).into()
}

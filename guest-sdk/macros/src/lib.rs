//! The procedural macros of `granary-sdk`. Use them through that crate, whose documentation has the examples.

// `#[grain]`: `options` parses its arguments, `parse` the `impl` block, and `signature` and `types` each function.
// `expand` generates the dispatcher and the description, and `client` the typed client. None of them exports a symbol:
// `granary_sdk::export!` does. The derives are in `delegate` (serde and schemars) and `error` (`GrainError`).

#![warn(missing_docs)]

mod caught_errors;
mod client;
mod delegate;
mod docs;
mod effects;
mod error;
mod expand;
mod formerly;
mod handlers;
mod jiff;
mod options;
mod parse;
mod presence;
mod propagate;
mod remote;
mod rows;
mod signature;
mod sockets;
mod tasks;
#[cfg(test)]
mod tests;
mod transactions;
mod types;
mod upgrade;
mod users;

use proc_macro::TokenStream;

/// `#[grain]` on an `impl` block defines a grain type, and accepts these options:
///
/// | Option | Default | Meaning |
/// |---|---|---|
/// | `name = "chat-room"` | The Rust name in kebab-case | The type's name, matching `[a-z][a-z0-9-]{0,62}` |
/// | `durability = "relaxed"` | `"committed"` | `"committed"`, `"relaxed"` or `"volatile"` |
/// | `placement = "random"` | `"primary"` | `"primary"`, `"prefer-local"`, `"random"` or `"balanced"` |
/// | `idempotency_window = "24h"` | `"10m"` | How long a retry gets the cached reply, from `"1s"` to `"30d"` |
/// | `retry_for = "24h"` | `"1h"` | How long a failed delivery is retried, from `"1s"` to `"30d"` |
/// | `workflow` | Off | Each grain runs one task |
/// | `task_retention = "7d"` | `"24h"` | How long a task's result is kept, from `"1s"` to `"30d"` |
/// | `delete_after = "30d"` | never | How long a workflow stays after its end, from `"1s"` to `"30d"` |
/// | `task_drain = "2m"` | `"90s"` | How long new tasks wait for a pending upgrade, from `"1s"` to `"30d"` |
/// | `socket_state = Member` | `()` | The type of each WebSocket's state, which deploys compare with the previous one |
/// | `stateless` | Off | Run each call in a fresh instance, concurrently, on the host that receives it |
/// | `init = prepare` | None | Run `fn prepare()` once, to fill statics that all grains share |
/// | `version = 2` | 1 | The state version |
/// | `migrate = path` | None | Convert the state of an older version; requires `version` |
/// | `deny_drops` | Off | Fail an upgrade that would drop a field's data, instead of logging a warning |
/// | `drops("email", "lines.note")` | None | The fields whose data an upgrade is meant to drop |
/// | `skip_save_check` | Off | Accept a state that fails the previous revision's round-trip check |
///
/// `stateless` can be combined only with `name` and `init`. The `init` function runs when `granary` builds
/// or deploys the module, and must not use the clock, random numbers, configuration, calls or effects.
#[proc_macro_attribute]
pub fn grain(options: TokenStream, block: TokenStream) -> TokenStream {
    expand::grain(options.into(), block.into()).into()
}

/// A `#[read]` method of a `#[grain]` block takes `&self` and commits nothing. Clients can call it with HTTP `GET` and
/// watch its result. It can call other grains, but its only permitted effect is an ephemeral event.
///
/// With `#[read(stale_ms = N)]`, where `N` is 1 to 60,000, each host caches the reply for up to `N` milliseconds and
/// serves identical calls without a turn of the grain. Use it for grains with many readers. A caller may then not see
/// its own latest write.
///
/// Changes made through interior mutability, such as a `Cell` or a library's random number generator, persist only if a
/// later turn commits. A generator can therefore repeat its output after a restart. Use `getrandom` for numbers that
/// must not repeat. A read that changes the saved state fails in tests and under `granary dev`.
#[proc_macro_attribute]
pub fn read(_: TokenStream, item: TokenStream) -> TokenStream {
    expand::stray_read(item.into()).into()
}

/// Derives serde's `Serialize` without a direct dependency on serde. Accepts `#[serde(...)]` attributes.
///
/// Every type parameter gets the trait as a bound. For other bounds, use serde's own derive.
#[proc_macro_derive(Serialize, attributes(serde))]
pub fn serialize(item: TokenStream) -> TokenStream {
    delegate::derive(item.into(), delegate::serialize).into()
}

/// Derives serde's `Deserialize` without a direct dependency on serde. Accepts `#[serde(...)]` attributes.
///
/// Every type parameter gets the trait as a bound. For other bounds, use serde's own derive.
#[proc_macro_derive(Deserialize, attributes(serde))]
pub fn deserialize(item: TokenStream) -> TokenStream {
    delegate::derive(item.into(), delegate::deserialize).into()
}

/// Derives schemars' `JsonSchema` without a direct dependency on schemars. Accepts `#[schemars(...)]` and
/// `#[serde(...)]` attributes.
///
/// Doc comments become descriptions in the schema, and so in the host's OpenAPI document.
#[proc_macro_derive(JsonSchema, attributes(schemars, serde))]
pub fn json_schema(item: TokenStream) -> TokenStream {
    delegate::derive(item.into(), delegate::json_schema).into()
}

/// Derives the `GrainError` trait for a struct or enum. The trait's documentation has an example.
///
/// - The first paragraph of a variant's or struct's doc comment is its error message. Without one, the message is
///   derived from the name: `OutOfStock` becomes `out of stock`.
/// - `#[status(409)]` sets the HTTP status, from 400 to 599. On an enum, it sets the default for the variants.
/// - `#[from]` on a variant that wraps a `CallError`, an `EffectError` or another `GrainError` lets `?` convert that
///   error. The variant takes its message and status from the wrapped error.
#[proc_macro_derive(GrainError, attributes(status, from))]
pub fn grain_error(item: TokenStream) -> TokenStream {
    error::derive(item.into()).into()
}

/// Defines a macro for each attribute that `#[grain]` interprets, because rustdoc lists only items that exist.
/// `granary-sdk` re-exports and documents them under `cfg(doc)`.
macro_rules! inert_attributes {
    ($($name:ident),+) => {$(
        /// This attribute works only within `#[grain]`, and needs no import.
        #[proc_macro_attribute]
        pub fn $name(_: TokenStream, item: TokenStream) -> TokenStream {
            let item = proc_macro2::TokenStream::from(item);
            let message = concat!("`#[", stringify!($name), "]` works only within `#[grain]`");
            let error = syn::Error::new_spanned(&item, message).into_compile_error();
            quote::quote!(#error #item).into()
        }
    )+};
}

inert_attributes!(
    check, formerly, http, internal, on_close, on_join, on_leave, on_message, row, signal, task, topic, users
);
inert_attributes!(non_atomic, on_disconnect, serializable);

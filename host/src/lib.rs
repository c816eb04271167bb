//! A host of grains: stateful functions whose memory is their state.
//!
//! # The path of a call
//!
//! 1. [`http`]: a request becomes an [`Invocation`](calls::Invocation): method, arguments, deadline, idempotency key.
//! 2. [`calls`]: here, there, or unknown? On one host: here.
//! 3. `activation`: the grain's mailbox; one turn at a time. A grain that isn't in memory is restored from [`storage`]
//!    into a slot of the slab.
//! 4. [`wasm`]: the turn. Arguments go in, the result comes out, calls to other grains suspend it.
//! 5. [`snapshot`]: the pages that the turn changed become a delta.
//! 6. [`storage`]: the delta goes into the commit log; one fdatasync serves all that wait. Meanwhile the next turn
//!    runs.
//! 7. The reply leaves when everything that it could see is durable.
//!
//! Decisions on the way (who runs next, which reply waits for what, what a repeated call gets) are in `granary_core`,
//! without I/O. [`host`] builds the parts and starts and stops them.

pub mod config;
#[doc(hidden)]
pub mod fuzzing;
pub mod host;

pub use granary_base::{audit, outlet, spans, telemetry};
#[doc(hidden)]
pub use granary_base::{clock, threads};
pub use granary_http as http;
pub use granary_runtime::{calls, description, modules, operations, restart};
pub use granary_storage as storage;
pub use granary_wasm as wasm;
pub use granary_wasm::snapshot;

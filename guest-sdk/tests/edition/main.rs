//! Edition 2 on the test host. The types select it one by one, because the feature would switch the whole workspace.

#![cfg(not(target_arch = "wasm32"))]
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]
#![allow(missing_docs, unreachable_pub, unnameable_types, reason = "test grains")]

mod causes;
mod floats;
mod grains;
mod outcomes;
mod retries;

//! Sends guests' HTTP requests.
//!
//! [`Request`] validates what a guest asks for. The operator's [`Grant`] for its [`Origin`] says whether private
//! addresses are allowed, and carries the secrets. [`Client`] resolves the host, checks the addresses, and sends the
//! request until it gets a response or its timeout passes.
//!
//! **Not here:** which origins a type may reach, and making requests and responses durable (`granary_runtime`).

mod address;
mod chunks;
mod client;
mod failure;
mod origin;
mod request;
mod retry;

pub use chunks::Chunk;
pub use client::{Client, ClientConfig, Grant, Labels, Response, Slot};
pub use failure::{Failure, FailureCode};
pub use origin::Origin;
pub use request::{Request, fuzz_request};

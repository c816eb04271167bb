//! Sends guests' HTTP requests.
//!
//! [`Request`] validates what a guest asks for. The operator's [`Grant`] for its [`Origin`] says whether private
//! addresses are allowed, and carries the secrets. [`Client`] resolves the host, checks the addresses, makes one
//! attempt, and says whether and when to repeat it. Each attempt needs a [`Slot`], which origins and grains share fairly.
//!
//! **Not here:** which origins a type may reach, and making requests and responses durable (`granary_runtime`).

mod address;
mod chunks;
mod client;
mod failure;
mod latin1;
mod limits;
mod origin;
mod pending;
mod placeholders;
mod request;
mod retry;

pub use chunks::Chunk;
pub use client::{Attempts, Client, ClientConfig, Grant, Labels, Outcome, Part, Receiver, Response, Step};
pub use failure::{Failure, FailureCode};
pub use limits::{Owner, ResponseMemory, Slot};
pub use origin::Origin;
pub use pending::{NotAdmitted, PendingRequest, PendingRequests};
pub use placeholders::Place;
pub use request::{Request, fuzz_request};

//! Sockets, webhooks, single-use URLs and tokens, as far as the guest `portal` does not test them.

#![cfg(feature = "http")]

mod sessions;
mod sockets;
mod tasks;
mod users;
mod webhooks;

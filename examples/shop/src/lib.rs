//! A shop of two grain types that use each other: an order reserves stock, and stock notifies the orders waiting for it.
//!
//! `granary build`, `dev` and `deploy` make one module for each exported type.

mod order;
mod stock;
#[cfg(test)]
mod tests;

pub use order::{Order, OrderError, Status};
pub use stock::Stock;

granary_sdk::export!(Order, Stock);

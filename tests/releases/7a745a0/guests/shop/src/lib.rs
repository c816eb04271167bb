//! A shop of two grain types that call each other: an order reserves stock, and stock notifies the orders waiting for it.
//!
//! `granary build`, `dev` and `deploy` make one module for each exported type.

mod order;
mod stock;
#[cfg(test)]
mod tests;

pub use order::{Order, OrderError, Status};
pub use stock::{Stock, StockError};

granary_sdk::export!(Order, Stock);

//! Methods without a transaction: what their errors keep, and how their deliveries are retried.

mod errors;
mod grains;
mod outcomes;
mod retries;

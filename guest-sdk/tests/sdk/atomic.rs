//! Edition 3 on the test host: a method is all or nothing.

mod bulk;
mod calls;
mod editions;
mod errors;
mod grains;
#[cfg(feature = "http")]
mod handlers;
mod reads;
mod tasks;

//! A method is all or nothing.

mod bulk;
mod calls;
mod errors;
mod grains;
#[cfg(feature = "http")]
mod handlers;
mod reads;
mod tasks;

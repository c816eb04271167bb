//! Runs each delivery of a webhook once, by its ID.

pub(crate) mod expiry;
mod staged;

//! Runs each delivery of a webhook once, by its ID.

pub(crate) mod expiry;
pub(crate) mod functions;
mod staged;

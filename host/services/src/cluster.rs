//! The cluster's members, as operators see them.

pub(crate) mod health;
pub(crate) mod http_addresses;
pub(crate) mod readiness;

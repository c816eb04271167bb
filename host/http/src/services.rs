//! The services that the routes call.
//!
//! This crate's unit tests replace some of their methods by a script, to see what a route passes on and to produce
//! results that only a cluster would. Swapping the types at compile time keeps dynamic dispatch and type parameters out
//! of the call path.

#[cfg(not(test))]
pub(crate) use granary_services::{Services, query::Query};

#[cfg(test)]
pub(crate) use crate::tests::script::{Query, Services};

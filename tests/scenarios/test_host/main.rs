//! The test guests on the SDK's test host, which must treat them as a real host does. Each file has one guest's tests.
//!
//! They are not in the guests' own crates, where each would have to link the engine into another binary.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod invoice;
mod portal;
mod site;

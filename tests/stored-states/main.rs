//! Tests of real hosts on states that the test writes into their storage, because no running host would leave them behind.
//!
//! This is a package of its own, since `granary-tests` knows only the binary and the scenarios build without storage.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod lost_roots;

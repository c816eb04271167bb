//! Logging: a re-export of the `log` crate.
//!
//! ```
//! use granary_sdk::prelude::*;
//! # let _host = granary_sdk::testing::Host::new();
//!
//! log::info!("{} items added", 3);
//! # assert_eq!(granary_sdk::testing::take_logs(), [(log::Level::Info, "3 items added".to_owned())]);
//! ```
//!
//! The host tags each record with the grain's type and key and with the request ID. Read the records with
//! `granary logs`. They are kept even if the turn is rolled back. Each line on stdout or stderr also becomes a record.
//!
//! The prelude exports the crate itself rather than this module: otherwise `log::info!` would be ambiguous in a guest
//! that also depends on `log`.

pub use ::log::*;

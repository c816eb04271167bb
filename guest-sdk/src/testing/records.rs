//! The records that grains log in a test.

use std::cell::RefCell;

use log::Level;

thread_local! {
    static RECORDS: RefCell<Vec<(Level, String)>> = RefCell::default();
}

/// Returns and clears the log records that this test's grains have written. Records are kept per thread, so parallel
/// tests do not see each other's.
///
/// ```
/// # use granary_sdk::prelude::*;
/// let _host = granary_sdk::testing::Host::new();
/// log::warn!("low stock");
/// assert_eq!(granary_sdk::testing::take_logs(), [(log::Level::Warn, "low stock".to_owned())]);
/// ```
pub fn take_logs() -> Vec<(Level, String)> {
    RECORDS.take()
}

pub(crate) fn write_log(level: Level, message: &str) {
    RECORDS.with_borrow_mut(|records| records.push((level, message.to_owned())));
}

//! The records that grains log in a test.

use std::cell::RefCell;
use std::sync::{Arc, Mutex, PoisonError};

use log::Level;

/// A test's records. Threads that run grains for the test share them.
type Records = Arc<Mutex<Vec<(Level, String)>>>;

thread_local! {
    static RECORDS: RefCell<Records> = RefCell::default();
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
    std::mem::take(&mut of_this_thread().lock().unwrap_or_else(PoisonError::into_inner))
}

pub(crate) fn write_log(level: Level, message: &str) {
    let records = of_this_thread();
    let mut records = records.lock().unwrap_or_else(PoisonError::into_inner);
    records.push((level, message.to_owned()));
}

pub(super) fn of_this_thread() -> Records {
    RECORDS.with_borrow(Arc::clone)
}

/// Has this thread write where the test's does.
pub(super) fn share(records: Records) {
    RECORDS.set(records);
}

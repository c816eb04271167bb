//! Log records of a grain: `log::info!("{n} added")` of the crate `log`, from any of the guest's libraries. The host
//! adds type, key and request id.
//!
//! Nothing is filtered here. Each line of `println!` and `eprintln!` becomes a record, too.

use std::fmt;

use log::{Level, LevelFilter, Log, Metadata, Record};

#[cfg(target_arch = "wasm32")]
use crate::bindings as outside;
#[cfg(not(target_arch = "wasm32"))]
use crate::testing as outside;

/// Sends records to the host from now on, unless the guest has a logger of its own.
pub(crate) fn start() {
    if log::set_logger(&ToHost).is_ok() {
        log::set_max_level(LevelFilter::Trace);
    }
}

/// Sends one log record to the host.
pub fn write(level: Level, message: fmt::Arguments<'_>) {
    match message.as_str() {
        Some(text) => outside::write_log(level, text),
        None => outside::write_log(level, &message.to_string()),
    }
}

struct ToHost;

impl Log for ToHost {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &Record<'_>) {
        write(record.level(), *record.args());
    }

    fn flush(&self) {}
}

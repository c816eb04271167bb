//! `wit/` in the canonical ABI: imports as functions, exports by one macro. On wasm32 only.
//!
//! Converts between the generated records and the SDK's own types; it decides nothing.

#![allow(
    unsafe_code,
    reason = "the canonical ABI reads and writes linear memory; wit-bindgen generates that code"
)]
#![allow(
    unnameable_types,
    unreachable_pub,
    clippy::allow_attributes_without_reason,
    reason = "generated code follows its own style"
)]

use std::panic::PanicHookInfo;

use crate::call::Failure;
use crate::{Fault, FaultKind, RawCall};

mod caller;
#[cfg(target_os = "wasi")]
mod clearing;
mod effects;
mod exported;
#[rustfmt::skip]
#[allow(
    unused_qualifications,
    clippy::too_many_lines,
    clippy::undocumented_unsafe_blocks,
    clippy::unwrap_used,
    reason = "generated code follows its own style"
)]
mod generated;
mod init_hook;

use generated::granary::grain::{calls, log as host_log, types};

#[doc(hidden)]
pub use exported::{Exported, bytes, named};
#[doc(hidden)]
pub use generated::*;

/// A grain's way to its host. Imports need no state, and the host knows the request.
#[derive(Debug)]
pub(crate) struct Link;

impl Link {
    pub(crate) const fn for_task() -> Self {
        Self
    }

    pub(crate) fn id(&self, number: u32) -> u128 {
        let (high, low) = granary::grain::ids::get(number);
        u128::from(high) << 64 | u128::from(low)
    }

    pub(crate) fn invoke(&self, _: &str, call: RawCall) -> Result<Vec<u8>, Failure> {
        calls::invoke(&call.into()).map_err(Failure::from)
    }

    pub(crate) fn invoke_all(&self, _: &str, all: Vec<RawCall>) -> Vec<Result<Vec<u8>, Failure>> {
        let all: Vec<calls::Call> = all.into_iter().map(calls::Call::from).collect();
        calls::invoke_all(&all)
            .into_iter()
            .map(|reply| reply.map_err(Failure::from))
            .collect()
    }
}

pub(crate) fn write_log(level: log::Level, message: &str) {
    host_log::write(level.into(), message);
}

/// What an instance does once.
fn begin() {
    crate::records::start();
    std::panic::set_hook(Box::new(log_panic));
}

/// A panic is one log record with its place; the trap follows.
fn log_panic(panic: &PanicHookInfo<'_>) {
    let message = panic.payload_as_str().unwrap_or("no message");
    let record = match panic.location() {
        Some(place) => format!("panicked at {place}: {message}"),
        None => format!("panicked: {message}"),
    };
    write_log(log::Level::Error, &record);
}

impl From<types::Context> for crate::Context {
    fn from(context: types::Context) -> Self {
        Self::new(context.key, context.request_id, Link)
    }
}

impl From<RawCall> for calls::Call {
    fn from(call: RawCall) -> Self {
        Self {
            grain_type: call.grain_type,
            key: call.key,
            method: call.method,
            args: call.args,
        }
    }
}

impl From<calls::CallError> for Failure {
    fn from(error: calls::CallError) -> Self {
        Self {
            code: error.code,
            message: error.message,
            error: error.error,
        }
    }
}

impl From<Fault> for types::Fault {
    fn from(fault: Fault) -> Self {
        Self {
            kind: match fault.kind {
                FaultKind::BadArguments => types::FaultKind::BadArguments,
                FaultKind::UnknownMethod => types::FaultKind::UnknownMethod,
                FaultKind::GuestError => types::FaultKind::GuestError,
                FaultKind::CallFailed => types::FaultKind::CallFailed,
            },
            message: fault.message,
            error: fault.error,
            status: fault.status,
            code: fault.code,
        }
    }
}

impl From<log::Level> for host_log::Level {
    fn from(level: log::Level) -> Self {
        match level {
            log::Level::Trace => Self::Trace,
            log::Level::Debug => Self::Debug,
            log::Level::Info => Self::Info,
            log::Level::Warn => Self::Warn,
            log::Level::Error => Self::Error,
        }
    }
}

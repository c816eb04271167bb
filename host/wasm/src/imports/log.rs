//! `granary:grain/log`: records of the grain, and the limit on how many a turn may write.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use granary_core::guest::{LogLevel, LogSource, TurnFailure, TurnHost};
use wasmtime::{Caller, Linker};

use super::last_words::{LastWords, Words};
use super::log_rate::LogRate;
use super::{GuestState, memory_and_state};
use crate::abi::GuestMemory;
use crate::config::WasmConfig;
use crate::failure::raise;

/// Rust's runtime writes this after a panic or a failed allocation. A guest has no environment to set it in, and its
/// error already holds a backtrace.
const BACKTRACE_ADVICE: &str = "note: run with `RUST_BACKTRACE=1`";

/// Lets a turn's first records through, cut to their limit.
pub(super) struct LogGate {
    host: Arc<dyn TurnHost>,
    rate: Arc<LogRate>,
    written: AtomicU32,
    records: u32,
    limit: usize,
    last: Mutex<LastWords>,
}

impl LogGate {
    pub(super) fn new(host: Arc<dyn TurnHost>, rate: Arc<LogRate>, config: &WasmConfig) -> Arc<LogGate> {
        Arc::new(LogGate {
            host,
            rate,
            written: AtomicU32::new(0),
            records: config.log_records,
            limit: config.log_record_limit,
            last: Mutex::default(),
        })
    }

    /// The longest record in bytes.
    pub(super) fn limit(&self) -> usize {
        self.limit
    }

    /// The guest's last words, if it trapped now.
    pub(super) fn last_words(&self) -> Option<Words> {
        self.last().words()
    }

    fn last(&self) -> MutexGuard<'_, LastWords> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Passes a record on, unless the turn or all guests together have written too many.
    pub(super) fn write(&self, level: LogLevel, source: LogSource, message: &str) {
        if source == LogSource::Stderr && message.starts_with(BACKTRACE_ADVICE) {
            return;
        }
        let message = &message[..message.floor_char_boundary(self.limit)];
        self.last().hear(level, source, message);
        // Counts up to one above the limit, and so never overflows.
        let before = self.written.load(Ordering::Relaxed);
        if before > self.records {
            return;
        }
        self.written.store(before + 1, Ordering::Relaxed);
        let used = f64::from(before) / f64::from(self.records.max(1));
        if !self.rate.admits(Instant::now(), used) {
            return;
        }
        if before == self.records {
            let notice = format!(
                "the turn wrote more than {} log records; dropping the rest",
                self.records
            );
            return self.host.log(LogLevel::Warn, LogSource::Log, &notice);
        }
        self.host.log(level, source, message);
    }
}

pub(super) fn add_to_linker(linker: &mut Linker<GuestState>) -> wasmtime::Result<()> {
    linker.func_wrap(
        "granary:grain/log@0.1.0",
        "write",
        |mut caller: Caller<'_, GuestState>, level: u32, ptr: u32, len: u32| {
            let level = match level {
                0 => LogLevel::Trace,
                1 => LogLevel::Debug,
                2 => LogLevel::Info,
                3 => LogLevel::Warn,
                4 => LogLevel::Error,
                tag => return Err(raise(TurnFailure::Abi(format!("invalid log level {tag}")))),
            };
            let (memory, state) = memory_and_state(&mut caller)?;
            state.free_turn()?;
            let gate = state.gate()?;
            // The whole memory is the limit: a long message is cut, not an error.
            let message = GuestMemory::new(memory)
                .text(ptr, len, memory.len(), "a log message")
                .map_err(raise)?;
            gate.write(level, LogSource::Log, message);
            Ok(())
        },
    )?;
    Ok(())
}

//! The log of a command that serves: a record a line, by levels, to stderr.
//!
//! Lines are written in the background, so that logging never waits for the log's reader, or fails with it.
//! All output of this process on stdout and stderr goes that way while it serves, panics too.

mod filter;
mod form;
mod record;
mod short;
mod writer;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::panic::PanicHookInfo;
use std::time::{Duration, SystemTime};

use granary_host::log_output::{self, LogOutput};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;

pub(crate) use self::form::Form;
use self::record::{Record, Value};
use self::writer::Writer;
use crate::progress;

const VARIABLE: &str = "GRANARY_LOG";
/// The levels unless `GRANARY_LOG` says otherwise. The WASI library has a span at `info` for each call of a guest's.
const DEFAULT: &str = "info,wasmtime_wasi=warn,wiggle=warn";
/// How long a process that ends waits for its last lines: their reader may be gone or asleep.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The way to this process' log and stdout.
#[derive(Debug)]
pub(crate) struct Output {
    log: Writer,
    out: Writer,
}

/// Logs to stderr what `GRANARY_LOG` lets through: a level, or levels by modules.
pub(crate) fn start(form: Form) -> Output {
    let chosen = std::env::var(VARIABLE).unwrap_or_default();
    let (filter, warning) = filter::parse(&chosen, form.levels());
    let form = form.coloured(io::stderr().is_terminal());
    let log = Writer::start("log", descriptor(&io::stderr()), move |dropped| missing(form, dropped));
    let notice = |dropped| format!("{dropped} lines were dropped");
    let out = Writer::start("stdout", descriptor(&io::stdout()), notice);
    log_output::register(log.clone());
    let lines = Lines { form, log: log.clone() };
    let panics = Lines { form, log: log.clone() };
    std::panic::set_hook(Box::new(move |panic| panics.panic(panic)));
    tracing_subscriber::registry().with(filter).with(lines).init();
    if let Some(warning) = warning {
        tracing::warn!("{warning}");
    }
    progress::leave_to_log();
    Output { log, out }
}

impl Output {
    /// Prints a line on stdout.
    pub(crate) fn print(&self, line: String) {
        self.out.push(line);
    }

    /// Gives the lines so far a while to be written.
    pub(crate) fn flush(&self) {
        self.log.flush(FLUSH_TIMEOUT);
        self.out.flush(FLUSH_TIMEOUT);
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        self.flush();
    }
}

/// The descriptor itself: a thread that waits for a reader would hold the lock of the library's own handle. A closed
/// descriptor takes all.
fn descriptor(of: &impl AsFd) -> Box<dyn Write + Send> {
    match of.as_fd().try_clone_to_owned() {
        Ok(descriptor) => Box::new(File::from(descriptor)),
        Err(_) => Box::new(io::sink()),
    }
}

/// The line that reports dropped records.
fn missing(form: Form, dropped: u64) -> String {
    let mut record = Record::new(SystemTime::now(), Level::WARN, module_path!());
    record.message = format!("{dropped} records were dropped: the log was not writable or its reader was too slow");
    form.line(&record).unwrap_or_default()
}

/// Makes a line of each event.
#[derive(Debug)]
struct Lines {
    form: Form,
    log: Writer,
}

impl<S: Subscriber> Layer<S> for Lines {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let about = event.metadata();
        let mut record = Record::new(SystemTime::now(), *about.level(), about.target());
        event.record(&mut record);
        self.push(&record);
    }
}

impl Lines {
    fn push(&self, record: &Record<'_>) {
        if let Some(line) = self.form.line(record) {
            self.log.push(line);
        }
    }

    /// Logs a panic, whatever levels were chosen.
    fn panic(&self, panic: &PanicHookInfo<'_>) {
        let mut record = Record::new(SystemTime::now(), Level::ERROR, module_path!());
        let said = panic.payload_as_str().unwrap_or("no message");
        record.message = format!("panic: {said}");
        let thread = std::thread::current();
        let name = thread.name().unwrap_or("unnamed");
        record.fields.push(("thread", Value::Text(name.to_owned())));
        if let Some(place) = panic.location() {
            record.fields.push(("place", Value::Text(place.to_string())));
        }
        // Empty unless `RUST_BACKTRACE` asks for a trace.
        let trace = Backtrace::capture();
        if trace.status() == BacktraceStatus::Captured {
            record.fields.push(("backtrace", Value::Text(trace.to_string())));
        }
        self.push(&record);
    }
}

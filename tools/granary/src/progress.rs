//! A line on the terminal about work that takes a while: what it is and how long it has taken. The line is rewritten,
//! and nothing is left of it at the end.
//!
//! Builds by cargo have cargo's own line. Where stdout or stderr is no terminal, there is no line: a file or a pager
//! would keep all of them.

use std::io::{IsTerminal, stderr, stdout};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::output::{clear_line, note, note_part};

/// How often the line is written anew. Work that takes less has none.
const INTERVAL: Duration = Duration::from_millis(200);

/// Whether a log has the terminal for itself.
static IS_LOGGING: AtomicBool = AtomicBool::new(false);

/// From here on there are no lines: records of a log would run into them.
pub(crate) fn leave_to_log() {
    IS_LOGGING.store(true, Ordering::Relaxed);
}

/// The line of some work, until this is dropped.
#[derive(Debug)]
pub(crate) struct Progress {
    line: Arc<Line>,
    writer: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Line {
    /// `None` at the end.
    says: Mutex<Option<String>>,
    ended: Condvar,
    begun: Instant,
}

impl Progress {
    /// Begins with some work, called for example `building counter`.
    pub(crate) fn new(work: impl Into<String>) -> Progress {
        Progress::start(work, stdout().is_terminal())
    }

    /// The same for work that streams its result to stdout. The line is shown only if that is redirected.
    pub(crate) fn beside_output(work: impl Into<String>) -> Progress {
        Progress::start(work, !stdout().is_terminal())
    }

    fn start(work: impl Into<String>, is_wanted: bool) -> Progress {
        let line = Arc::new(Line {
            says: Mutex::new(Some(work.into())),
            ended: Condvar::new(),
            begun: Instant::now(),
        });
        let written = line.clone();
        // Without a thread the work goes on, and nobody sees how far it is.
        let writer = (is_wanted && is_shown()).then(|| std::thread::Builder::new().spawn(move || written.write()));
        Progress {
            line,
            writer: writer.and_then(Result::ok),
        }
    }

    /// Writes a line to stderr, above the line of the work.
    pub(crate) fn note(&self, text: std::fmt::Arguments<'_>) {
        let _not_rewritten = self.line.says();
        if self.writer.is_some() {
            clear_line();
        }
        note!("{text}");
    }

    /// Goes on with other words.
    pub(crate) fn say(&self, work: impl Into<String>) {
        *self.line.says() = Some(work.into());
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        *self.line.says() = None;
        self.line.ended.notify_one();
        if let Some(writer) = self.writer.take() {
            let _ = writer.join();
        }
    }
}

impl Line {
    fn says(&self) -> MutexGuard<'_, Option<String>> {
        self.says.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) {
        let mut is_written = false;
        let mut says = self.says();
        while says.is_some() {
            let waited = self.ended.wait_timeout(says, INTERVAL);
            says = waited.unwrap_or_else(PoisonError::into_inner).0;
            if let Some(work) = says.as_deref() {
                clear_line();
                note_part!("{}", text(work, self.begun.elapsed()));
                is_written = true;
            }
        }
        if is_written {
            clear_line();
        }
    }
}

fn is_shown() -> bool {
    let knows_codes = std::env::var_os("TERM").is_some_and(|term| term != "dumb");
    knows_codes && !IS_LOGGING.load(Ordering::Relaxed) && stderr().is_terminal()
}

/// The line's text. What doesn't fit in the terminal's line is cut off there: a second line couldn't be cleared.
fn text(work: &str, time: Duration) -> String {
    format!("\x1b[?7l{work}, {} s\x1b[?7h", time.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_the_work_and_its_time() {
        let text = text("building counter", Duration::from_millis(3_900));
        assert_eq!(text, "\x1b[?7lbuilding counter, 3 s\x1b[?7h");
    }

    #[test]
    fn work_that_nobody_sees_goes_on() {
        leave_to_log();
        let progress = Progress::new("working");
        progress.say("still working");
        assert!(progress.writer.is_none());
    }
}

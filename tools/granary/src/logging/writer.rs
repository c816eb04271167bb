//! Writes lines to stdout or stderr without ever blocking the caller, on tracing-appender's lossy queue and thread.
//!
//! This adds what the library lacks: a limit in bytes, a count of failed writes, a line that reports losses, and a flush
//! that leaves the thread running, because a host goes on serving if its restart fails.

use std::io::{self, ErrorKind, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;

use granary_host::log_output::LogOutput;
use tracing_appender::non_blocking::{NonBlocking, NonBlockingBuilder};

/// The most lines that wait to be written.
const MAX_LINES: usize = 16_384;
/// The most bytes that wait to be written, so that a stalled reader cannot exhaust the host's memory.
const MAX_BYTES: usize = 4 << 20;
/// The pause before another write to a non-blocking descriptor that is full.
const RETRY_DELAY: Duration = Duration::from_millis(10);

const UNPOISONED: &str = "nothing panics under this lock";

/// A handle to one queue of lines and its thread.
#[derive(Clone, Debug)]
pub(super) struct Writer {
    queue: NonBlocking,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    counts: Mutex<Counts>,
    /// Signalled when `pending_bytes` reaches zero.
    drained: Condvar,
}

#[derive(Debug, Default)]
struct Counts {
    /// The size of the lines that are queued or being written.
    pending_bytes: usize,
    dropped: u64,
}

impl Shared {
    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().expect(UNPOISONED)
    }
}

impl Writer {
    /// Starts the thread `name`. `notice` makes the line that reports a number of dropped lines.
    pub(super) fn start(
        name: &str,
        out: impl Write + Send + 'static,
        notice: impl Fn(u64) -> String + Send + 'static,
    ) -> Writer {
        let shared = Arc::<Shared>::default();
        let sink = Sink {
            out,
            notice,
            shared: shared.clone(),
            reported: 0,
            is_torn: false,
        };
        let builder = NonBlockingBuilder::default()
            .lossy(true)
            .buffered_lines_limit(MAX_LINES);
        let (queue, guard) = builder.thread_name(name).finish(sink);
        // If the queue is full, the guard's destructor prints to stdout, which may be the very pipe that has stalled.
        std::mem::forget(guard);
        Writer { queue, shared }
    }

    /// Queues a line, which has no line break yet, or drops and counts it.
    pub(super) fn push(&self, mut line: String) {
        line.push('\n');
        let mut counts = self.shared.counts();
        if counts.pending_bytes + line.len() <= MAX_BYTES && self.enqueue(&line) {
            counts.pending_bytes += line.len();
        } else {
            counts.dropped += 1;
        }
    }

    /// Returns whether the queue had room. Only its counter shows that, so the caller must hold the lock.
    fn enqueue(&self, line: &str) -> bool {
        let overflows = self.queue.error_counter();
        let before = overflows.dropped_lines();
        self.queue.clone().write_all(line.as_bytes()).is_ok() && overflows.dropped_lines() == before
    }
}

impl LogOutput for Writer {
    fn dropped(&self) -> u64 {
        self.shared.counts().dropped
    }

    fn flush(&self, timeout: Duration) -> bool {
        let is_pending = |counts: &mut Counts| counts.pending_bytes > 0;
        let waited = self
            .shared
            .drained
            .wait_timeout_while(self.shared.counts(), timeout, is_pending);
        !waited.expect(UNPOISONED).1.timed_out()
    }
}

/// The thread's end of the queue. It gets one whole line in each `write`.
struct Sink<W, N> {
    out: W,
    notice: N,
    shared: Arc<Shared>,
    /// How many of the dropped lines a notice has reported.
    reported: u64,
    /// Whether the last line was cut short, so that the next one must begin with a line break.
    is_torn: bool,
}

impl<W: Write, N: Fn(u64) -> String> Sink<W, N> {
    /// Writes a notice if lines were dropped since the last one.
    fn report(&mut self) -> io::Result<()> {
        let dropped = self.shared.counts().dropped;
        if dropped > self.reported {
            let notice = (self.notice)(dropped - self.reported) + "\n";
            self.write_line(notice.as_bytes())?;
            self.reported = dropped;
        }
        Ok(())
    }

    fn write_line(&mut self, line: &[u8]) -> io::Result<()> {
        let text = [if self.is_torn { &b"\n"[..] } else { &[] }, line].concat();
        let mut left = &text[..];
        while !left.is_empty() {
            match self.out.write(left) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(taken) => {
                    left = &left[taken..];
                    self.is_torn = !left.is_empty();
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                // The parent process may have passed down a non-blocking descriptor.
                Err(error) if error.kind() == ErrorKind::WouldBlock => std::thread::sleep(RETRY_DELAY),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

impl<W: Write, N: Fn(u64) -> String> Write for Sink<W, N> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let written = self.report().and_then(|()| self.write_line(line));
        let mut counts = self.shared.counts();
        counts.dropped += u64::from(written.is_err());
        counts.pending_bytes -= line.len();
        if counts.pending_bytes == 0 {
            self.shared.drained.notify_all();
        }
        written.map(|()| line.len())
    }

    /// The thread calls this when it has emptied the queue.
    fn flush(&mut self) -> io::Result<()> {
        self.report()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::sync::mpsc::{Receiver, Sender, channel};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    /// An output that blocks until its gate is dropped, and then takes as many bytes as its script says, or fails.
    struct Output {
        entered: Sender<()>,
        gate: Receiver<()>,
        script: VecDeque<Result<usize, ErrorKind>>,
        written: Arc<Mutex<Vec<u8>>>,
    }

    impl Write for Output {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.entered.send(()).unwrap();
            self.gate.recv().unwrap_err();
            let taken = self.script.pop_front().unwrap_or(Ok(bytes.len()))?;
            self.written.lock().unwrap().extend_from_slice(&bytes[..taken]);
            Ok(taken)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Pushes `first`, runs `meanwhile` while the thread is blocked on it, and then pushes `last`. Returns all that was
    /// written, and the number of dropped lines.
    fn written(script: &[Result<usize, ErrorKind>], meanwhile: impl FnOnce(&Writer)) -> (String, u64) {
        let ((entered, has_entered), (open, gate)) = (channel(), channel());
        let written = Arc::<Mutex<Vec<u8>>>::default();
        let output = Output {
            entered,
            gate,
            script: script.iter().copied().collect(),
            written: written.clone(),
        };
        let writer = Writer::start("log", output, |dropped| format!("{dropped} dropped"));
        writer.push("first".to_owned());
        has_entered.recv().unwrap();
        meanwhile(&writer);
        assert!(!writer.flush(Duration::ZERO));
        drop(open);
        assert!(writer.flush(TIMEOUT));
        writer.push("last".to_owned());
        assert!(writer.flush(TIMEOUT));
        (
            String::from_utf8(written.lock().unwrap().clone()).unwrap(),
            writer.dropped(),
        )
    }

    #[test]
    fn a_stalled_reader_blocks_nobody_and_is_told_how_many_lines_were_dropped() {
        let flood = |writer: &Writer| (0..MAX_LINES + 7).for_each(|number| writer.push(number.to_string()));
        let kept: String = (0..MAX_LINES).map(|number| format!("{number}\n")).collect();
        assert_eq!(written(&[], flood), (format!("first\n7 dropped\n{kept}last\n"), 7));
    }

    #[test]
    fn waiting_lines_are_limited_in_bytes() {
        let long = "x".repeat(MAX_BYTES / 2);
        let flood = |writer: &Writer| (0..3).for_each(|_| writer.push(long.clone()));
        assert!(written(&[], flood) == (format!("first\n2 dropped\n{long}\nlast\n"), 2));
    }

    #[test]
    fn a_line_that_is_taken_in_pieces_is_whole() {
        let pieces = [Ok(2), Err(ErrorKind::Interrupted), Err(ErrorKind::WouldBlock), Ok(1)];
        assert_eq!(written(&pieces, |_| ()), ("first\nlast\n".to_owned(), 0));
    }

    #[test]
    fn a_line_that_is_cut_short_does_not_run_into_the_next() {
        let full = [Ok(2), Err(ErrorKind::StorageFull)];
        assert_eq!(written(&full, |_| ()), ("fi\n1 dropped\nlast\n".to_owned(), 1));
    }

    #[test]
    fn failed_writes_are_counted_and_reported_once() {
        let more = |writer: &Writer| {
            ["b", "c", "d"]
                .into_iter()
                .for_each(|line| writer.push(line.to_owned()))
        };
        let full = [Err(ErrorKind::StorageFull); 3];
        assert_eq!(written(&full, more), ("3 dropped\nd\nlast\n".to_owned(), 3));
    }
}

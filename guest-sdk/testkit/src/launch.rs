//! Starts a host process and waits until it serves. Granary's own tests, benchmarks and demo use this too.

use std::io::{BufRead, BufReader, Error, ErrorKind, Result};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// Recovery reads the log, which takes seconds at most, even on a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs `command` until it prints `granary ready URL`, and returns the process with that URL. Every other line of its
/// standard output goes to `output`.
///
/// If it does not get that far, the process is gone, and the error is [`ErrorKind::UnexpectedEof`] or
/// [`ErrorKind::TimedOut`].
pub fn launch(command: &mut Command, mut output: impl FnMut(&str) + Send + 'static) -> Result<(Child, String)> {
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;
    let stdout = child.stdout.take().map(BufReader::new);
    let (sender, receiver) = mpsc::sync_channel(1);
    // Reads until the process is gone, because a full pipe would stop it.
    std::thread::spawn(move || {
        for line in stdout.into_iter().flat_map(BufRead::lines).map_while(Result::ok) {
            match line.strip_prefix("granary ready ") {
                Some(url) => drop(sender.try_send(url.trim().to_owned())),
                None => output(&line),
            }
        }
    });
    let (kind, cause) = match receiver.recv_timeout(START_TIMEOUT) {
        Ok(url) => return Ok((child, url)),
        Err(RecvTimeoutError::Disconnected) => (ErrorKind::UnexpectedEof, "it ended".to_owned()),
        Err(RecvTimeoutError::Timeout) => (ErrorKind::TimedOut, format!("it was killed after {START_TIMEOUT:?}")),
    };
    child.kill()?;
    Err(Error::new(kind, format!("{cause}: {}", child.wait()?)))
}

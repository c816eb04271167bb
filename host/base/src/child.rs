//! Child programs that end with whoever has started them.

use std::io::{self, Read};
use std::process::{Child, ExitStatus};
use std::time::{Duration, Instant};

/// Between two looks whether a child has ended.
const LOOK: Duration = Duration::from_millis(1);

/// A child that is killed when this value is dropped.
pub struct OwnedChild(pub Child);

impl OwnedChild {
    /// Waits for the child's end until `limit`, or until `is_over` says so. `None` if the child still runs then.
    pub fn wait(&mut self, limit: Instant, is_over: impl Fn() -> bool) -> io::Result<Option<ExitStatus>> {
        loop {
            let ended = self.0.try_wait()?;
            if ended.is_some() || Instant::now() >= limit || is_over() {
                return Ok(ended);
            }
            std::thread::sleep(LOOK);
        }
    }

    /// Ends the child now and takes its status, so that it's no zombie. Does nothing to a child that is gone already.
    pub fn kill(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Drop for OwnedChild {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Reads to the end and keeps the first `limit` bytes.
pub fn read(mut from: impl Read, limit: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    // A pipe that breaks ends the input. Bytes beyond the limit are read, too: a child that can't write hangs.
    let _ = from.by_ref().take(limit).read_to_end(&mut bytes);
    let _ = io::copy(&mut from, &mut io::sink());
    bytes
}

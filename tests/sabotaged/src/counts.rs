//! Reports what the process has done so far, for the test of a call's costs.

use std::io::{self, Write};
use std::os::unix::net::UnixListener;

use tokio::runtime::Handle;

/// Answers each connection to the socket with the totals of allocations, allocated bytes, copied bytes and spawned tasks.
pub(crate) fn serve(path: &str, runtime: Handle) -> io::Result<()> {
    let listener = UnixListener::bind(path)?;
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let (allocations, bytes) = granary_host::allocations();
            let copied = crate::copies::bytes();
            // tokio numbers its tasks consecutively. Its own count of them is an unstable feature.
            let tasks = runtime.spawn(async {}).id();
            // The test notices a missing line.
            let _ = writeln!(stream, "{allocations} {bytes} {copied} {tasks}");
        }
    });
    Ok(())
}

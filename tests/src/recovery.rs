//! Helpers for tests of backups and the archive.

use std::process::Command;

use serde_json::Value;

use crate::cli::run;
use crate::{Host, Request, wait};

/// The `archive` part of a host's status.
pub fn archive(host: &Host) -> Value {
    host.view()["archive"].take()
}

/// The present time as the archive writes it. Such texts sort by time.
fn now() -> String {
    run(Command::new("date").args(["-u", "+%Y-%m-%dT%H:%M:%S.%3NZ"]))
        .ok()
        .to_owned()
}

/// Waits until the host reports a recovery point from after this call, and returns its time.
pub fn next_point(host: &Host) -> String {
    let (asked, mut status) = (now(), Value::Null);
    let waited = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        wait::until("the archive has a new recovery point", || {
            status = archive(host);
            let point = status["recovery_point"].as_str().filter(|point| **point > *asked);
            point.map(str::to_owned)
        })
    }));
    waited.unwrap_or_else(|_| panic!("the archive's last status: {status}"))
}

/// Ends a restored cluster's pause through one of its hosts.
pub fn resume(host: &Host) -> Value {
    host.owner().send(&Request::new("POST", "/v1/cluster/resume")).value()
}

/// Starts a host on a directory that `granary restore` has filled, with the guests' machine code.
pub fn start_restored(host: &mut Host) {
    host.take_machine_code();
    host.start_again();
}

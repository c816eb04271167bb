//! Points in time that a host's archive has reached.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::{Host, wait};

/// Waits until the archive has all that was acknowledged so far, and returns a time after that in RFC 3339.
pub fn archived(host: &Host, deployed_type: &str) -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
    let through_ms = wait::until("the archive has caught up", || {
        let reply = host.client().fetch(&format!("/v1/history/{deployed_type}/none"));
        reply.json()["through_ms"]
            .as_u64()
            .filter(|through_ms| *through_ms > now)
    });
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(through_ms)).to_string()
}

//! Tells after a deploy what a new grain of the type costs.

use serde_json::Value;
use ureq::http::Method;

use crate::address::segment;
use crate::client::Client;
use crate::units::size;

/// Asks the host. `None` if it is of an older release, or the type's `activate` needs more than a throwaway grain has.
pub(crate) fn measure(client: &Client, kind: &str) -> Option<Value> {
    let path = format!("/v1/modules/{}/footprint", segment(kind));
    let answer = client.answer(Method::GET, &path, Vec::new()).ok()?;
    answer.status.is_success().then(|| answer.value().ok())?
}

/// The footprint as a line for people.
pub(crate) fn line(footprint: &Value) -> String {
    let bytes = |name: &str| size(footprint[name].as_u64().unwrap_or(0));
    let (memory, log, base) = (bytes("resident_bytes"), bytes("commit_bytes"), bytes("base_bytes"));
    let rest = match footprint["parked"] == true {
        true => format!("all grains share a base image of {base}"),
        false => "it is too large to be parked: build shared data in an init hook".to_owned(),
    };
    format!("  a new grain's state takes {memory} of memory and {log} of log; {rest}")
}

/// A line that says which garbage of the module reaches the disk, if any does.
pub(crate) fn garbage_note(footprint: &Value) -> Option<&'static str> {
    if footprint["clears_arguments"] == false {
        Some("  note: this module does not clear freed memory, so arguments and replies can reach the disk")
    } else if footprint["clears_stack"] == false {
        Some("  note: values on this module's stack can reach the disk; if its symbols are stripped, keep them")
    } else {
        None
    }
}

//! Tells after a deploy what a new grain of the type costs.

use granary_api::modules::Footprint;

use crate::address::segment;
use crate::client::Client;
use crate::document::Document;
use crate::units::size;

/// Asks the host. `None` if it is of an older release, or the type's `activate` needs more than a throwaway grain has.
pub(crate) fn measure(client: &Client, kind: &str) -> Option<Document<Footprint>> {
    client.get(&format!("/v1/modules/{}/footprint", segment(kind))).ok()
}

/// The footprint as a line for people.
pub(crate) fn line(footprint: &Footprint) -> String {
    let [memory, log, base] = [footprint.resident_bytes, footprint.commit_bytes, footprint.base_bytes].map(size);
    let rest = match footprint.parked {
        true => format!("all grains share a base image of {base}"),
        false => "it is too large to be parked: build shared data in an init hook".to_owned(),
    };
    format!("  a new grain's state takes {memory} of memory and {log} of log; {rest}")
}

/// A line that says which garbage of the module reaches the disk, if any does.
pub(crate) fn garbage_note(footprint: &Footprint) -> Option<&'static str> {
    if !footprint.clears_arguments {
        Some("  note: this module does not clear freed memory, so arguments and replies can reach the disk")
    } else if !footprint.clears_stack {
        Some("  note: values on this module's stack can reach the disk; if its symbols are stripped, keep them")
    } else {
        None
    }
}

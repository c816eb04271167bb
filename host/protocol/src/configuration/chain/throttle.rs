//! Limits how often a configuration is requested from, or sent to, each host.
//!
//! A host that is behind finds that out from every message about every slot. Acting on each would transfer the whole
//! configuration thousands of times. A suppressed message is equivalent to a lost one, which the chain tolerates.

use std::collections::BTreeMap;

use granary_core::id::HostId;
use granary_core::time::Time;

/// For each host that was recently sent a message, the earliest time for the next one.
#[derive(Clone, Debug, Default)]
pub(super) struct Throttle(BTreeMap<HostId, Time>);

impl Throttle {
    /// Returns whether `host` may be sent a message now, and if so starts the next interval.
    pub(super) fn admits(&mut self, now: Time, host: HostId, interval_nanos: u64) -> bool {
        if self.0.get(&host).is_some_and(|next| now < *next) {
            return false;
        }
        self.0.retain(|_, next| now < *next);
        self.0.insert(host, now.plus_nanos(interval_nanos));
        true
    }
}

//! Limits how often a configuration is requested from, or sent to, each host.
//!
//! A host that is behind finds that out from every message about every slot. Acting on each would transfer the whole
//! configuration thousands of times. A suppressed message is equivalent to a lost one, which the chain tolerates.

use std::collections::BTreeMap;

use granary_core::id::HostId;
use granary_core::time::Time;

/// How often the interval doubles. On a slow link the first copy is still on its way when the host asks again.
const DOUBLINGS_MOST: u32 = 4;

/// For each host that was recently sent a message, the earliest time for the next one, and how many it was sent.
#[derive(Clone, Debug, Default)]
pub(super) struct Throttle(BTreeMap<HostId, (Time, u32)>);

impl Throttle {
    /// Returns whether `host` may be sent a message now, and if so starts the next interval.
    pub(super) fn admits(&mut self, now: Time, host: HostId, interval_nanos: u64) -> bool {
        if self.0.get(&host).is_some_and(|(next, _)| now < *next) {
            return false;
        }
        let longest = interval_nanos << DOUBLINGS_MOST;
        self.0.retain(|_, (next, _)| now < next.plus_nanos(longest));
        let sent = self.0.get(&host).map_or(0, |(_, sent)| *sent).min(DOUBLINGS_MOST);
        self.0.insert(host, (now.plus_nanos(interval_nanos << sent), sent + 1));
        true
    }
}

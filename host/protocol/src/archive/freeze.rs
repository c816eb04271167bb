//! Collects marks that were all made while their hosts were stopped at one instant.

use std::collections::BTreeMap;

use granary_core::id::HostId;

use super::Mark;
use super::rules::Rule;

/// One attempt to mark all tapes.
#[derive(Debug, Default)]
pub struct Freeze {
    stopped: BTreeMap<HostId, Mark>,
    is_releasing: bool,
    marks: BTreeMap<HostId, Mark>,
}

impl Freeze {
    /// A host has stopped and marked its tape. That is too late once others are being released.
    pub fn stopped(&mut self, host: HostId, mark: Mark) {
        if !self.is_releasing || !Rule::Simultaneous.holds() {
            self.stopped.insert(host, mark);
        }
    }

    /// The hosts that have stopped in time.
    pub fn hosts(&self) -> impl Iterator<Item = HostId> {
        self.stopped.keys().copied()
    }

    /// Called before the first host is told to continue. This is the instant of the cut.
    pub fn release(&mut self) {
        self.is_releasing = true;
    }

    /// A host has continued. `has_waited` is false if it had given up before it was told to.
    pub fn released(&mut self, host: HostId, has_waited: bool) {
        if let Some(mark) = self.stopped.get(&host)
            && (has_waited || !Rule::Simultaneous.holds())
        {
            self.marks.insert(host, *mark);
        }
    }

    /// The marks that count.
    pub fn marks(self) -> BTreeMap<HostId, Mark> {
        self.marks
    }
}

//! Size classes of messages. Each class has its own connection to a peer, and so its own queue, flow control and
//! congestion window: a message never waits behind one of a larger class.

/// The longest message of [`Lane::Short`].
const SHORT_BYTES: usize = 64 << 10;
/// The longest message of [`Lane::Long`].
const LONG_BYTES: usize = 4 << 20;

/// A size class of messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lane {
    /// Probes, acknowledgements, and most commits and calls.
    Short,
    /// Large commits and calls, and batches of states.
    Long,
    /// Modules and the states of large grains.
    Huge,
}

impl Lane {
    pub(super) const COUNT: usize = 3;

    /// Returns the lane for a message of this length.
    pub(super) fn of(bytes: usize) -> Lane {
        if bytes <= SHORT_BYTES {
            Lane::Short
        } else if bytes <= LONG_BYTES {
            Lane::Long
        } else {
            Lane::Huge
        }
    }
}

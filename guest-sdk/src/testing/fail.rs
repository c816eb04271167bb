//! What a test wants to go wrong.

use super::errors;

/// A failure to inject into a grain's next call with [`Host::fail_next`](super::Host::fail_next), which has an example.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fail {
    /// The call does not reach the grain, and fails with this code, such as `mailbox_full`. A retry of a call that has
    /// already committed under an idempotency key fails with `deadline` instead.
    Refused(String),
    /// The method runs to completion and is then rolled back. The caller gets `trap`. If it is non-atomic, the
    /// grains that it called keep their changes.
    Trap,
    /// The call commits, but its reply is lost. The caller gets `deadline`, and cannot tell whether the call took
    /// effect.
    ReplyLost,
    /// The grain's host crashes during the turn, which is rolled back. The caller gets `deadline`. Other grains keep
    /// running, as if they were on other hosts, and keep their changes if the method is non-atomic.
    HostDies {
        /// How many calls to other grains complete before the crash. If the turn makes fewer, the host crashes at its
        /// end.
        after_calls: usize,
    },
}

impl<T: AsRef<str> + ?Sized> From<&T> for Fail {
    fn from(code: &T) -> Self {
        Self::Refused(code.as_ref().to_owned())
    }
}

impl Fail {
    pub(super) fn for_engine(self) -> granary_local::Fail {
        match self {
            Self::Refused(code) => granary_local::Fail::Refused(errors::injected(&code)),
            Self::Trap => granary_local::Fail::Trap,
            Self::ReplyLost => granary_local::Fail::ReplyLost,
            Self::HostDies { after_calls } => granary_local::Fail::Crash { after_calls },
        }
    }
}

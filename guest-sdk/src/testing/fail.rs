//! What a test wants to go wrong.

/// What goes wrong with a grain's next call, for [`Host::fail_next`](super::Host::fail_next).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fail {
    /// The call doesn't reach its grain and fails with this code, for example `mailbox_full`. The repeat of a
    /// keyed call that has committed fails with `deadline` instead.
    Refused(String),
    /// The grain traps at the end of its turn: `trap`. What it changed is gone, what it called stands.
    Trap,
    /// The call is carried out, and its reply is lost: `deadline`. Its caller can't know whether it took place.
    ReplyLost,
    /// The grain's host dies during the turn: `deadline`. What the grain changed is gone, what it called stands. Other
    /// grains go on, as in a cluster where each is on a host of its own.
    HostDies {
        /// The turn's calls of other grains that are carried out before. A turn that makes fewer ends with the host's
        /// death, too.
        after_calls: usize,
    },
}

impl<T: AsRef<str> + ?Sized> From<&T> for Fail {
    fn from(code: &T) -> Self {
        Self::Refused(code.as_ref().to_owned())
    }
}

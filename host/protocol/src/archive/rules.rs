//! The rules that the model breaks, to show that it notices.

/// A rule that a test can break.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    /// A mark counts only if its host was still stopped when the last one was made.
    Simultaneous,
    /// The marked hosts cover every slot.
    Cover,
    /// A host whose tape broke does not count until it has taken part in a base.
    Trust,
    /// Only chosen commits are archived.
    Quorum,
    /// A commit is left out only if it is refuted.
    Refute,
    /// A commit that is only after the marks is not archived yet.
    BeforeMark,
}

#[cfg(test)]
thread_local! {
    pub(super) static BROKEN: std::cell::Cell<Option<Rule>> = const { std::cell::Cell::new(None) };
}

impl Rule {
    /// Always true outside of tests.
    pub(super) fn holds(self) -> bool {
        #[cfg(test)]
        return BROKEN.get() != Some(self);
        #[cfg(not(test))]
        true
    }
}

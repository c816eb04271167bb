//! Rules that the simulator and this crate's models break, to show that they notice.

/// A rule that a test can break.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// A message or an event leaves only when its commit is durable.
    Gate,
    /// A receiver skips messages up to its mark.
    SkipDuplicates,
    /// Acknowledgements and replies to probes and wake-ups wait until what they report is durable.
    DurableReplies,
    /// A receiver without a mark requires a ticket.
    RequireTicket,
    /// Dropping a mark invalidates tickets.
    ExpireTickets,
    /// A mark is dropped only if it has not changed since the probe.
    CompareMark,
    /// A sender releases a mark only when the removal of its messages is durable.
    DurableRelease,
    /// A grain that is created again has another generation.
    NewGeneration,
    /// Deletion keeps pending messages and marks.
    KeepOnDeletion,
    /// A turn below an effect is undone if it ends with an error because one of its calls has failed.
    UndoOnFailedCall,
    /// A retry is answered from the record of its earlier attempts' calls.
    FollowRecord,
    /// A retry stops if it departs from that record.
    MatchRecord,
    /// A call in doubt is not sent again once its callee's stored reply may have expired.
    ExpireDoubts,
    /// No retry continues a turn that has compensated.
    StopCompensation,
    /// A step's commit removes the results that it has got.
    ConsumeResults,
    /// A step begins only when its task's previous step is durable.
    DurableSteps,
    /// A request is not sent again once its task has a part of the response.
    OneResponse,
    /// A task's call that fails for good gets a reply.
    ReplyToFailures,
    /// A waiting task keeps its grain on its revision.
    Pin,
    /// A task that starts again gives its waits new IDs.
    FreshWaitIds,
    /// Deleting or replacing a memory ends its tasks.
    EndWithMemory,
    /// A grain of a deleted type stays until it has replied to the tasks that wait for it.
    ReplyBeforeDeletion,
    /// A follower that doubts during a read reads again.
    ReadAgain,
    /// A follower reports the events that the history no longer has.
    AnnounceGaps,
    /// A grain skips the frames of a socket up to its mark.
    SkipFrames,
    /// A turn looks for rivals only once its announcement is durable.
    DurableAnnouncement,
    /// The answer to a contest considers the running turn.
    RunningTurn,
    /// A turn that has yielded checks again.
    Rounds,
    /// A new unique index takes no values while it lacks grains.
    AwaitUpgrades,
    /// An upgrade claims its values once the check of their index has begun.
    ClaimOnUpgrade,
    /// A seal makes a commit, which outranks those that only a minority has.
    SealCommits,
}

#[cfg(any(test, feature = "mutations"))]
thread_local! {
    /// The rule that is broken on this thread.
    pub static BROKEN: std::cell::Cell<Option<Rule>> = const { std::cell::Cell::new(None) };
}

impl Rule {
    /// Always true outside of tests.
    pub(crate) fn holds(self) -> bool {
        #[cfg(any(test, feature = "mutations"))]
        if BROKEN.get() == Some(self) {
            return false;
        }
        true
    }
}

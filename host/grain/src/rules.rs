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
    /// Only the refusal of a call's current attempt leads to another one.
    CountAttempts,
    /// A task's call waits until its earlier ones to the same grain cannot be repeated any more.
    CallsInOrder,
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
    /// Each write of a grain whose row is ahead of its code gets its row from the current revision.
    KeepRowAhead,
    /// A page that one round has not filled is read again from its start.
    RereadShortPage,
    /// A seal makes a commit, which outranks those that only a minority has.
    SealCommits,
    /// A participant votes only when its intent is durable.
    DurableVote,
    /// A decision leaves only when it is durable.
    DurableDecision,
    /// A participant acknowledges a decision only when it has durably applied it.
    DurableApplication,
    /// A grain without the intent acknowledges a decision only once a quorum has confirmed its state.
    ConfirmApplication,
    /// A prepared grain never gives up.
    KeepIntent,
    /// A root keeps a decision until all participants have applied it.
    KeepDecision,
    /// A root says "aborted" only after a commit of its own.
    SealAbort,
    /// A participant that was only read prepares too.
    PrepareReaders,
    /// Each run of a request has its own ID.
    FreshRunIds,
    /// A participant that has lost calls refuses further ones, and does not prepare.
    CountCalls,
    /// A root that commits nothing runs again if it has lost a participant.
    ConfirmRelease,
    /// A method's error undoes the calls below it.
    UndoNestedCalls,
    /// It leaves earlier calls of the same grains.
    KeepEarlierCalls,
    /// Calls that hold a grain are made one at a time.
    SerialWrites,
    /// A run whose concurrent calls have met is followed by one that makes them one at a time.
    SerialRerun,
    /// A conflict does not hide why a concurrent call has aborted the run.
    AbortCause,
    /// A read waits for the grain's holder.
    ReadsWait,
    /// A run is aborted if a grain has changed between its read and its write.
    ValidateReads,
    /// Calls enter a mailbox in the order of their requests' ages.
    AgeOrder,
    /// They keep that order among themselves even if their hosts' clocks differ.
    SkewedAges,
    /// A holder gives way to an older call.
    GiveWay,
    /// So does a read method that waits for its calls.
    ReadsGiveWay,
    /// A call that waits too long for something that cannot give way aborts its run.
    ObstacleTimeout,
    /// So does a claim on a value that another turn wants.
    ClaimTimeout,
    /// Such a run lets others go first: it pauses, and gives up its age.
    Pause,
    /// The pause alone is not enough.
    RenewAge,
    /// A grain that loads with an intent keeps its claims.
    RecoverClaims,
    /// A live read follows what its callees have read.
    FollowNestedReads,
    /// It runs again once it follows a new source.
    RereadNewSources,
    /// It runs again if rows that it has read have changed while it ran.
    RecheckChangedRows,
    /// A put's contents leave the state only when the store has confirmed them.
    ConfirmWrites,
    /// That confirmation counts only for the contents that the name still has.
    CompareWritten,
    /// An upload or a copy is bound only when the store has confirmed all of its pieces.
    ConfirmTransfers,
    /// A grain tells the sweep of the IDs that its transfers are writing.
    AnnounceIds,
    /// An upload URL has one attempt.
    OneAttempt,
    /// A replacement binds no ID that its grain has dropped.
    NoReturningIds,
    /// The sweep leaves the pieces of a grain that does not answer.
    KeepUnanswered,
    /// It asks a grain again before it deletes.
    AskAgain,
    /// It asks only the grain whose name hashes to a directory's.
    VerifyOwner,
    /// It keeps what a restorable point may need, whatever the retention time.
    KeepRestorable,
    /// It does so even if its wall clock was behind when it found a piece unused.
    LaterDate,
    /// The retention time passes only while a host's wall clock and monotonic clock agree.
    WatchedAge,
    /// It begins again when a restored cluster adopts the store.
    RestartRetention,
    /// A cluster that finds another one's token in the store stops all sweeps.
    StopOnForeignToken,
    /// So does a host on a copy of a data directory or of a database.
    StopOnCopy,
    /// A sweep leaves another cluster the time to find its token.
    AwaitOriginal,
    /// A host that has just started does not skip the retention time, within which a cluster that is down may come back.
    AwaitStoppedOriginal,
    /// A pipelined call runs only after the commit of the one before, in the same activation.
    FollowCommit,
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
        return BROKEN.get() != Some(self);
        #[cfg(not(any(test, feature = "mutations")))]
        true
    }
}

//! The rules that the model and the simulator break, to show that they notice.

/// A rule that a test can break. Those that exist only in tests are kept by code that the model stands in for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// Replicas confirm a version only if they have it under the same ballot.
    SameBallot,
    /// A replica keeps replaced rows as candidates.
    Candidates,
    /// A page ends at the smallest last entry among the hosts that have more.
    Bound,
    /// During a handover, only the replicas that have taken the slot over confirm a version.
    Serving,
    /// A replica that is late for a handover does not count.
    Late,
    /// A lookup hears a majority of each slot, which includes a sealed replica if the slot has moved.
    Majority,
    /// Old replicas cover a slot only if all of them are heard.
    WholeSource,
    /// The feed starts a new scan when a host has left.
    Departure,
    /// A check's number is above those of all earlier versions of the table of revisions.
    VersionedChecks,
    /// A host with a mark has the others doubt the last result too.
    SharedMarks,
    /// A check needs all members, not only the live ones.
    AllMembers,
    /// Replicas refuse new rows below their fence.
    Fence,
    /// A host that learns of a later replica gives up the rows that a check has not waited for.
    Absence,
    /// A deploy voids the checks of an index before it adds it.
    VoidFirst,
    /// A check seals the grains with a row that only a minority has.
    SealDisputed,
    /// A host marks an index that it has been without.
    MarkReturned,
    /// A replica marks an index that a value enters without a claim.
    MarkUnclaimed,
    /// A check waits for the turns that have claimed a value which another grain has taken since.
    AwaitClaimants,
    /// A check waits for the stored intents that change rows.
    AwaitIntents,
    /// A page that shows a duplicate is not complete.
    DoubledPage,
    /// An index lacks the grains whose row is `null` under other generations.
    AwaitNullRows,
    /// A proposer ends if one replica refuses it and the others form no quorum.
    GiveUpStalled,
    /// A lookup takes the version that a quorum has, not the newest that it hears of.
    #[cfg(test)]
    Quorum,
    /// A host reports the configuration that has sealed one of its slots, even before it has received it.
    #[cfg(test)]
    ReportSeal,
    /// After a handover, no commit is acknowledged before all that were in flight during it.
    #[cfg(test)]
    WholeWindow,
    /// A handover marks a commit as provisional if a source has promised a higher ballot without it.
    #[cfg(test)]
    Provisional,
    /// A replica with a provisional commit does not count for its slot.
    #[cfg(test)]
    ReportProvisional,
    /// A deletion leaves a vacancy while rows are in flight.
    #[cfg(test)]
    Vacancy,
    /// A replica drops replaced rows only if a quorum has its version, not if a quorum has nothing.
    #[cfg(test)]
    SettleConfirmed,
    /// A grain commits that it no longer wants a value before it says so.
    #[cfg(test)]
    OwnCommit,
    /// A turn that has yielded checks again.
    #[cfg(test)]
    Rounds,
    /// The answer to a contest considers the running turn.
    #[cfg(test)]
    RunningTurn,
    /// A turn looks for rivals only once its announcement is durable.
    #[cfg(test)]
    DurableAnnouncement,
}

#[cfg(any(test, feature = "mutations"))]
thread_local! {
    /// The rule that is broken on this thread.
    pub static BROKEN: std::cell::Cell<Option<Rule>> = const { std::cell::Cell::new(None) };
}

impl Rule {
    /// Always true outside of tests.
    #[inline]
    pub fn holds(self) -> bool {
        #[cfg(any(test, feature = "mutations"))]
        return BROKEN.get() != Some(self);
        #[cfg(not(any(test, feature = "mutations")))]
        true
    }
}

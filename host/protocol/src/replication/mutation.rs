//! Rules that can be broken on purpose, so that tests show what each is for.
//!
//! A checker that finds nothing proves something only if it finds a broken rule. Model and simulator run with each of
//! these mutations and have to fail. The choice of one is compiled only for this crate's tests and under the feature
//! `mutations`. In a host's build `Rules::breaks` is a constant `false`.

/// A rule broken on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mutation {
    /// A replica accepts below its promise.
    NoFence,
    /// An activation goes on without having made its state the choice of a quorum.
    NoWriteBack,
    /// Within a ballot a replica takes an older commit over a newer one.
    ReorderedAccept,
    /// New replicas of a slot serve at once, and old ones go on: as if each host's own view picked the quorum.
    UnsealedView,
    /// A new replica takes over from one old one instead of a quorum that meets every other.
    InstallFromOne,
    /// A promise isn't durable when it is sent.
    ForgottenPromise,
    /// The journal is written without regard to the log.
    JournalAhead,
    /// Entries that the journal takes away go out of the log before the journal's record is durable.
    TakenOutFirst,
    /// A slot is this host's again while the log still has the slot's old entries.
    TakenOverTooEarly,
    /// A copy of a state names the ballot of its author in the log, not the one under which it was accepted.
    AuthorsBallot,
    /// A start doesn't see deletions in the log.
    UnreadDeletion,
    /// A start leaves entries in the log that the journal has taken away.
    LeftInTheLog,
    /// An activation confirms reads without asking.
    UnaskedRead,
    /// A replica confirms a group of ballots as it once was.
    StaleGroup,
    /// A host's epoch stays the same when one of its grains is taken over.
    StaleEpoch,
    /// A read relies on an epoch that was first seen after its ballot was last confirmed.
    EarlyEpoch,
    /// A straggler is given the state that this host has stored, even one from before the activation.
    OldImage,
    /// A replica never catches up by itself.
    NoRepair,
    /// All slots request their listings and states at once.
    NoWindow,
    /// A speculative first commit goes to this host's replica before another one has acknowledged it.
    EarlyOwnAccept,
    /// A speculation is aborted when one of the two other replicas has refused its commit.
    EarlyAbort,
    /// A handover does not mark a copied commit that a later promise outranks as provisional.
    NoMarks,
}

impl Mutation {
    /// Mutations of replication.
    pub const ALL: [Mutation; 6] = [
        Mutation::NoFence,
        Mutation::NoWriteBack,
        Mutation::ReorderedAccept,
        Mutation::UnsealedView,
        Mutation::InstallFromOne,
        Mutation::ForgottenPromise,
    ];

    /// Mutations of a host's memory in two files.
    pub const FILES: [Mutation; 6] = [
        Mutation::JournalAhead,
        Mutation::TakenOutFirst,
        Mutation::TakenOverTooEarly,
        Mutation::AuthorsBallot,
        Mutation::UnreadDeletion,
        Mutation::LeftInTheLog,
    ];
}

/// Which rules hold: all, unless a test says otherwise.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Rules {
    #[cfg(any(test, feature = "mutations"))]
    broken: Option<Mutation>,
}

impl Rules {
    /// All rules hold but this one.
    #[cfg(any(test, feature = "mutations"))]
    pub fn but(broken: Mutation) -> Rules {
        Rules { broken: Some(broken) }
    }

    /// Whether this rule is broken.
    #[cfg(any(test, feature = "mutations"))]
    pub(crate) fn breaks(self, mutation: Mutation) -> bool {
        self.broken == Some(mutation)
    }

    /// Whether this rule is broken: never in a host's build.
    #[cfg(not(any(test, feature = "mutations")))]
    pub(crate) fn breaks(self, _: Mutation) -> bool {
        false
    }
}

//! Rules of a host's memory that a run breaks on purpose: the checks have to find each.

use granary_protocol::replication::mutation::{Mutation, Rules};

use crate::mutating::rules_but;

/// A rule that a run breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// The journal is written without regard to the log: a deletion's record, say, before its commit.
    JournalAhead,
    /// Entries that the journal takes away go out of the log first.
    TakenOutFirst,
    /// A start doesn't see deletions.
    UnreadDeletion,
    /// A read is answered without asking a quorum whether the state is the newest.
    UnaskedRead,
    /// A replica confirms ballots by their group's number, although one of them is outdated.
    StaleGroup,
    /// A replica host reports the same epoch after a takeover.
    StaleEpoch,
    /// A read relies on an epoch that was first seen after its grain was taken over.
    EarlyEpoch,
    /// A straggler is given what its activation's host has stored, however old.
    OldImage,
    /// A checkpoint takes an image for another one of the same number.
    SameNumber,
    /// A write to the log shares its first sector with durable commits.
    SharedSector,
    /// A host that has lost a part of its memory votes on as before.
    KeptIdentity,
    /// A replica never catches up by itself.
    NoRepair,
    /// Handovers have no flow control, and the configuration is sent for every message that shows a host to be behind.
    Unthrottled,
}

impl Rule {
    /// All rules, by their names on the command line.
    pub const ALL: [(&str, Rule); 13] = [
        ("journal-ahead", Rule::JournalAhead),
        ("taken-out-first", Rule::TakenOutFirst),
        ("unread-deletion", Rule::UnreadDeletion),
        ("unasked-read", Rule::UnaskedRead),
        ("stale-group", Rule::StaleGroup),
        ("stale-epoch", Rule::StaleEpoch),
        ("early-epoch", Rule::EarlyEpoch),
        ("old-image", Rule::OldImage),
        ("same-number", Rule::SameNumber),
        ("shared-sector", Rule::SharedSector),
        ("kept-identity", Rule::KeptIdentity),
        ("no-repair", Rule::NoRepair),
        ("unthrottled", Rule::Unthrottled),
    ];

    /// The rule's part in core; the other rules are about files and settings.
    pub(super) fn of_core(self) -> Rules {
        match self {
            Rule::JournalAhead => rules_but(Mutation::JournalAhead),
            Rule::TakenOutFirst => rules_but(Mutation::TakenOutFirst),
            Rule::UnreadDeletion => rules_but(Mutation::UnreadDeletion),
            Rule::UnaskedRead => rules_but(Mutation::UnaskedRead),
            Rule::StaleGroup => rules_but(Mutation::StaleGroup),
            Rule::StaleEpoch => rules_but(Mutation::StaleEpoch),
            Rule::EarlyEpoch => rules_but(Mutation::EarlyEpoch),
            Rule::OldImage => rules_but(Mutation::OldImage),
            Rule::NoRepair => rules_but(Mutation::NoRepair),
            Rule::Unthrottled => rules_but(Mutation::NoWindow),
            Rule::SameNumber | Rule::SharedSector | Rule::KeptIdentity => Rules::default(),
        }
    }
}

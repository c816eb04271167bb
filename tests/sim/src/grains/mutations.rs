//! The rules that a run can break on purpose, each with a scenario and a seed that notice.

use granary_grain::rules::Rule as Grain;
use granary_protocol::rows::rules::Rule as Rows;

use crate::mutating;

/// A broken rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// One of the grain engine.
    Grain(Grain),
    /// One of the protocols of rows, or of their coordinator.
    Rows(Rows),
    /// A sender uses a ticket without confirming that it still owns its grain. The driver keeps this rule.
    FrozenSender,
    /// A host loses its fences when it restarts. The driver keeps this rule.
    ForgottenFence,
    /// A grain tells the sweep of its blobs without confirming that no other host has taken over. The driver keeps this rule.
    StaleList,
    /// A speculative activation calls other grains. The driver keeps this rule.
    SpeculativeCall,
}

impl Mutation {
    /// Each with its name on the command line, the scenario that finds it, and a seed that does.
    pub const ALL: &[(&str, Mutation, &str, u64)] = &[
        ("gate", Mutation::Grain(Grain::Gate), "messages", 0),
        ("skip-duplicates", Mutation::Grain(Grain::SkipDuplicates), "messages", 0),
        (
            "durable-replies",
            Mutation::Grain(Grain::DurableReplies),
            "lost-delivery",
            0,
        ),
        ("require-ticket", Mutation::Grain(Grain::RequireTicket), "messages", 0),
        ("expire-tickets", Mutation::Grain(Grain::ExpireTickets), "messages", 3),
        ("frozen-sender", Mutation::FrozenSender, "frozen-sender", 0),
        ("compare-mark", Mutation::Grain(Grain::CompareMark), "messages", 1),
        ("new-generation", Mutation::Grain(Grain::NewGeneration), "messages", 0),
        (
            "keep-on-deletion",
            Mutation::Grain(Grain::KeepOnDeletion),
            "messages",
            0,
        ),
        (
            "undo-on-failed-call",
            Mutation::Grain(Grain::UndoOnFailedCall),
            "retries",
            0,
        ),
        ("follow-record", Mutation::Grain(Grain::FollowRecord), "retries", 0),
        ("match-record", Mutation::Grain(Grain::MatchRecord), "retries", 0),
        ("expire-doubts", Mutation::Grain(Grain::ExpireDoubts), "retries", 10),
        (
            "stop-compensation",
            Mutation::Grain(Grain::StopCompensation),
            "retries",
            0,
        ),
        ("consume-results", Mutation::Grain(Grain::ConsumeResults), "tasks", 0),
        ("durable-steps", Mutation::Grain(Grain::DurableSteps), "tasks", 0),
        ("reply-to-failures", Mutation::Grain(Grain::ReplyToFailures), "tasks", 2),
        (
            "count-attempts",
            Mutation::Grain(Grain::CountAttempts),
            "late-refusals",
            0,
        ),
        ("calls-in-order", Mutation::Grain(Grain::CallsInOrder), "sagas", 0),
        ("pin", Mutation::Grain(Grain::Pin), "tasks", 1),
        (
            "fresh-wait-ids",
            Mutation::Grain(Grain::FreshWaitIds),
            "restarted-tasks",
            0,
        ),
        ("end-with-memory", Mutation::Grain(Grain::EndWithMemory), "tasks", 2),
        (
            "reply-before-deletion",
            Mutation::Grain(Grain::ReplyBeforeDeletion),
            "tasks",
            4,
        ),
        (
            "durable-release",
            Mutation::Grain(Grain::DurableRelease),
            "lost-removal",
            0,
        ),
        ("skip-frames", Mutation::Grain(Grain::SkipFrames), "sockets", 0),
        (
            "durable-announcement",
            Mutation::Grain(Grain::DurableAnnouncement),
            "simultaneous-claims",
            0,
        ),
        (
            "running-turn",
            Mutation::Grain(Grain::RunningTurn),
            "simultaneous-claims",
            0,
        ),
        ("rounds", Mutation::Grain(Grain::Rounds), "simultaneous-claims", 0),
        (
            "await-upgrades",
            Mutation::Grain(Grain::AwaitUpgrades),
            "lacking-grain",
            0,
        ),
        (
            "reread-short-page",
            Mutation::Grain(Grain::RereadShortPage),
            "moving-rows",
            0,
        ),
        (
            "keep-row-ahead",
            Mutation::Grain(Grain::KeepRowAhead),
            "held-back-row",
            0,
        ),
        (
            "claim-on-upgrade",
            Mutation::Grain(Grain::ClaimOnUpgrade),
            "late-upgrade",
            0,
        ),
        ("await-null-rows", Mutation::Rows(Rows::AwaitNullRows), "null-rows", 0),
        ("all-members", Mutation::Rows(Rows::AllMembers), "absent-member", 0),
        (
            "mark-unclaimed",
            Mutation::Rows(Rows::MarkUnclaimed),
            "lagging-replicas",
            0,
        ),
        ("fence", Mutation::Rows(Rows::Fence), "delayed-commit", 2),
        ("forgotten-fence", Mutation::ForgottenFence, "delayed-commit", 2),
        (
            "seal-disputed",
            Mutation::Rows(Rows::SealDisputed),
            "minority-commit",
            0,
        ),
        (
            "seal-commits",
            Mutation::Grain(Grain::SealCommits),
            "minority-commit",
            0,
        ),
        (
            "await-claimants",
            Mutation::Rows(Rows::AwaitClaimants),
            "slow-claimant",
            0,
        ),
        ("doubled-page", Mutation::Rows(Rows::DoubledPage), "copied-duplicate", 0),
        ("void-first", Mutation::Rows(Rows::VoidFirst), "copied-duplicate", 0),
        (
            "versioned-checks",
            Mutation::Rows(Rows::VersionedChecks),
            "copied-duplicate",
            0,
        ),
        ("mark-returned", Mutation::Rows(Rows::MarkReturned), "stale-result", 0),
        (
            "shared-marks",
            Mutation::Rows(Rows::SharedMarks),
            "replaced-witnesses",
            0,
        ),
        ("absence", Mutation::Rows(Rows::Absence), "removed-host", 0),
        (
            "give-up-stalled",
            Mutation::Rows(Rows::GiveUpStalled),
            "refusing-replica",
            0,
        ),
        ("durable-vote", Mutation::Grain(Grain::DurableVote), "lost-intent", 0),
        (
            "durable-decision",
            Mutation::Grain(Grain::DurableDecision),
            "minority-decision",
            0,
        ),
        (
            "durable-application",
            Mutation::Grain(Grain::DurableApplication),
            "lost-application",
            2,
        ),
        (
            "confirm-application",
            Mutation::Grain(Grain::ConfirmApplication),
            "lost-application",
            5,
        ),
        ("keep-intent", Mutation::Grain(Grain::KeepIntent), "late-decision", 0),
        (
            "keep-decision",
            Mutation::Grain(Grain::KeepDecision),
            "late-decision",
            0,
        ),
        ("seal-abort", Mutation::Grain(Grain::SealAbort), "minority-decision", 0),
        (
            "prepare-readers",
            Mutation::Grain(Grain::PrepareReaders),
            "write-skew",
            0,
        ),
        ("fresh-run-ids", Mutation::Grain(Grain::FreshRunIds), "contention", 0),
        ("count-calls", Mutation::Grain(Grain::CountCalls), "lost-holds", 0),
        (
            "confirm-release",
            Mutation::Grain(Grain::ConfirmRelease),
            "lost-holds",
            0,
        ),
        (
            "undo-nested-calls",
            Mutation::Grain(Grain::UndoNestedCalls),
            "shared-grains",
            0,
        ),
        (
            "keep-earlier-calls",
            Mutation::Grain(Grain::KeepEarlierCalls),
            "shared-grains",
            0,
        ),
        (
            "serial-writes",
            Mutation::Grain(Grain::SerialWrites),
            "shared-grains",
            0,
        ),
        ("serial-rerun", Mutation::Grain(Grain::SerialRerun), "shared-grains", 0),
        ("abort-cause", Mutation::Grain(Grain::AbortCause), "shared-grains", 0),
        ("reads-wait", Mutation::Grain(Grain::ReadsWait), "late-decision", 0),
        ("validate-reads", Mutation::Grain(Grain::ValidateReads), "lost-holds", 0),
        ("age-order", Mutation::Grain(Grain::AgeOrder), "skewed-clocks", 0),
        ("skewed-ages", Mutation::Grain(Grain::SkewedAges), "skewed-clocks", 0),
        ("give-way", Mutation::Grain(Grain::GiveWay), "deadlocks", 0),
        ("reads-give-way", Mutation::Grain(Grain::ReadsGiveWay), "deadlocks", 0),
        (
            "obstacle-timeout",
            Mutation::Grain(Grain::ObstacleTimeout),
            "deadlocks",
            0,
        ),
        ("claim-timeout", Mutation::Grain(Grain::ClaimTimeout), "deadlocks", 0),
        ("pause", Mutation::Grain(Grain::Pause), "deadlocks", 0),
        ("renew-age", Mutation::Grain(Grain::RenewAge), "contention", 3),
        (
            "recover-claims",
            Mutation::Grain(Grain::RecoverClaims),
            "late-decision",
            0,
        ),
        (
            "follow-nested-reads",
            Mutation::Grain(Grain::FollowNestedReads),
            "live-reads",
            0,
        ),
        (
            "reread-new-sources",
            Mutation::Grain(Grain::RereadNewSources),
            "live-reads",
            0,
        ),
        (
            "recheck-changed-rows",
            Mutation::Grain(Grain::RecheckChangedRows),
            "live-reads",
            4,
        ),
        ("await-intents", Mutation::Rows(Rows::AwaitIntents), "stored-intent", 0),
        ("confirm-writes", Mutation::Grain(Grain::ConfirmWrites), "blobs", 0),
        ("compare-written", Mutation::Grain(Grain::CompareWritten), "blobs", 0),
        (
            "confirm-transfers",
            Mutation::Grain(Grain::ConfirmTransfers),
            "blobs",
            0,
        ),
        ("announce-ids", Mutation::Grain(Grain::AnnounceIds), "blobs", 3),
        ("one-attempt", Mutation::Grain(Grain::OneAttempt), "blobs", 0),
        ("no-returning-ids", Mutation::Grain(Grain::NoReturningIds), "blobs", 0),
        (
            "durable-ids",
            Mutation::Grain(Grain::DurableReplies),
            "minority-blob",
            0,
        ),
        ("stale-list", Mutation::StaleList, "stale-list", 0),
        (
            "keep-unanswered",
            Mutation::Grain(Grain::KeepUnanswered),
            "stale-list",
            0,
        ),
        ("ask-again", Mutation::Grain(Grain::AskAgain), "cluster-copies", 15),
        ("verify-owner", Mutation::Grain(Grain::VerifyOwner), "cluster-copies", 4),
        (
            "keep-restorable",
            Mutation::Grain(Grain::KeepRestorable),
            "cluster-copies",
            1,
        ),
        ("later-date", Mutation::Grain(Grain::LaterDate), "cluster-copies", 9),
        ("watched-age", Mutation::Grain(Grain::WatchedAge), "cluster-copies", 2),
        (
            "restart-retention",
            Mutation::Grain(Grain::RestartRetention),
            "cluster-copies",
            19,
        ),
        (
            "stop-on-foreign-token",
            Mutation::Grain(Grain::StopOnForeignToken),
            "cluster-copies",
            7,
        ),
        ("stop-on-copy", Mutation::Grain(Grain::StopOnCopy), "cluster-copies", 2),
        (
            "await-original",
            Mutation::Grain(Grain::AwaitOriginal),
            "cluster-copies",
            30,
        ),
        (
            "await-stopped-original",
            Mutation::Grain(Grain::AwaitStoppedOriginal),
            "cluster-copies",
            6,
        ),
        ("follow-commit", Mutation::Grain(Grain::FollowCommit), "pipelines", 0),
        ("speculative-call", Mutation::SpeculativeCall, "creations", 0),
    ];
}

/// Breaks this rule on this thread, and no other.
pub(super) fn break_rule(mutation: Option<Mutation>) {
    let (of_grain, of_rows) = match mutation {
        Some(Mutation::Grain(rule)) => (Some(rule), None),
        Some(Mutation::Rows(rule)) => (None, Some(rule)),
        _ => (None, None),
    };
    mutating::break_on_this_thread(of_grain, of_rows);
}

//! Which failures abort a run, and which reach the guest.

use std::collections::BTreeMap;

use granary_core::api::{CallFailure, Code, Committed};
use granary_core::system::{Abort, BranchReply, RecordedError};

/// What a failure of the host means for the run. `None` if the guest may catch it.
pub(crate) fn abort_for(failure: &CallFailure) -> Option<Abort> {
    match failure.code {
        _ if failure.committed == Committed::Unknown => Some(Abort::Unavailable),
        Code::NoQuorum | Code::Moved | Code::Deadline => Some(Abort::Unavailable),
        Code::Deadlock => Some(Abort::Conflict),
        // Running again would add load to a host that is shedding it.
        code => code.is_retryable().then_some(Abort::Refused),
    }
}

/// Whether a failure ends by itself, unlike a full outbox or a quota, which the same code would meet again.
pub(crate) fn is_outage(code: Code) -> bool {
    use Code::{Deadline, Deadlock, DiskReserve, MailboxFull, Moved, NoQuorum, Overloaded};
    matches!(
        code,
        NoQuorum | Moved | Overloaded | MailboxFull | DiskReserve | Deadlock | Deadline
    )
}

/// Whether a deploy or an operator may repair this failure, so that a delivery which has met it deserves a retry.
pub(crate) fn is_trap(failure: &CallFailure) -> bool {
    use Code::{BadRow, Internal, MemoryLimit, Trap, TurnTimeout, UpgradeFailed};
    matches!(
        failure.code,
        Trap | TurnTimeout | MemoryLimit | Internal | UpgradeFailed | BadRow
    )
}

pub(crate) fn conflict() -> CallFailure {
    CallFailure::before(
        Code::Overloaded,
        "the method was undone because another request needed one of its grains",
    )
}

/// The reply to a call that aborts its run without having begun.
pub(crate) fn aborting_reply(abort: Abort, failure: &CallFailure) -> BranchReply {
    BranchReply {
        result: Err(RecordedError::from(failure)),
        stands: false,
        abort: Some(abort),
        participants: BTreeMap::new(),
        reads: Vec::new(),
        call_count: 0,
        has_trapped: false,
    }
}

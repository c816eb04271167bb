//! Single-use URLs and streamed responses.

use granary_core::api::{CallFailure, Code};
use granary_core::system::{Pull, Pulled, Resume, disconnected};

use super::{results, table};
use crate::ledger::Ledger;

/// Whether a [`Resume`] has to be committed.
pub(crate) fn awaits(ledger: &Ledger, resume: &Resume) -> bool {
    ledger.tasks().is_some_and(|tasks| tasks.resumed_by(resume).is_some())
}

/// Returns whether the URL was awaited. A failure changes nothing.
pub(crate) fn use_url(ledger: &mut Ledger, resume: &Resume) -> Result<bool, CallFailure> {
    let Some(wait) = ledger.tasks().and_then(|tasks| tasks.resumed_by(resume)) else {
        return Ok(false);
    };
    if !table::takes_results(ledger) {
        let detail = "the grain's tasks hold too many unread results: retry later";
        return Err(CallFailure::before(Code::TooManyTasks, detail));
    }
    results::end_wait(ledger, wait, Ok(resume.value.clone()));
    Ok(true)
}

/// Whether a [`Pull`] has to be committed.
pub(crate) fn settles(ledger: &Ledger, pull: &Pull) -> bool {
    ledger.tasks().is_some_and(|tasks| !tasks.settled_by(pull).is_empty())
}

pub(crate) fn pull(ledger: &mut Ledger, pull: &Pull) -> Option<Pulled> {
    for wait in ledger.tasks()?.settled_by(pull) {
        match pull.is_abandoned {
            true => results::end_wait(ledger, wait, disconnected()),
            false => results::end_wait(ledger, wait, Ok(b"null"[..].into())),
        }
    }
    ledger.tasks()?.pulled(pull)
}

#[cfg(test)]
mod tests;

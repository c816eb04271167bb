//! The ledger's rules for single-use URLs and streamed responses, which `system/tasks/exchanges.rs` describes.

#[cfg(test)]
mod tests;

use granary_core::api::{CallFailure, Code};
use granary_core::system::{Pull, Pulled, Resume, disconnected};

use crate::ledger::Ledger;

impl Ledger {
    /// Whether a [`Resume`] has to be committed.
    pub(crate) fn awaits(&self, resume: &Resume) -> bool {
        self.tasks().is_some_and(|tasks| tasks.resumed_by(resume).is_some())
    }

    /// Returns whether the URL was awaited. A failure changes nothing.
    pub(crate) fn use_url(&mut self, resume: &Resume) -> Result<bool, CallFailure> {
        let Some(wait) = self.tasks().and_then(|tasks| tasks.resumed_by(resume)) else {
            return Ok(false);
        };
        if !self.takes_results() {
            let detail = "the grain's tasks hold too many unread results: retry later";
            return Err(CallFailure::before(Code::TooManyTasks, detail));
        }
        self.end_wait(wait, Ok(resume.value.clone()));
        Ok(true)
    }

    /// Whether a [`Pull`] has to be committed.
    pub(crate) fn settles(&self, pull: &Pull) -> bool {
        self.tasks().is_some_and(|tasks| !tasks.settled_by(pull).is_empty())
    }

    pub(crate) fn pull(&mut self, pull: &Pull) -> Option<Pulled> {
        for wait in self.tasks()?.settled_by(pull) {
            match pull.is_abandoned {
                true => self.end_wait(wait, disconnected()),
                false => self.end_wait(wait, Ok(b"null"[..].into())),
            }
        }
        self.tasks()?.pulled(pull)
    }
}

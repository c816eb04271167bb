//! The condition of a conditional deletion or replacement, checked when the request reaches the head of the mailbox.

use granary_core::api::{CallFailure, Code};
use granary_core::message::{MemoryWork, Precondition, Request, Work};

use super::Activation;

impl Activation {
    pub(super) fn check_precondition(&self, request: &Request) -> Result<(), CallFailure> {
        if let Work::Memory(work) = &request.work
            && matches!(**work, MemoryWork::Replace { overwrites: false, .. })
            && self.exists
        {
            return Err(CallFailure::before(
                Code::PreconditionFailed,
                "the grain already exists",
            ));
        }
        let Work::DeleteIf(precondition) = &request.work else {
            return Ok(());
        };
        let why = match precondition {
            _ if !self.exists => "the grain does not exist".to_owned(),
            Precondition::Exists => return Ok(()),
            // A volatile grain changes without a new sequence number.
            Precondition::AtSeq(_) if self.unsaved.is_some() => {
                "the grain is volatile and has changed since its last commit".to_owned()
            }
            Precondition::AtSeq(seqs) if seqs.contains(&self.seq) => return Ok(()),
            Precondition::AtSeq(_) => format!("the grain's entity tag is \"{}\"", self.seq.0),
        };
        let detail = format!("the header if-match does not match: {why}");
        Err(CallFailure::before(Code::PreconditionFailed, detail))
    }
}

//! A grain's committed state as its code saves it, for people to look at, and what its last turns did.
//!
//! **Not here:** reads by methods (`calls`), states on their way to another revision (`activation`).

use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainName;
use granary_runtime::activation::{TurnRecord, saved_copy};

use crate::Operations;
use crate::local_host::unknown;
use crate::wire::{ViewRequest, ViewResponse};

/// The longest state that is shown: 1 MiB. Nobody reads more, and it passes between hosts in one answer.
const STATE_LIMIT: usize = 1 << 20;

impl Operations {
    /// Returns a grain's last commit as its code saves it, which is JSON for the SDK's guests; `None` when the grain has
    /// none.
    pub async fn state(&self, grain: &GrainName) -> Result<Option<Vec<u8>>, CallFailure> {
        let question = |kind, key| ViewRequest::State { kind, key };
        match self.ask_holder(grain, question).await? {
            None => self.state_here(grain).await,
            Some(ViewResponse::State(state)) => Ok(state),
            Some(ViewResponse::Refused(code, detail)) => {
                let code = Code::from_word(&code).unwrap_or(Code::Internal);
                Err(CallFailure::before(code, detail))
            }
            Some(_) => Err(unknown()),
        }
    }

    pub(crate) async fn state_here(&self, grain: &GrainName) -> Result<Option<Vec<u8>>, CallFailure> {
        let revisions = self.parts().modules.revisions(&grain.kind)?;
        let state = saved_copy(self.parts(), &revisions, grain).await?;
        if let Some(state) = &state
            && state.len() > STATE_LIMIT
        {
            let detail = format!(
                "the saved state is {} bytes, above the display limit of {STATE_LIMIT}: use the grain's \
                 read methods instead",
                state.len()
            );
            return Err(CallFailure::before(Code::TooLarge, detail));
        }
        Ok(state)
    }

    /// Returns what a grain's last turns did, the latest first: those that changed it, failed or took long since it's in
    /// memory.
    pub async fn last_turns(&self, grain: &GrainName) -> Result<Vec<TurnRecord>, CallFailure> {
        let question = |kind, key| ViewRequest::LastTurns { kind, key };
        match self.ask_holder(grain, question).await? {
            None => Ok(self.last_turns_here(grain)),
            Some(ViewResponse::LastTurns(turns)) => Ok(turns),
            Some(_) => Err(unknown()),
        }
    }

    pub(crate) fn last_turns_here(&self, grain: &GrainName) -> Vec<TurnRecord> {
        let driver = self.catalog().find(grain.id());
        driver.map_or_else(Vec::new, |driver| driver.last_turns())
    }
}

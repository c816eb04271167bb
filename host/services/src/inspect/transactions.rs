//! A grain's holder, intent and decisions, and the way to settle an intent whose root is lost.
//!
//! Nothing here waits in a mailbox, which a held grain does not serve.

use std::sync::Arc;

use granary_api::grains::{Decision, Decisions, GrainAddress, Holder, Intent};
use granary_base::boxed;
use granary_base::clock::wall_millis;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{CallId, GrainName};
use granary_core::system::{Effects, SystemWork, Transaction, TransactionRequest, TransactionVerb};
use granary_storage::StoredHead;
use serde::{Deserialize, Serialize};

use super::InspectService;

/// Decisions in a status, and participants of each. Keeps a status below 1 MiB.
const LISTED: usize = 20;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct TransactionStatus {
    pub(super) holder: Option<Holder>,
    pub(super) intent: Option<Intent>,
    pub(super) decisions: Option<Decisions>,
    /// The intent's run and root.
    prepared: Option<(CallId, GrainName)>,
}

impl TransactionStatus {
    pub(super) fn new(holder: Option<(Arc<Transaction>, u64)>, effects: Option<&Effects>) -> TransactionStatus {
        let intent = effects.and_then(|effects| effects.intent.as_ref());
        // An intent may be older than the activation, and holds a grain that has none.
        let stored = intent.map(|it| (it.transaction.clone(), wall_millis().saturating_sub(it.since_ms)));
        let holder = holder.into_iter().chain(stored).max_by_key(|(_, held_ms)| *held_ms);
        TransactionStatus {
            holder: holder.map(|(transaction, held_ms)| Holder {
                transaction: transaction.id.to_string(),
                root: address(&transaction.root),
                method: transaction.method.to_string(),
                held_ms,
            }),
            intent: intent.map(|intent| Intent {
                since_ms: intent.since_ms,
                bytes: (intent.delta.len() + intent.effects.len()) as u64,
            }),
            decisions: effects.map(decisions).filter(|decisions| decisions.count > 0),
            prepared: intent.map(|it| (it.transaction.id, it.transaction.root.clone())),
        }
    }
}

impl InspectService {
    /// Applies or discards a grain's intent, unless its root answers. Returns why the root does not.
    #[boxed]
    pub async fn settle(&self, grain: &GrainName, id: CallId, commits: bool) -> Result<CallFailure, CallFailure> {
        let calls = &self.host.calls;
        let step = |verb| SystemWork::Transaction(TransactionRequest { id, verb, calls: 0 });
        let root = self.root_of_intent(grain, id).await?;
        let failure = require_lost(&root, calls.system(&root, step(TransactionVerb::Outcome)).await)?;
        // That may have taken long, and a grain without the intent would acknowledge either step.
        self.root_of_intent(grain, id).await?;
        let verb = if commits {
            TransactionVerb::Commit
        } else {
            TransactionVerb::Abort
        };
        calls.system_request(grain, step(verb)).await?;
        tracing::warn!(%grain, %root, transaction = %id, commits, "an administrator has settled an intent");
        Ok(failure)
    }

    /// For a grain that is not in memory. Reads its state only if its head says that something is unsettled.
    pub(super) async fn stored_transactions(
        &self,
        grain: &GrainName,
        head: Option<&StoredHead>,
    ) -> Result<TransactionStatus, CallFailure> {
        if !head
            .and_then(|head| head.agenda.as_ref())
            .is_some_and(|agenda| agenda.is_sending)
        {
            return Ok(TransactionStatus::default());
        }
        let _permit = self.copies.restores().acquire().await;
        let effects = self.store.load(grain).await?.and_then(|stored| stored.system.effects);
        Ok(TransactionStatus::new(None, effects.as_deref()))
    }

    async fn root_of_intent(&self, grain: &GrainName, id: CallId) -> Result<GrainName, CallFailure> {
        // This activates the grain. Its status could otherwise come from a replica that lags.
        self.host
            .calls
            .system_request(grain, SystemWork::List { after: 0 })
            .await?;
        match self.owner_status(grain).await?.transactions.prepared {
            Some((prepared, root)) if prepared == id => Ok(root),
            _ => {
                let detail = format!("{grain} has no intent of the transaction {id}: check `granary inspect`");
                Err(CallFailure::before(Code::NotFound, detail))
            }
        }
    }
}

/// Returns the failure of a root that cannot tell an outcome, and a refusal for any other.
fn require_lost(root: &GrainName, answer: Result<Option<bool>, CallFailure>) -> Result<CallFailure, CallFailure> {
    let state = match answer {
        Ok(Some(true)) => "has committed",
        Ok(Some(false)) => "has aborted",
        Ok(None) => "is still running the transaction",
        Err(failure) if matches!(failure.code, Code::Overloaded | Code::MailboxFull) => "is overloaded",
        Err(failure) => return Ok(failure),
    };
    let detail = format!("the root {root} answers that it {state}: wait for it to settle the intent");
    Err(CallFailure::before(Code::PreconditionFailed, detail))
}

fn decisions(effects: &Effects) -> Decisions {
    let first = effects
        .decisions
        .iter()
        .take(LISTED)
        .map(|(id, participants)| Decision {
            transaction: id.to_string(),
            participant_count: participants.len() as u64,
            participants: participants.iter().take(LISTED).map(address).collect(),
        });
    Decisions {
        count: effects.decisions.len() as u64,
        first: first.collect(),
    }
}

/// A grain's name as the API shows it.
pub fn address(grain: &GrainName) -> GrainAddress {
    GrainAddress {
        r#type: grain.kind.as_str().into(),
        key: grain.key.as_str().into(),
    }
}

#[cfg(test)]
mod tests {
    use granary_core::id::{GrainKey, GrainType};

    use super::*;

    #[test]
    fn a_root_that_answers_or_is_only_overloaded_is_not_lost() {
        let root = GrainName::new(GrainType::new("bank").unwrap(), GrainKey::new("a").unwrap());
        let failed = |code| Err(CallFailure::before(code, "no"));
        for answer in [Ok(Some(true)), Ok(Some(false)), Ok(None), failed(Code::Overloaded)] {
            assert_eq!(require_lost(&root, answer).unwrap_err().code, Code::PreconditionFailed);
        }
        for code in [Code::NoQuorum, Code::Deadline, Code::Internal] {
            assert_eq!(require_lost(&root, failed(code)).unwrap().code, code);
        }
    }
}

//! The messages of the commit protocol that an activation sends outside its turns, and their replies.

use std::sync::Arc;
use std::time::Duration;

use granary_core::api::{CallFailure, Code};
use granary_core::id::{CallId, GrainName, Lsn, RequestId, Seq};
use granary_core::message::{Envelope, Work};
use granary_core::system::{Branch, Encoding, SystemWork, Transaction, TransactionRequest, TransactionVerb};
use granary_core::time::Time;

use super::preemption::Preemption;
use crate::environment::Environment;
use crate::routing;
use crate::rules::Rule;

/// How long one round of messages may take. That outlasts a fail-over.
pub(super) const ROUND_TIMEOUT: Duration = Duration::from_secs(5);
/// After this long without a sign of its root, a grain that has not prepared serves others again.
const ROOT_TIMEOUT: Duration = Duration::from_secs(2);

/// One message for some grains. Its driver calls [`TransactionMessage::send`] in a task of its own.
#[derive(Debug)]
pub struct TransactionMessage {
    pub(crate) id: CallId,
    pub(crate) verb: TransactionVerb,
    pub(crate) grains: Arc<Vec<GrainName>>,
    /// The sender's commit that has to be settled first.
    pub(crate) after: Option<Seq>,
}

/// What an activation learns about a transaction.
#[derive(Debug)]
pub enum TransactionEvent {
    /// The running turn is going to wait for a call within this transaction.
    Joined(Arc<Transaction>, Preemption),
    /// A decision has been sent.
    Sent {
        id: CallId,
        /// Whether all participants have applied it.
        is_applied: bool,
        /// The position of their commits.
        seen: Lsn,
    },
    /// The root has been asked, and this follows for the participant. `None` if it has to ask again.
    Asked(CallId, Option<TransactionVerb>),
}

impl TransactionMessage {
    /// Sends the message, and returns what the activation has to learn of it.
    pub async fn send(self, env: &dyn Environment) -> Option<TransactionEvent> {
        let TransactionMessage {
            id,
            verb,
            grains,
            after,
        } = self;
        if let Some(seq) = after
            && env.settled(seq, ROUND_TIMEOUT).await.is_err()
        {
            let (is_applied, seen) = (false, Lsn(0));
            return Some(TransactionEvent::Sent { id, is_applied, seen });
        }
        let timeout = if verb == TransactionVerb::IsRunning {
            ROOT_TIMEOUT
        } else {
            ROUND_TIMEOUT
        };
        let deadline = env.time().plus_nanos(timeout.as_nanos() as u64);
        let requests = grains
            .iter()
            .map(|grain| (grain, TransactionRequest { id, verb, calls: 0 }));
        let (mut replies, seen) = request_all(env, requests.collect(), deadline).await;
        let next = match verb {
            TransactionVerb::Commit => {
                let is_applied = replies.iter().all(Result::is_ok);
                return Some(TransactionEvent::Sent { id, is_applied, seen });
            }
            TransactionVerb::IsRunning => (decode(replies.pop()?) != Ok(true)).then_some(TransactionVerb::Release),
            TransactionVerb::Outcome => match decode(replies.pop()?) {
                Ok(Some(true)) => Some(TransactionVerb::Commit),
                Ok(Some(false)) => Some(TransactionVerb::Abort),
                Err(_) if !Rule::KeepIntent.holds() => Some(TransactionVerb::Abort),
                Ok(None) | Err(_) => None,
            },
            // A grain that misses one of these asks the root.
            TransactionVerb::Prepare | TransactionVerb::Release | TransactionVerb::Abort => return None,
        };
        Some(TransactionEvent::Asked(id, next))
    }
}

/// Whether a request is a step of the commit protocol or a holder's further call. Limits on waiting requests must let it
/// pass, because those requests may be waiting for it. The running transactions bound how many there are.
pub fn frees_held_grain(work: &Work, branch: Option<&Branch>) -> bool {
    work.transaction_request().is_some() || branch.is_some_and(|branch| branch.callee.is_some())
}

/// Returns a reply for each request, and the highest position in the log that they rest on.
pub(super) async fn request_all(
    env: &dyn Environment,
    requests: Vec<(&GrainName, TransactionRequest)>,
    deadline: Time,
) -> (Vec<Result<Vec<u8>, CallFailure>>, Lsn) {
    let envelopes = Vec::from_iter(requests.iter().map(|(grain, request)| {
        let work = Work::System(Arc::new(SystemWork::Transaction(*request)));
        Envelope {
            // On one host, such a reply leaves before its sync. Whatever follows from it is later in the same log.
            caller: Some(env.id()),
            ..routing::envelope(RequestId(request.id.0), (*grain).clone(), work, deadline)
        }
    }));
    let replies = env.call_all(envelopes).await;
    let seen = replies.iter().map(|(_, seen)| *seen).max().unwrap_or_default();
    let mut results = Vec::from_iter(replies.into_iter().map(|(reply, _)| reply.result));
    results.resize_with(requests.len(), || Err(CallFailure::stopped()));
    (results, seen)
}

pub(super) fn decode<T: Encoding>(reply: Result<Vec<u8>, CallFailure>) -> Result<T, CallFailure> {
    T::from_bytes(&reply?)
        .map_err(|error| CallFailure::before(Code::Internal, format!("invalid reply within a transaction: {error}")))
}

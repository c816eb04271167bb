//! Requests from outside of all grains: from callers by HTTP, and from the host itself.

use std::sync::Arc;
use std::time::Duration;

use granary_base::boxed;
use granary_core::api::{CallFailure, Committed};
use granary_core::id::{GrainName, RequestId, SpanId};
use granary_core::idempotency;
use granary_core::identity::{Identity, User};
use granary_core::message::{Envelope, Once, Precondition, Principal, Reply, Work};
use granary_grain::routing;
use granary_schema::description::{Action, MethodKind};

use super::{Authorization, Calls, PipelinedCall};
use crate::activation::{CopyRead, cohort};
use crate::modules::Deployment;

/// A call from outside, checked as far as HTTP can check it.
#[derive(Clone, Debug)]
pub struct Invocation {
    /// The request's id: from the caller's trace or fresh.
    pub id: RequestId,
    /// The grain that is called.
    pub grain: GrainName,
    /// Who calls. A user's call is authorized by the type's rules.
    pub identity: Identity,
    /// The method's name.
    pub method: String,
    /// Whether the call is an HTTP request for a handler, which has come through a mount.
    pub is_mounted: bool,
    /// A JSON array of arguments by position.
    pub args: Vec<u8>,
    /// How long the caller waits.
    pub timeout: Duration,
    /// Client and idempotency key, when the caller sent one.
    pub idempotency: Option<IdempotencyKey>,
    /// How new the answer to a read must be.
    pub freshness: Freshness,
    /// What the call is a part of, if it's traced.
    pub span: Option<SpanId>,
}

/// How new the answer to a read must be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Freshness {
    /// As the method says: it tells of all that was acknowledged before the call, or may be some time old
    /// (`#[read(stale_ms = N)]`).
    #[default]
    ByMethod,
    /// It tells of all that was acknowledged before the call, whatever the method allows.
    Newest,
    /// This host's copy of the grain may answer, however old it is.
    AnyCopy,
    /// Like `Newest`, for a live read. The reply also has its [sources](granary_grain::live::Sources::detach).
    Live,
}

/// Names a request that may come again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdempotencyKey {
    /// `token:NAME`, `user:SUBJECT`, or for a caller without a token an [`idempotency::address_scope`] or the empty string. All callers
    /// without a token share their keys.
    pub scope: String,
    /// The header's value as it was sent, bare or quoted.
    pub key: String,
}

impl IdempotencyKey {
    /// Returns the id of the call that the key names. The same key sent to another grain names another call.
    pub(super) fn once(&self, grain: &GrainName, fingerprint: [u8; 16]) -> Once {
        idempotency::once(&self.scope, &self.key, grain.id(), fingerprint)
    }
}

/// Fingerprint of a deletion, in the place of a method's and its arguments'.
const DELETION: [u8; 16] = [0; 16];

/// A request to delete a grain.
#[derive(Clone, Debug)]
pub struct Deletion {
    /// Names the request in logs.
    pub id: RequestId,
    /// The grain to delete.
    pub grain: GrainName,
    /// How long the caller waits.
    pub timeout: Duration,
    /// Client and idempotency key, when the caller sent one.
    pub idempotency: Option<IdempotencyKey>,
    /// The condition in `if-match`, when the caller sent one.
    pub precondition: Option<Precondition>,
}

impl Calls {
    /// Calls a method and waits for its reply. The turn goes on when this future is dropped.
    pub fn invoke(&self, call: Invocation) -> impl Future<Output = Reply> {
        self.invoke_in_order(call, None)
    }

    /// Like [`Calls::invoke`], for a call that may have a place in a pipeline.
    pub async fn invoke_in_order(&self, mut call: Invocation, pipelined: Option<&PipelinedCall>) -> Reply {
        let revisions = match self.parts().modules.revisions(&call.grain.kind) {
            Ok(revisions) => revisions,
            Err(failure) => return Reply::refused(failure),
        };
        // One revision gives both the rule and the target, even if a deploy comes in between.
        let mut current = revisions.current();
        if let Some(pipelined) = pipelined {
            if !pipelined.is_first() && !self.may_overlap(&current, &call) {
                call.timeout = Box::pin(self.wait_until_first(pipelined, call.timeout)).await;
                current = revisions.current();
            }
            if let Err(failure) = check_pipeline(pipelined, &call) {
                return Reply::refused(failure);
            }
        }
        if let Some(user) = call.identity.user().cloned()
            && let Err(failure) = Box::pin(self.admit_user(&current, user, &mut call)).await
        {
            return Reply::refused(failure);
        }
        let target = match current.target(Principal::Client, &call.method) {
            Ok(target) => target,
            Err(failure) => return Reply::refused(failure),
        };
        let is_damaged = || self.parts().storage.damage().has(&call.grain);
        if call.freshness == Freshness::AnyCopy
            && !target.stateless
            && self.parts().cluster().is_some()
            && !is_damaged()
        {
            let read = CopyRead {
                id: call.id,
                grain: &call.grain,
                is_new: false,
                target: target.clone(),
                args: call.args.clone(),
                timeout: call.timeout,
                restores: &self.parts().restores,
            };
            let reply = Box::pin(self.read_stale(&revisions, read)).await;
            // Instead of a damaged replica, the grain itself answers.
            if reply.result.is_ok() || !is_damaged() {
                return reply;
            }
        }
        let once = call.idempotency.map(|key| {
            let fingerprint = current.contract.fingerprint(&target.method, &call.args);
            key.once(&call.grain, fingerprint)
        });
        let envelope = Envelope {
            max_age: match call.freshness {
                Freshness::ByMethod => target.max_age,
                Freshness::Newest | Freshness::AnyCopy | Freshness::Live => Duration::ZERO,
            },
            identity: call.identity,
            stateless: target.stateless,
            is_live: call.freshness == Freshness::Live,
            span: call.span,
            ..self.envelope(call.id, call.grain, target.work(call.args), once, call.timeout)
        };
        let reply = self.serve_in_order(envelope, pipelined).await;
        // Pipelined calls share a task, which writes their replies together anyway.
        if pipelined.is_none() && self.parts().backlog.waiting().0 > 0 {
            // Other calls' turns run first, then all replies are written.
            cohort::join().await;
        }
        reply
    }

    /// Whether a pipelined call may go on before the earlier ones have ended. An access hook has to see what they do.
    fn may_overlap(&self, current: &Deployment, call: &Invocation) -> bool {
        let has_no_hook = |user: &Arc<User>| {
            let admitted = current.contract.admit(user, &call.grain, Action::Call(&call.method));
            admitted.is_ok_and(|hook| hook.is_none())
        };
        let target = current.target(Principal::Client, &call.method);
        target.is_ok_and(|it| Calls::may_follow(it.read, it.stateless)) && call.identity.user().is_none_or(has_no_hook)
    }

    /// Waits for the earlier calls of a pipeline, and returns what is then left of `timeout`.
    async fn wait_until_first(&self, pipelined: &PipelinedCall, timeout: Duration) -> Duration {
        let deadline = self.parts().clock.time().plus_nanos(timeout.as_nanos() as u64);
        pipelined.until_first().await;
        self.time_left(deadline)
    }

    /// Authorizes a user's call, and takes the time that this needs off its timeout.
    async fn admit_user(
        &self,
        current: &Deployment,
        user: Arc<User>,
        call: &mut Invocation,
    ) -> Result<(), CallFailure> {
        let deadline = self.parts().clock.time().plus_nanos(call.timeout.as_nanos() as u64);
        let asked = Authorization {
            id: call.id,
            user: &user,
            grain: &call.grain,
            action: match call.is_mounted {
                true => Action::Handle(&call.method),
                false => Action::Call(&call.method),
            },
            timeout: call.timeout,
            span: call.span,
        };
        let authorized = self.authorize_by(current, asked).await;
        call.timeout = self.time_left(deadline);
        if call.freshness == Freshness::AnyCopy {
            // A replica may run a revision with other rules, and restoring a state for one read is too costly to offer
            // to everybody. A newer reply is always a valid one.
            call.freshness = Freshness::ByMethod;
        }
        let method = current.contract.method(&call.method);
        match call.idempotency.is_some() && method.is_some_and(|(_, method)| method.kind == MethodKind::Write) {
            // The user may have been authorized for an earlier attempt.
            true => authorized.map_err(CallFailure::in_doubt),
            false => authorized,
        }
    }

    /// Deletes a grain, through its mailbox.
    #[boxed]
    pub async fn delete(&self, deletion: Deletion) -> Reply {
        let grain = deletion.grain;
        let once = deletion.idempotency.map(|key| key.once(&grain, DELETION));
        let work = deletion.precondition.map_or(Work::Delete, Work::DeleteIf);
        let envelope = self.envelope(deletion.id, grain, work, once, deletion.timeout);
        match envelope.work {
            Work::Delete => self.serve_discarding(envelope).await,
            _ => self.serve(envelope).await,
        }
    }

    /// Sends a request of the host itself to a grain. A grain that comes into memory only for that leaves again.
    pub async fn ask(&self, grain: &GrainName, work: Work, timeout: Duration) -> Result<(), CallFailure> {
        let was_here = self.catalog.find(grain.id()).is_some();
        let envelope = self.envelope(RequestId([0; 16]), grain.clone(), work, None, timeout);
        let reply = match envelope.work {
            Work::Delete => Box::pin(self.serve_discarding(envelope)).await,
            _ => self.serve(envelope).await,
        };
        if let Some(driver) = self.catalog.find(grain.id()).filter(|_| !was_here) {
            // Nobody has called the grain: it doesn't take the place of one that is called.
            driver.evict();
        }
        reply.result.map(drop)
    }

    /// Makes a request that no grain's turn waits for.
    pub fn envelope(
        &self,
        id: RequestId,
        grain: GrainName,
        work: Work,
        once: Option<Once>,
        timeout: Duration,
    ) -> Envelope {
        let deadline = self.parts().clock.time().plus_nanos(timeout.as_nanos() as u64);
        Envelope {
            once,
            ..routing::envelope(id, grain, work, deadline)
        }
    }
}

/// Fails if the calls before this one have been refused, or have used up its time.
fn check_pipeline(pipelined: &PipelinedCall, call: &Invocation) -> Result<(), CallFailure> {
    let checked = match call.timeout.is_zero() {
        true => Err(CallFailure::deadline(Committed::No)),
        false => pipelined.check(),
    };
    match call.idempotency {
        Some(_) => checked.map_err(CallFailure::of_a_repeat),
        None => checked,
    }
}

//! Brings a request to its grain in a cluster: here when the grain is active here, else where routing says. The request
//! goes out again when the grain has moved meanwhile.
//!
//! Only the host where a call began retries it, as [`Attempts`] decides. Other hosts make one attempt.
//!
//! **Not here:** finding a grain's host (`granary_protocol::routing`), carrying bytes (`cluster::transport`).

use granary_base::timeout;
use granary_cluster::{CallError, Handle, Route};
use granary_core::api::attempts::{Attempt, Attempts, Next};
use granary_core::api::{CallFailure, Code, Committed};
use granary_core::id::{Ballot, GrainId, GrainType, HostId, Revision};
use granary_core::message::{Caller, Envelope, Principal, Reply, RestsOn, Work};
use granary_grain::transactions::messages::frees_held_grain;
use granary_grain::turn::rerun::is_misfit;
use granary_protocol::placement::Policy;
use granary_protocol::routing::{ForwardState, RouteError};

use super::admission::{ForwardPermit, is_from_outside};
use super::envelope::{GrainRequest, SentEnvelope, SentReply};
use super::local::refine_fingerprint;
use super::{Calls, PipelinedCall};
use crate::modules::TypeRevisions;
use crate::modules::adapting::adapt_to_host;

/// Longer arguments are not parsed on the network thread, where they would hold up frames and probes.
const SHORT_ARGUMENTS: usize = 16 << 10;

/// The host that has sent a request here, and its number for the request.
pub(super) type Sender = (HostId, u64);

impl Calls {
    /// Serves a request that another host has sent here, or passes it on.
    pub(super) async fn forward(
        &self,
        cluster: &Handle,
        envelope: &Envelope,
        sender: Option<Sender>,
        forward_state: ForwardState,
    ) -> Reply {
        let attempt = self.attempt(cluster, envelope, sender, forward_state, &mut None).await;
        let mut reply = attempt.into_reply();
        if !envelope.is_keyed_write() {
            // The sender needs the grounds only for a keyed write.
            reply.rests_on = RestsOn::Nothing;
        }
        reply
    }

    /// Sends a call that begins on this host to its grain, wherever that is, and waits for the outcome.
    pub(super) async fn outcome_anywhere(
        &self,
        cluster: &Handle,
        mut envelope: Envelope,
        pipelined: Option<&PipelinedCall>,
    ) -> Reply {
        let (mut attempts, mut tried) = (Attempts::new(&envelope), None);
        let pipelined = pipelined.filter(|_| Calls::may_follow(envelope.is_read(), envelope.stateless));
        loop {
            let forward_state = ForwardState {
                tried: tried.take(),
                ..ForwardState::default()
            };
            let attempt = match self.take_position(&mut envelope, pipelined).await {
                Ok(()) => self.attempt(cluster, &envelope, None, forward_state, &mut tried).await,
                Err(failure) => Attempt::Aborted(failure),
            };
            match attempts.record(self.parts().clock.time(), attempt) {
                Next::Done(reply) => return reply,
                Next::Retry(next, backoff) => {
                    attempts = next;
                    self.parts().metrics.resent.inc();
                    tokio::time::sleep(backoff).await;
                }
            }
        }
    }

    /// Whether a call may be sent before the earlier ones of its pipeline have ended. Only a commit proves the order.
    pub(super) fn may_follow(is_read: bool, is_stateless: bool) -> bool {
        !is_read && !is_stateless
    }

    /// Waits until a pipelined call may make its next attempt.
    async fn take_position(
        &self,
        envelope: &mut Envelope,
        pipelined: Option<&PipelinedCall>,
    ) -> Result<(), CallFailure> {
        if let Some(pipelined) = pipelined {
            let deadline = envelope.deadline;
            let position = timeout::lazy(|| self.time_left(deadline), pipelined.attempt()).await;
            envelope.position = Some(position.map_err(|_| CallFailure::deadline(Committed::No))??);
        }
        Ok(())
    }

    /// Makes one attempt to bring a request to its grain. Sets `silent` to a host that did not respond.
    async fn attempt(
        &self,
        cluster: &Handle,
        envelope: &Envelope,
        sender: Option<Sender>,
        forward_state: ForwardState,
        silent: &mut Option<HostId>,
    ) -> Attempt {
        if let Some(failure) = self.outage(cluster, envelope) {
            return Attempt::Aborted(failure);
        }
        let id = envelope.grain.id();
        let ended = self.migrations.ended(id);
        if timeout::lazy(|| self.time_left(envelope.deadline), ended)
            .await
            .is_err()
        {
            return Attempt::Unsent(CallFailure::deadline(Committed::No));
        }
        let is_here = envelope.stateless || self.catalog.find(id).is_some_and(|driver| driver.is_serving());
        let way = if is_here {
            Route::Here
        } else {
            let (policy, from) = (self.placement(&envelope.grain.kind), sender.map(|(host, _)| host));
            let route = cluster.route(id, policy, from, forward_state);
            match timeout::lazy(|| self.time_left(envelope.deadline), route).await {
                Ok(way) => way,
                Err(_) => return Attempt::Unsent(CallFailure::deadline(Committed::No)),
            }
        };
        match way {
            Route::Here => {
                self.count(envelope, sender, self.parts().storage.host());
                self.parts().metrics.arrivals.count(forward_state.hops);
                if let Work::Memory(work) = &envelope.work {
                    return Attempt::Replied(Box::pin(self.memory_work_here(cluster, envelope, work, sender)).await);
                }
                Attempt::Replied(tokio::select! {
                    biased;
                    reply = self.serve_here(cluster, envelope, sender) => reply,
                    reply = self.until_outage(cluster, envelope) => reply,
                })
            }
            Route::There(to, forward_state) => {
                let _permit = match self.permit_to_forward((to, id), envelope).await {
                    Ok(permit) => permit,
                    Err(failure) => return Attempt::Unsent(failure),
                };
                self.count(envelope, sender, to);
                let sent = tokio::select! {
                    biased;
                    sent = self.send_there(cluster, envelope, sender, (to, forward_state)) => sent,
                    reply = self.until_outage(cluster, envelope) => Ok(reply),
                };
                *silent = sent.is_err().then_some(to);
                match sent {
                    Ok(reply) => Attempt::Replied(reply),
                    Err(CallError::Unknown(why)) => Attempt::Replied(lost(&why)),
                    Err(CallError::NotSent(why)) => {
                        let detail = format!("the grain's host is unreachable: {why}");
                        Attempt::Unsent(CallFailure::before(Code::NoQuorum, detail))
                    }
                }
            }
            // A host that forwarded the request retries it elsewhere.
            Route::Closed => Attempt::Aborted(CallFailure::before(
                Code::Moved,
                "this host is shutting down: retry on another host",
            )),
            Route::Refused(why) => Attempt::Unsent(cluster.check_available().err().unwrap_or_else(|| unrouted(why))),
        }
    }

    /// Brings a request to its grain here, or begins an activation for it.
    pub async fn serve_here(&self, cluster: &Handle, envelope: &Envelope, sender: Option<Sender>) -> Reply {
        // In the mailbox, even a refusal would wait behind the grain's pending commits, with an unknown outcome.
        if !envelope.stateless
            && let Err(failure) = cluster.check_available()
        {
            return Reply::refused(failure);
        }
        let runnable = match timeout::lazy(|| self.time_left(envelope.deadline), self.runnable(envelope, sender)).await
        {
            Ok(Ok(runnable)) => runnable,
            Ok(Err(failure)) => return Reply::refused(failure),
            Err(_) => {
                let detail = "the deadline passed while the grain's host was fetching or compiling its module";
                return Reply::refused(CallFailure::before(Code::Deadline, detail));
            }
        };
        // Replies from grain to grain are committed first in a cluster, so a caller on this host waits like one
        // outside.
        let pending = match self.deliver(runnable, Caller::Outside) {
            Ok(pending) => pending,
            Err(failure) => return Reply::refused(failure),
        };
        let Some(driver) = pending.driver.clone() else {
            return pending.reply(self.parts().clock).await.0;
        };
        let _arrived = sender.map(|call| self.remote_calls.arrive(call, &driver, pending.token));
        let (mut reply, _) = pending.reply(self.parts().clock).await;
        let by = driver.ballot();
        if sender.is_some() {
            // Only another host has a route to remember.
            reply.by = by;
        }
        match reply.rests_on {
            RestsOn::State => self.confirm(cluster, envelope, by, reply).await,
            _ => reply,
        }
    }

    /// The request in a form that this host has the code for.
    async fn runnable(&self, envelope: &Envelope, sender: Option<Sender>) -> Result<Envelope, CallFailure> {
        let modules = &self.parts().modules;
        let revisions = modules.find(&envelope.grain.kind).await?;
        let mut envelope = envelope.clone();
        if let Work::Call { revision, .. } = envelope.work
            && revision != revisions.revision()
        {
            Box::pin(self.reconcile(&revisions, revision, &mut envelope, sender)).await?;
        }
        if envelope.once.is_some() && matches!(&envelope.work, Work::Call { args, .. } if args.len() > SHORT_ARGUMENTS)
        {
            let refined = tokio::spawn(async move {
                refine_fingerprint(&revisions, &mut envelope);
                envelope
            });
            return refined.await.map_err(|_| CallFailure::stopped());
        }
        // A method that this host does not know yet would turn the message into a dead letter.
        if let Work::System(work) = &envelope.work
            && let Some(revision) = work.revision().filter(|revision| revisions.is_pending(*revision))
        {
            Box::pin(modules.wait_for(&revisions, revision)).await?;
        }
        Ok(envelope)
    }

    /// Prepares a call that was made for another revision than this host's current one.
    async fn reconcile(
        &self,
        revisions: &TypeRevisions,
        revision: Revision,
        envelope: &mut Envelope,
        sender: Option<Sender>,
    ) -> Result<(), CallFailure> {
        let (modules, is_nested) = (&self.parts().modules, envelope.principal() == Principal::Grain);
        match (revisions.is_pending(revision), sender) {
            // The calling turn may run code of the same deploy, which must not reach the code before it.
            (true, _) if is_nested => modules.wait_for(revisions, revision).await,
            (true, _) => adapt_to_host(modules, revisions, &mut envelope.work, &envelope.identity).await,
            // Either the sender has not heard of a deploy, or this host has not heard of a rollback.
            (false, Some((host, _))) if revision < revisions.current().revision => {
                modules.catch_up_with(host, revisions.kind()).await
            }
            (false, _) => Ok(()),
        }
    }

    /// Confirms a reply that rests on the state that is known here. A quorum has to say, after the request came, that
    /// no other host has committed since. Such replies are reads, deletions of what isn't there, stored replies, and
    /// failures that tell something of the state.
    async fn confirm(&self, cluster: &Handle, envelope: &Envelope, by: Option<Ballot>, reply: Reply) -> Reply {
        let fresh = async {
            match by {
                Some(by) => cluster.read(envelope.grain.id(), by, reply.seq).await,
                None => false,
            }
        };
        // `moved` would make the first host run the call again. Its failed turn may have called other grains, and
        // without a key those calls would take effect twice.
        let may_run_again = envelope.is_repeatable() || !matches!(envelope.work, Work::Call { .. });
        let own = reply.result.as_ref().err();
        let own_deadline = own.filter(|it| it.code == Code::Deadline).cloned();
        // Whatever the state, the turn has made these calls, and its caller has to record them.
        let aftermath = own.and_then(|it| it.aftermath.clone());
        match tokio::time::timeout(self.time_left(envelope.deadline), fresh).await {
            Ok(true) if envelope.is_keyed_write() && own.is_some_and(|it| it.committed == Committed::No) => {
                // No stored reply was found, but an earlier attempt's commit may be on a replica outside the quorum.
                let (grain, left) = (envelope.grain.id(), self.time_left(envelope.deadline));
                let is_sealed = Box::pin(cluster.seal(grain, by.unwrap_or(Ballot::LEAST), left)).await;
                let rests_on = if is_sealed { RestsOn::State } else { RestsOn::Nothing };
                Reply { rests_on, ..reply }
            }
            Ok(true) => reply,
            Ok(false) if may_run_again && aftermath.is_none() => Reply::refused(CallFailure::moved()),
            // The turn itself has used up the time, which says nothing about the quorum.
            Err(_) if let Some(failure) = own_deadline => Reply::refused(failure),
            Ok(false) | Err(_) => {
                let detail = "too few of the grain's replicas confirmed its state: check `granary status`";
                let mut failure = cluster.no_quorum(detail);
                failure.aftermath = aftermath.map(|aftermath| Box::new(aftermath.unconfirmed()));
                Reply::refused(failure)
            }
        }
    }

    /// Returns how a type wants its grains placed.
    pub fn placement(&self, kind: &GrainType) -> Policy {
        let revisions = self.parts().modules.revisions(kind);
        revisions.map_or(Policy::default(), |revisions| revisions.current().contract.placement)
    }

    /// Waits until the call of a client or a turn may be sent to `to`. Other requests need no permit.
    async fn permit_to_forward(
        &self,
        to: (HostId, GrainId),
        envelope: &Envelope,
    ) -> Result<Option<ForwardPermit>, CallFailure> {
        let limit = match envelope.principal() {
            _ if frees_held_grain(&envelope.work, envelope.branch.as_deref()) => return Ok(None),
            Principal::Grain => &self.admission_control.forwarding_for_turns,
            _ if is_from_outside(envelope) => &self.admission_control.forwarding,
            _ => return Ok(None),
        };
        let left = || self.time_left(envelope.deadline);
        let permit = limit.acquire(to, self.parts().limits.mailbox_messages, left).await;
        permit
            .map(Some)
            .inspect_err(|_| self.parts().metrics.surplus_refused.inc())
    }

    async fn send_there(
        &self,
        cluster: &Handle,
        envelope: &Envelope,
        sender: Option<Sender>,
        (to, forward_state): (HostId, ForwardState),
    ) -> Result<Reply, CallError> {
        let number = self.parts().token().0;
        let sent = SentEnvelope::new(envelope, forward_state, number, self.parts().clock.time());
        let callee = envelope.grain.id();
        let _edge = match self.wait_edge(envelope, callee) {
            Ok(edge) => edge,
            // The callee's host sees the same cycle in the chain, and can look for a stored reply first.
            Err(_) if envelope.is_keyed_write() && envelope.chain.contains(&callee) => None,
            Err(failure) => return Ok(Reply::refused(failure)),
        };
        let here = self.parts().storage.host();
        let name = || format!("to {}", &to.to_string()[..8]);
        let _span = self
            .parts()
            .spans
            .begin_message(envelope.id, envelope.span, (here, number), name);
        let request = GrainRequest::invoke(&sent);
        let answer = cluster.call(to, request, self.time_left(envelope.deadline));
        // The search for a circle begins where the call was sent to first.
        let within_a_turn = sender.filter(|_| !envelope.chain.is_empty());
        let _passed = within_a_turn.map(|call| self.remote_calls.pass_on(call, callee, (to, number)));
        let answer = match envelope.blocked_caller() {
            Some(caller) => {
                Box::pin(self.watch_for_deadlock(cluster, (caller, callee), &envelope.grain, (to, number), answer))
                    .await
            }
            None => answer.await,
        };
        let Some(reply) = SentReply::decode(&answer?) else {
            return Ok(lost(
                "cannot decode the response; that host may be running an incompatible release",
            ));
        };
        if envelope.caller.is_some() && reply.result.as_ref().is_err_and(is_misfit) {
            // The calling turn runs again if this host turns out to have missed a deploy or a rollback.
            let (modules, host) = (&self.parts().modules, reply.by.map_or(to, |by| by.host));
            if let Err(failure) = Box::pin(modules.catch_up_with(host, &envelope.grain.kind)).await {
                tracing::debug!(%host, %failure, "cannot follow another host's revisions yet");
            }
        }
        if let Some(by) = reply.by.filter(|by| by.host != to) {
            // The request was sent on from there.
            cluster.learned(callee, by);
        }
        Ok(reply)
    }
}

fn unrouted(why: RouteError) -> CallFailure {
    match why {
        RouteError::TooManyHops => CallFailure::before(
            Code::Moved,
            "the request was forwarded too many times while the grain was moving: retry the request",
        ),
        RouteError::TooManyWaiting => CallFailure::before(
            Code::Overloaded,
            "too many requests are waiting for a grain directory lookup: retry later",
        ),
        RouteError::Lost(_) => CallFailure::before(
            Code::NoQuorum,
            "no host responded to the grain directory lookup: check `granary status`",
        ),
    }
}

/// Stands in for the reply of a request that may have run.
fn lost(why: &str) -> Reply {
    let detail = format!("no valid response from the grain's host: {why}");
    Reply::refused(CallFailure {
        committed: Committed::Unknown,
        ..CallFailure::before(Code::Deadline, detail)
    })
}

//! Brings a request to its grain in a cluster: here when the grain is active here, else where routing says. The request
//! goes out again when the grain has moved meanwhile.
//!
//! A request is sent again when it's known not to have run, or when a repeat has no second effect. Reads and calls with
//! an id have none. Otherwise the caller hears that the outcome is unknown.
//!
//! **Not here:** finding a grain's host (`granary_core::routing`), carrying bytes (`cluster::transport`).

use std::time::Duration;

use granary_base::timeout;
use granary_cluster::{CallError, Handle, Route, decode};
use granary_core::api::{CallFailure, Code, Committed};
use granary_core::id::{Ballot, GrainType, HostId};
use granary_core::message::{Caller, Envelope, Reply, RestsOn, Work};
use granary_core::placement::Policy;
use granary_core::routing::{ForwardState, RouteError};

use super::Calls;
use super::envelope::{GrainRequest, SentEnvelope, SentReply, number_of};

/// The first pause before a request goes out again; each further one is twice as long.
const PAUSE: Duration = Duration::from_millis(2);
/// The longest pause before a request goes out again.
const PAUSE_MOST: Duration = Duration::from_millis(500);

/// The host that has sent a request here, and its number for the request.
pub(super) type Sender = (HostId, u64);

/// Outcome of one try to serve a request.
pub(crate) enum Tried {
    Done(Reply),
    /// The request didn't run, or may run again.
    Again(ForwardState, CallFailure),
}

impl Calls {
    /// Sends a request to its grain, wherever that is, and waits for the reply. `sender`: the host that has sent it
    /// here.
    pub(super) async fn forward(
        &self,
        cluster: &Handle,
        envelope: &Envelope,
        sender: Option<Sender>,
        forward_state: ForwardState,
    ) -> Reply {
        let (mut forward_state, mut pause) = (forward_state, PAUSE);
        loop {
            let failure = match self.try_forward(cluster, envelope, sender, forward_state).await {
                Tried::Done(reply) => return reply,
                Tried::Again(next, failure) => {
                    forward_state = next;
                    failure
                }
            };
            let left = self.time_left(envelope.deadline);
            // A host that has sent the request here tries again itself: it may know by then where the grain is.
            if left <= pause || sender.is_some() {
                return Reply::refused(failure);
            }
            self.parts().metrics.resent.inc();
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MOST);
        }
    }

    async fn try_forward(
        &self,
        cluster: &Handle,
        envelope: &Envelope,
        sender: Option<Sender>,
        forward_state: ForwardState,
    ) -> Tried {
        let id = envelope.grain.id();
        let ended = self.migrations.ended(id);
        if timeout::lazy(|| self.time_left(envelope.deadline), ended)
            .await
            .is_err()
        {
            return Tried::Done(Reply::refused(CallFailure::deadline(Committed::No)));
        }
        let is_here = envelope.stateless || self.catalog.find(id).is_some_and(|driver| driver.is_serving());
        let way = if is_here {
            Route::Here
        } else {
            let (policy, from) = (self.placement(&envelope.grain.kind), sender.map(|(host, _)| host));
            let route = cluster.route(id, policy, from, forward_state);
            match timeout::lazy(|| self.time_left(envelope.deadline), route).await {
                Ok(way) => way,
                Err(_) => return Tried::Done(Reply::refused(CallFailure::deadline(Committed::No))),
            }
        };
        match way {
            Route::Here => {
                self.count(envelope, sender, self.parts().storage.host());
                self.parts().metrics.arrivals.count(forward_state.hops);
                self.serve_here(cluster, envelope, sender).await
            }
            Route::There(to, forward_state) => {
                self.count(envelope, sender, to);
                let way = (to, forward_state);
                self.send_there(cluster, envelope, sender, way).await
            }
            Route::Closed => Tried::Done(Reply::refused(stops())),
            Route::Refused(why) => {
                let code = match why {
                    RouteError::TooManyHops => Code::Moved,
                    RouteError::TooManyWaiting => Code::Overloaded,
                    RouteError::Lost(_) => Code::NoQuorum,
                };
                let detail = match why {
                    RouteError::TooManyHops => {
                        "the request was forwarded too many times while the grain was moving: retry the request"
                    }
                    RouteError::TooManyWaiting => {
                        "too many requests are waiting for a grain directory lookup: retry later"
                    }
                    RouteError::Lost(_) => "no host responded to the grain directory lookup: check `granary status`",
                };
                Tried::Again(ForwardState::default(), CallFailure::before(code, detail))
            }
        }
    }

    /// Brings a request to its grain here, or begins an activation for it.
    pub(crate) async fn serve_here(&self, cluster: &Handle, envelope: &Envelope, sender: Option<Sender>) -> Tried {
        let find = self.parts().modules.find(&envelope.grain.kind);
        match timeout::lazy(|| self.time_left(envelope.deadline), find).await {
            Ok(Ok(_)) => {}
            Ok(Err(failure)) => return Tried::Done(Reply::refused(failure)),
            Err(_) => return Tried::Done(Reply::refused(CallFailure::deadline(Committed::No))),
        }
        // Replies from grain to grain are committed first in a cluster, so a caller on this host waits like one
        // outside.
        let pending = match self.deliver(envelope.clone(), Caller::Outside) {
            Ok(pending) => pending,
            Err(failure) => return Tried::Done(Reply::refused(failure)),
        };
        let Some(driver) = pending.driver.clone() else {
            return Tried::Done(pending.reply(self.parts().clock).await.0);
        };
        let _arrived = sender.map(|call| self.remote_calls.arrive(call, &driver, pending.token));
        let (mut reply, _) = pending.reply(self.parts().clock).await;
        let by = driver.ballot();
        if sender.is_some() {
            // Only another host has a route to remember.
            reply.by = by;
        }
        match &reply.result {
            Err(failure) if failure.code == Code::Moved => {
                let failure = failure.clone();
                if failure.committed == Committed::No || envelope.is_repeatable() {
                    return Tried::Again(ForwardState::default(), failure);
                }
                Tried::Done(reply)
            }
            _ if reply.rests_on == RestsOn::State => self.confirm(cluster, envelope, by, reply).await,
            _ => Tried::Done(reply),
        }
    }

    /// Confirms a reply that rests on the state that is known here. A quorum has to say, after the request came, that
    /// no other host has committed since. Such replies are reads, deletions of what isn't there, stored replies, and
    /// failures that tell something of the state.
    async fn confirm(&self, cluster: &Handle, envelope: &Envelope, by: Option<Ballot>, reply: Reply) -> Tried {
        let fresh = async {
            match by {
                Some(by) => cluster.read(envelope.grain.id(), by, reply.seq).await,
                None => false,
            }
        };
        match tokio::time::timeout(self.time_left(envelope.deadline), fresh).await {
            Ok(true) => Tried::Done(reply),
            // Nothing was committed here, but a turn that may write may have called others.
            Ok(false) if envelope.is_repeatable() || envelope.work == Work::Delete => {
                Tried::Again(ForwardState::default(), CallFailure::moved())
            }
            Ok(false) => Tried::Done(Reply::refused(CallFailure::moved())),
            Err(_) => {
                let detail = "too few of the grain's replicas responded: check `granary status`";
                Tried::Done(Reply::refused(CallFailure::before(Code::NoQuorum, detail)))
            }
        }
    }

    /// Returns how a type wants its grains placed.
    pub(crate) fn placement(&self, kind: &GrainType) -> Policy {
        let revisions = self.parts().modules.revisions(kind);
        revisions.map_or(Policy::default(), |revisions| revisions.current().contract.placement)
    }

    async fn send_there(
        &self,
        cluster: &Handle,
        envelope: &Envelope,
        sender: Option<Sender>,
        (to, forward_state): (HostId, ForwardState),
    ) -> Tried {
        let number = number_of(envelope, self.parts().token());
        let sent = SentEnvelope::new(envelope, forward_state, number, self.parts().clock.time());
        let callee = envelope.grain.id();
        let _edge = match self.wait_edge(envelope, callee) {
            Ok(edge) => edge,
            Err(failure) => return Tried::Done(Reply::refused(failure)),
        };
        let here = self.parts().storage.host();
        let name = || format!("to {}", &to.to_string()[..8]);
        let _span = self
            .parts()
            .spans
            .begin_message(envelope.id, envelope.span, (here, number), name);
        let answer = cluster.call(to, GrainRequest::invoke(&sent), self.time_left(envelope.deadline));
        // The search for a circle begins where the call was sent to first.
        let within_a_turn = sender.filter(|_| !envelope.chain.is_empty());
        let _passed = within_a_turn.map(|call| self.remote_calls.pass_on(call, callee, (to, number)));
        let answer = match envelope.caller {
            Some(caller) => {
                Box::pin(self.watch_for_deadlock(cluster, (caller, callee), &envelope.grain, (to, number), answer))
                    .await
            }
            None => answer.await,
        };
        let gone = ForwardState {
            tried: Some(to),
            ..ForwardState::default()
        };
        match answer {
            Ok(bytes) => match decode::<SentReply>(&bytes) {
                Some(sent) => {
                    let reply = sent.open();
                    if let Some(by) = reply.by.filter(|by| by.host != to) {
                        // The request was sent on from there.
                        cluster.learned(callee, by);
                    }
                    match &reply.result {
                        Err(failure)
                            if failure.code == Code::Moved
                                && (failure.committed == Committed::No || envelope.is_repeatable()) =>
                        {
                            Tried::Again(ForwardState::default(), failure.clone())
                        }
                        _ => Tried::Done(reply),
                    }
                }
                None => Tried::Done(Reply::refused(unknown(
                    "cannot decode the response; that host may be running an incompatible release",
                ))),
            },
            Err(CallError::NotSent(why)) => {
                let failure = CallFailure::before(Code::NoQuorum, format!("the grain's host is unreachable: {why}"));
                Tried::Again(gone, failure)
            }
            Err(CallError::Unknown(why)) if envelope.is_repeatable() => Tried::Again(gone, unknown(&why)),
            Err(CallError::Unknown(why)) => Tried::Done(Reply::refused(unknown(&why))),
        }
    }
}

/// The failure of a stopping host: the sender finds another one.
fn stops() -> CallFailure {
    CallFailure::before(Code::Moved, "this host is shutting down: retry on another host")
}

fn unknown(why: &str) -> CallFailure {
    CallFailure {
        committed: Committed::Unknown,
        ..CallFailure::before(
            Code::Deadline,
            format!("no valid response from the grain's host: {why}"),
        )
    }
}

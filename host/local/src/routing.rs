//! Takes a request to its grain, and the reply back.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use granary_core::api::{CallFailure, Committed};
use granary_core::id::{GrainId, GrainName, HostId, RequestId, Revision};
use granary_core::idempotency;
use granary_core::message::{Caller, Envelope, Reply, Token, Work};
use granary_core::system::{Encoding, SystemWork};
use granary_core::time::Time;
use granary_grain::activation::Input;
use granary_grain::deployed::Deployed;
use granary_grain::environment::Pending;
use granary_grain::routing;
use granary_grain::waiting::Unordered;

use crate::events::Event;
use crate::faults::Fail;
use crate::world::{Job, Lane, Shared, Waiter, World};

/// The one host.
pub(crate) const HOST: HostId = HostId([1; 16]);
/// A request has no deadline, because guests take no virtual time.
pub(crate) const NEVER: Time = Time(u64::MAX / 2);
/// Calls to different grains that run at a time. Each running turn may have a stack.
const AT_ONCE: usize = 64;

impl Shared {
    /// Makes a request. After a fault of the seed, it is made again if that is safe, as a host or a client would.
    ///
    /// A real host gives a handler's request no key. Here it has one only so that the handler's own calls can be retried, and gets
    /// another with each attempt. Its response is never lost, since that would make every client send it twice.
    pub(crate) async fn serve(&self, mut envelope: Envelope) -> Reply {
        let is_for_handler = self.lock().is_simulated_request(&envelope);
        loop {
            let again = (self.lock().faults.need_retries() && envelope.is_repeatable()).then(|| envelope.clone());
            let fail = self.lock().faults.take_for(&envelope);
            let is_random = fail.is_none();
            let reply = match again {
                Some(_) if is_random && !is_for_handler && self.lock().strikes() => {
                    let grain = envelope.grain.clone();
                    self.attempt(envelope, None).await;
                    self.lock().note(&grain, Event::Fault("its reply is lost"));
                    None
                }
                _ => Some(self.attempt(envelope, fail).await),
            };
            // A failure that has come from the grain's own turn has a revision, and would only come again.
            let is_lost = |reply: &Reply| {
                let is_in_doubt = reply
                    .result
                    .as_ref()
                    .is_err_and(|it| it.committed == Committed::Unknown);
                is_random && is_in_doubt && reply.revision == Revision(0)
            };
            match reply {
                Some(reply) if again.is_none() || !is_lost(&reply) => return reply,
                _ => envelope = again.expect("only a request that can be repeated loses its reply"),
            }
            if let Some(once) = envelope.once.as_mut().filter(|_| is_for_handler) {
                let key = format!("resent-{}", self.lock().next_number());
                once.call = idempotency::once("", &key, envelope.grain.id(), once.fingerprint).call;
                self.lock()
                    .note(&envelope.grain, Event::Fault("its request is sent again"));
            }
        }
    }

    async fn attempt(&self, envelope: Envelope, fail: Option<Fail>) -> Reply {
        let (grain, is_reply_lost) = (envelope.grain.clone(), fail == Some(Fail::ReplyLost));
        let entered = self.lock().enter(envelope, fail);
        let entered = match entered {
            Ok((token, edge)) => Entered {
                shared: self,
                token,
                edge,
            },
            Err(failure) => return Reply::refused(failure),
        };
        let reply = poll_fn(|context| {
            let mut world = self.lock();
            let waiter = world.waiters.get_mut(&entered.token).expect("it stays until this ends");
            waiter.waker = Some(context.waker().clone());
            waiter.reply.take().map_or(Poll::Pending, Poll::Ready)
        });
        let reply = reply.await;
        if is_reply_lost {
            self.lock().note(&grain, Event::Fault("its reply is lost"));
            return Reply::refused(CallFailure::deadline(Committed::Unknown));
        }
        reply
    }

    /// Makes requests concurrently, those to the same grain one after the other if they are `in_order`.
    pub(crate) async fn serve_all(&self, envelopes: Vec<Envelope>, in_order: bool) -> Vec<Reply> {
        let is_seeded = self.lock().is_seeded;
        let mut lanes: Vec<Vec<(usize, Envelope)>> = Vec::new();
        let mut replies = vec![None; envelopes.len()];
        for (at, envelope) in envelopes.into_iter().enumerate() {
            let is_its = |lane: &&mut Vec<(_, Envelope)>| !is_seeded || in_order && lane[0].1.grain == envelope.grain;
            match lanes.iter_mut().find(is_its) {
                Some(lane) => lane.push((at, envelope)),
                None => lanes.push(vec![(at, envelope)]),
            }
        }
        self.lock().shuffle(&mut lanes);
        while !lanes.is_empty() {
            let some = lanes.drain(..lanes.len().min(AT_ONCE));
            let mut running = Unordered::from_iter(some.map(|lane| self.serve_lane(lane)));
            while let Some((_, lane)) = running.next().await {
                lane.into_iter().for_each(|(at, reply)| replies[at] = Some(reply));
            }
        }
        replies.into_iter().flatten().collect()
    }

    fn serve_lane(&self, lane: Vec<(usize, Envelope)>) -> Pending<'_, Vec<(usize, Reply)>> {
        Box::pin(async move {
            let mut replies = Vec::with_capacity(lane.len());
            for (at, envelope) in lane {
                self.travel().await;
                replies.push((at, self.serve(envelope).await));
            }
            replies
        })
    }

    /// Lets other work overtake a request on its way, for as long as the seed likes.
    async fn travel(&self) {
        let mut hops = {
            let mut world = self.lock();
            if world.is_seeded { world.rng.below(4) } else { 0 }
        };
        poll_fn(|context| {
            let Some(left) = hops.checked_sub(1) else {
                return Poll::Ready(());
            };
            hops = left;
            context.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }

    /// Makes a request about a grain's effects, whose reply is a `T`.
    pub(crate) async fn system<T: Encoding>(&self, grain: &GrainName, work: SystemWork) -> Result<T, CallFailure> {
        let reply = self.system_request(grain, work).await?;
        Ok(T::from_bytes(&reply).expect("the reply has the type that its request names"))
    }

    pub(crate) async fn system_request(&self, grain: &GrainName, work: SystemWork) -> Result<Vec<u8>, CallFailure> {
        // A request that is late runs one turn, so the turns of different grains can alternate.
        let deadline = if work.runs_turns() { Time(0) } else { NEVER };
        let envelope = routing::envelope(
            RequestId([0; 16]),
            grain.clone(),
            Work::System(Arc::new(work)),
            deadline,
        );
        self.serve(envelope).await.result
    }
}

impl World {
    /// Whether this is a client's request for an HTTP handler, in a run with faults.
    fn is_simulated_request(&self, envelope: &Envelope) -> bool {
        let Work::Call { method, .. } = &envelope.work else {
            return false;
        };
        let is_handler = |current: Arc<Deployed>| current.contract.method(method).is_some_and(|(_, it)| it.http);
        self.faults.are_random && envelope.caller.is_none() && self.current(&envelope.grain.kind).is_ok_and(is_handler)
    }

    /// Puts a request into its grain's mailbox. Returns its token, and its edge in the wait-for graph.
    fn enter(&mut self, mut envelope: Envelope, fail: Option<Fail>) -> Result<(Token, Option<Edge>), CallFailure> {
        let current = self.current(&envelope.grain.kind)?;
        routing::refine_fingerprint(&current.contract, &mut envelope);
        if let Some(Fail::Refused(failure)) = fail {
            self.note(&envelope.grain, Event::Fault("a request is refused"));
            return Err(self.refusal(&envelope, failure));
        }
        let (token, is_stateless) = (Token(self.next_number()), envelope.stateless);
        let id = match is_stateless {
            true => GrainId::of_stateless_call(HOST, token.0),
            false => envelope.grain.id(),
        };
        let edge = envelope.blocked_caller().map(|caller| (caller, id));
        let closes_cycle = envelope.chain.contains(&id) || edge.is_some_and(|(from, to)| !self.waits.add(from, to));
        if closes_cycle && !envelope.is_keyed_write() {
            return Err(routing::deadlock(&envelope.grain));
        }
        let caller = if envelope.caller.is_some() {
            Caller::Grain
        } else {
            Caller::Outside
        };
        let (grain, request) = envelope.open(token, caller);
        let waiter = Waiter {
            grain: grain.clone(),
            reply: None,
            waker: None,
            lane: lane_of(&request.work),
        };
        self.waiters.insert(token, waiter);
        // The test wants this call to commit, so its step is not to crash first.
        self.slot(&grain).has_step_crashed |= fail == Some(Fail::ReplyLost);
        if let Some(fail) = fail.filter(|fail| *fail != Fail::ReplyLost) {
            self.slot(&grain).doomed = Some((token, fail));
        }
        match is_stateless {
            true => self.jobs.push_back((grain.clone(), Job::RunAlone(Box::new(request)))),
            false => self.step(&grain, Input::Arrive(Box::new(request))),
        }
        if closes_cycle {
            // The grain answers with its cached reply if the call has committed before.
            self.step(&grain, Input::Cancel(token));
        }
        Ok((token, edge.filter(|_| !closes_cycle)))
    }

    /// Refusing the repeat of a call that has committed must not claim that it had no effect.
    fn refusal(&mut self, envelope: &Envelope, failure: CallFailure) -> CallFailure {
        let replies = &self.slot(&envelope.grain).stored.system.replies;
        match envelope
            .once
            .is_some_and(|once| replies.iter().any(|it| it.call == once.call))
        {
            true => failure.in_doubt(),
            false => failure,
        }
    }
}

fn lane_of(work: &Work) -> Option<Lane> {
    let Work::System(work) = work else { return None };
    match &**work {
        SystemWork::Deliver(batch) => Some(Lane::Messages(batch.sender.grain.clone())),
        SystemWork::Wake => Some(Lane::Wake),
        SystemWork::CompleteFetch(complete) => Some(Lane::Callback(complete.id)),
        _ => None,
    }
}

/// A grain that waits, and the one that it waits for.
type Edge = (GrainId, GrainId);

/// A request whose caller waits. The caller may crash meanwhile.
struct Entered<'a> {
    shared: &'a Shared,
    token: Token,
    edge: Option<Edge>,
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        let mut world = self.shared.lock();
        world.waiters.remove(&self.token);
        self.edge
            .into_iter()
            .for_each(|(from, to)| world.waits.remove(from, to));
    }
}

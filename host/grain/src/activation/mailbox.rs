//! The bounded queues of one grain's requests.
//!
//! Deliveries, which are the requests that run messages, schedules and callbacks, have a queue and bounds of their own.
//! They run for a slice of time, and then the calls that are waiting by then go first. So neither a backlog of messages
//! nor a flood of calls can keep the other kind out. Each queue is first in, first out, except that a transaction's calls and
//! further runs take the place that their request's age gives them. A client's pipelined calls join the queue
//! [one at a time](super::followers).

use std::cmp::Reverse;
use std::collections::VecDeque;

use granary_core::api::pipelining::Position;
use granary_core::message::{Caller, Request, Token, Work};
use granary_core::system::{Branch, Priority, SystemWork};
use granary_core::time::Time;

use super::followers::Followers;
use super::{Limits, Now};
use crate::rules::Rule;

/// How long deliveries may keep starting turns before the requests behind them get theirs.
pub(super) const SLICE_NANOS: u64 = 5_000_000;

#[derive(Debug, Default)]
pub(super) struct Mailbox {
    calls: Queue,
    /// Allocated for the grain's first delivery.
    deliveries: Option<Box<Deliveries>>,
    /// Allocated for the grain's first pipelined call.
    followers: Option<Box<Followers>>,
}

#[derive(Debug, Default)]
struct Queue {
    requests: VecDeque<Box<Request>>,
    bytes: usize,
}

#[derive(Debug)]
struct Deliveries {
    queue: Queue,
    /// `None` while it is the calls' turn.
    slice_ends: Option<Time>,
    /// How many more calls go before the next slice.
    calls_first: usize,
}

impl Mailbox {
    pub(super) fn has_room(&self, request: &Request, limits: &Limits) -> bool {
        if let (Some(position), Some(followers)) = (following(request), &self.followers)
            && !followers.has_room(request, position, limits)
        {
            return false;
        }
        let queue = match is_delivery(request) {
            true => self.deliveries(),
            false => Some(&self.calls),
        };
        // A single request larger than the limit in bytes still gets in when nothing waits: its size has its own limit.
        queue.is_none_or(|Queue { requests, bytes }| {
            requests.is_empty()
                || requests.len() < limits.mailbox_messages && bytes + request.cost() <= limits.mailbox_bytes
        })
    }

    /// Takes a request that has just arrived.
    pub(super) fn arrive(&mut self, now: Now, request: Box<Request>) {
        let Some(position) = request.position else {
            return self.push(request);
        };
        let first = self
            .followers
            .get_or_insert_default()
            .arrive(now.time, request, position);
        first.into_iter().for_each(|first| self.push_pipelined(now, first));
    }

    /// Whether a request may run as far as its pipeline is concerned.
    pub(super) fn is_in_order(&self, request: &Request) -> bool {
        following(request).is_none_or(|position| self.followers.as_ref().is_some_and(|it| it.has_predecessor(position)))
    }

    /// Notes that a call's outcome is in this activation's commits.
    pub(super) fn note_commit(&mut self, now: Time, position: Option<Position>) {
        if let Some(position) = position {
            self.followers.get_or_insert_default().commit(now, position);
        }
    }

    /// When [`Mailbox::wake`] is due.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.followers.as_ref()?.deadline()
    }

    pub(super) fn wake(&mut self, now: Now) {
        let overdue = self.followers.as_mut().map(|followers| followers.overdue(now.time));
        overdue
            .into_iter()
            .flatten()
            .for_each(|it| self.push_pipelined(now, it));
    }

    /// Frees what an idle grain does not need.
    pub(super) fn shrink(&mut self, now: Time) {
        self.followers.iter_mut().for_each(|followers| followers.shrink(now));
    }

    fn push_pipelined(&mut self, now: Now, mut request: Box<Request>) {
        // Otherwise its transaction would preempt those that have begun while it could not run anyway.
        request.arrived_ms = now.wall_ms;
        self.push(request);
    }

    /// Gives the place of a request that has left the queue to the next one of its pipeline.
    fn advance(&mut self, now: Now, left: &Request) {
        if let Some((position, followers)) = left.position.zip(self.followers.as_mut())
            && let Some(next) = followers.advance(now.time, position)
        {
            self.push_pipelined(now, next);
        }
    }

    pub(super) fn push(&mut self, request: Box<Request>) {
        match &request.work {
            // A turn ahead of it might claim the same value as the grain that asks, and wait for that one.
            Work::System(work) if matches!(**work, SystemWork::ReadRow(_)) => self.push_front(request),
            _ if (request.branch.is_some() || request.next_run.is_some()) && Rule::AgeOrder.holds() => {
                // From the back, so that it follows every older request even if the clock has been set back.
                let (own, queue) = (priority(&request), self.queue_for(&request));
                let at = queue
                    .iter()
                    .rposition(|other| priority(other) <= own)
                    .map_or(0, |at| at + 1);
                // A call from a host whose clock is ahead may precede older requests of clients. The holder is compared only with
                // the first call, so an older one behind that would wait for a younger holder.
                let is_younger_call = |other: &Request| other.branch.is_some() && priority(other) > own;
                let may_overtake = request.branch.is_some() && Rule::SkewedAges.holds();
                let younger = queue
                    .range(..at)
                    .position(|it| is_younger_call(it))
                    .filter(|_| may_overtake);
                queue.insert(younger.unwrap_or(at), request);
            }
            _ => self.queue_for(&request).push_back(request),
        }
    }

    /// Puts an aborted root back. If it is a client's and has given up its age, so do the clients' requests behind it.
    pub(super) fn push_rerun(&mut self, mut request: Box<Request>) {
        let (age, ..) = priority(&request);
        let mut behind = VecDeque::new();
        if age > request.arrived_ms && !may_pass(&request) {
            (self.calls.requests, behind) = std::mem::take(&mut self.calls.requests)
                .into_iter()
                .partition(|it| may_pass(it));
            behind.iter_mut().for_each(|it| it.arrived_ms = it.arrived_ms.max(age));
            request.arrived_ms = age;
        }
        self.push(request);
        self.calls.requests.append(&mut behind);
    }

    /// Puts a request back that was popped last.
    pub(super) fn push_front(&mut self, request: Box<Request>) {
        self.queue_for(&request).push_front(request);
    }

    /// The request whose turn it is at `now`.
    pub(super) fn next(&mut self, now: Now) -> Option<Box<Request>> {
        self.take_next(now.time).inspect(|request| self.advance(now, request))
    }

    fn take_next(&mut self, now: Time) -> Option<Box<Request>> {
        let Some(deliveries) = self
            .deliveries
            .as_mut()
            .filter(|it| it.queue.first_ready(now).is_some())
        else {
            return self.calls.pop_ready(now);
        };
        if deliveries.slice_ends.take_if(|ends| *ends <= now).is_some() {
            deliveries.calls_first = self.calls.requests.len();
        }
        deliveries.calls_first = deliveries.calls_first.min(self.calls.requests.len());
        if deliveries.calls_first > 0
            && let Some(call) = self.calls.pop_ready(now)
        {
            deliveries.calls_first -= 1;
            return Some(call);
        }
        deliveries.slice_ends.get_or_insert(now.plus_nanos(SLICE_NANOS));
        deliveries.queue.pop_ready(now)
    }

    /// The waiting calls of transactions, the oldest first.
    pub(super) fn branches(&self) -> impl Iterator<Item = &Branch> {
        self.calls
            .requests
            .iter()
            .filter_map(|request| request.branch.as_deref())
    }

    pub(super) fn take_branch(&mut self, mut is_wanted: impl FnMut(&Branch) -> bool) -> Option<Box<Request>> {
        let at = self
            .calls
            .requests
            .iter()
            .position(|it| it.branch.as_deref().is_some_and(&mut is_wanted))?;
        self.calls.take(at)
    }

    /// When the next pause of an aborted transaction ends.
    pub(super) fn next_resumption(&self, now: Time) -> Option<Time> {
        let requests = self
            .deliveries()
            .into_iter()
            .chain([&self.calls])
            .flat_map(|queue| &queue.requests);
        requests.filter_map(|request| paused_until(request, now)).min()
    }

    /// Lets the calls that are waiting at the next turn go before any delivery.
    pub(super) fn end_slice(&mut self) {
        if let Some(deliveries) = &mut self.deliveries {
            deliveries.slice_ends = Some(Time(0));
        }
    }

    /// Any request, for emptying the mailbox.
    pub(super) fn pop(&mut self) -> Option<Box<Request>> {
        let call = self.calls.pop().or_else(|| self.followers.as_mut()?.pop());
        if call.is_none() {
            // It would wait for the calls that were in the queue.
            self.followers = None;
        }
        call.or_else(|| self.deliveries.as_mut()?.queue.pop())
    }

    pub(super) fn remove(&mut self, now: Now, token: Token) -> Option<Box<Request>> {
        let call = self.calls.remove(token).inspect(|request| self.advance(now, request));
        call.or_else(|| self.followers.as_mut()?.remove(token))
            .or_else(|| self.deliveries.as_mut()?.queue.remove(token))
    }

    pub(super) fn len(&self) -> usize {
        let followers = self.followers.as_ref().map_or(0, |followers| followers.len());
        self.calls.requests.len() + followers + self.deliveries().map_or(0, |queue| queue.requests.len())
    }

    /// Whether anything but a query is waiting.
    pub(super) fn has_calls(&self) -> bool {
        let calls = &self.calls.requests;
        self.len() > calls.len() || calls.iter().any(|request| request.caller != Caller::Query)
    }

    /// The oldest call, or else the oldest delivery.
    pub(super) fn first(&self) -> Option<&Request> {
        let first = self.calls.requests.front();
        first.or_else(|| self.deliveries()?.requests.front()).map(Box::as_ref)
    }

    /// Whether all that waits is reads from outside of transactions.
    pub(super) fn has_only_reads(&self) -> bool {
        let is_read = |it: &Request| it.branch.is_none() && matches!(it.work, Work::Call { read: true, .. });
        self.calls.requests.iter().filter(|it| is_read(it)).count() == self.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn deliveries(&self) -> Option<&Queue> {
        self.deliveries.as_ref().map(|deliveries| &deliveries.queue)
    }

    /// Charges a request to its queue, and returns that for inserting it.
    fn queue_for(&mut self, request: &Request) -> &mut VecDeque<Box<Request>> {
        let first = || Deliveries {
            queue: Queue::default(),
            slice_ends: Some(Time(0)),
            calls_first: 0,
        };
        let queue = match is_delivery(request) {
            true => &mut self.deliveries.get_or_insert_with(|| Box::new(first())).queue,
            false => &mut self.calls,
        };
        queue.bytes += request.cost();
        if queue.requests.capacity() == 0 {
            // Most grains never have two, and every grain in memory keeps the room.
            queue.requests.reserve_exact(1);
        }
        &mut queue.requests
    }
}

impl Queue {
    fn pop(&mut self) -> Option<Box<Request>> {
        self.take(0)
    }

    fn pop_ready(&mut self, now: Time) -> Option<Box<Request>> {
        self.take(self.first_ready(now)?)
    }

    fn first_ready(&self, now: Time) -> Option<usize> {
        self.requests
            .iter()
            .enumerate()
            .position(|(at, request)| paused_until(request, now).is_none() && (at == 0 || may_pass(request)))
    }

    fn take(&mut self, at: usize) -> Option<Box<Request>> {
        let request = self.requests.remove(at)?;
        self.bytes -= request.cost();
        if self.requests.is_empty() && self.requests.capacity() > 16 {
            // An idle grain would keep a burst's room.
            self.requests = VecDeque::new();
        }
        Some(request)
    }

    fn remove(&mut self, token: Token) -> Option<Box<Request>> {
        self.take(self.requests.iter().position(|request| request.token == token)?)
    }
}

/// The position of a call that may run only after its predecessor.
pub(super) fn following(request: &Request) -> Option<Position> {
    request.position.filter(|position| position.follows)
}

fn priority(request: &Request) -> Priority {
    let history = request.branch.as_ref().map(|branch| &branch.transaction.history);
    match history.or(request.next_run.as_ref().map(|next| &next.history)) {
        Some(history) => history.priority(),
        None => (request.arrived_ms, u64::MAX, Reverse(0)),
    }
}

/// Other grains and the host may pass a request that pauses. Clients may not, because pipelined calls keep their order.
fn may_pass(request: &Request) -> bool {
    !request.chain.is_empty() || matches!(request.work, Work::System(_))
}

fn paused_until(request: &Request, now: Time) -> Option<Time> {
    Some(request.next_run.as_ref()?.not_before).filter(|until| *until > now)
}

fn is_delivery(request: &Request) -> bool {
    matches!(&request.work, Work::System(work) if work.runs_turns())
}

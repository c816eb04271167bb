//! The bounded queues of one grain's requests.
//!
//! Deliveries, which are the requests that run messages, schedules and callbacks, have a queue and bounds of their own.
//! They run for a slice of time, and then the calls that are waiting by then go first. So neither a backlog of messages
//! nor a flood of calls can keep the other kind out. Each queue is first in, first out.

use std::collections::VecDeque;

use granary_core::message::{Caller, Request, Token, Work};
use granary_core::system::SystemWork;
use granary_core::time::Time;

use super::Limits;

/// How long deliveries may keep starting turns before the requests behind them get theirs.
pub(super) const SLICE_NANOS: u64 = 5_000_000;

#[derive(Debug, Default)]
pub(super) struct Mailbox {
    calls: Queue,
    /// Allocated for the grain's first delivery.
    deliveries: Option<Box<Deliveries>>,
}

#[derive(Debug, Default)]
struct Queue {
    requests: VecDeque<Request>,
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

    pub(super) fn push(&mut self, request: Request) {
        match &request.work {
            // A turn ahead of it might claim the same value as the grain that asks, and wait for that one.
            Work::System(work) if matches!(**work, SystemWork::ReadRow(_)) => self.push_front(request),
            _ => self.queue_for(&request).push_back(request),
        }
    }

    /// Puts a request back that was popped last.
    pub(super) fn push_front(&mut self, request: Request) {
        self.queue_for(&request).push_front(request);
    }

    /// The request whose turn it is at `now`.
    pub(super) fn next(&mut self, now: Time) -> Option<Request> {
        let Some(deliveries) = self.deliveries.as_mut().filter(|it| !it.queue.requests.is_empty()) else {
            return self.calls.pop();
        };
        if deliveries.slice_ends.take_if(|ends| *ends <= now).is_some() {
            deliveries.calls_first = self.calls.requests.len();
        }
        deliveries.calls_first = deliveries.calls_first.min(self.calls.requests.len());
        if deliveries.calls_first > 0 {
            deliveries.calls_first -= 1;
            return self.calls.pop();
        }
        deliveries.slice_ends.get_or_insert(now.plus_nanos(SLICE_NANOS));
        deliveries.queue.pop()
    }

    /// Lets the calls that are waiting at the next turn go before any delivery.
    pub(super) fn end_slice(&mut self) {
        if let Some(deliveries) = &mut self.deliveries {
            deliveries.slice_ends = Some(Time(0));
        }
    }

    /// Any request, for emptying the mailbox.
    pub(super) fn pop(&mut self) -> Option<Request> {
        self.calls.pop().or_else(|| self.deliveries.as_mut()?.queue.pop())
    }

    pub(super) fn remove(&mut self, token: Token) -> Option<Request> {
        let call = self.calls.remove(token);
        call.or_else(|| self.deliveries.as_mut()?.queue.remove(token))
    }

    pub(super) fn len(&self) -> usize {
        self.calls.requests.len() + self.deliveries().map_or(0, |queue| queue.requests.len())
    }

    /// Whether anything but a query is waiting.
    pub(super) fn has_calls(&self) -> bool {
        let calls = &self.calls.requests;
        self.len() > calls.len() || calls.iter().any(|request| request.caller != Caller::Query)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn deliveries(&self) -> Option<&Queue> {
        self.deliveries.as_ref().map(|deliveries| &deliveries.queue)
    }

    /// Charges a request to its queue, and returns that for inserting it.
    fn queue_for(&mut self, request: &Request) -> &mut VecDeque<Request> {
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
    fn pop(&mut self) -> Option<Request> {
        let request = self.requests.pop_front()?;
        self.bytes -= request.cost();
        if self.requests.is_empty() && self.requests.capacity() > 16 {
            // An idle grain would keep a burst's room.
            self.requests = VecDeque::new();
        }
        Some(request)
    }

    fn remove(&mut self, token: Token) -> Option<Request> {
        let at = self.requests.iter().position(|request| request.token == token)?;
        let request = self.requests.remove(at)?;
        self.bytes -= request.cost();
        Some(request)
    }
}

fn is_delivery(request: &Request) -> bool {
    matches!(&request.work, Work::System(work) if work.runs_turns())
}

//! Admission control: a queue in front of the workers, and the rules for shedding load from it.
//!
//! A limited number of calls run at a time, and the others wait, earliest expiry first. A call is refused only when it
//! has waited so long that it could no longer be answered well within its deadline, or for longer than the optional
//! latency target. A burst is therefore queued, and only sustained overload sheds load.
//!
//! **The limit follows the scheduling delay.** A running call may be blocked on a disk, a peer or a timer, and then it
//! must not keep a call that could use the CPU waiting. While calls wait, the driver probes how long a task waits for a
//! worker. The limit rises while that delay is short and falls while it is long.
//!
//! **Lanes isolate traffic.** Each lane has its own queue and limit. A grain's calls beyond the first few use an
//! overflow lane, so a flooded grain does not delay calls to other grains. Forwarded calls have their own lanes;
//! otherwise two hosts could each fill their limit with calls that wait in the other's queue.
//!
//! **Refusals are paced** ([`Pacer`]), because each one costs about a third of a small call.
//!
//! **Not here:** memory bounds, which belong to mailboxes, the backlog and the HTTP limits. The queue needs none of its
//! own, because each waiting call occupies a connection or an RPC stream, and those are bounded.

#[cfg(test)]
mod model;
mod pacer;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

pub use self::pacer::Pacer;
use crate::time::Time;

/// Calls are counted per grain in this many hash buckets. A collision only sends a call to the overflow lane.
const BUCKETS: usize = 4096;
/// Calls that one grain may have in the main lanes. A grain runs one turn at a time, so more would only wait.
const CALLS_PER_GRAIN: u8 = 8;
/// Scheduling delay from which the workers count as saturated. The probe's timer is only accurate to 2 ms. A longer delay
/// lets so many calls run that their state no longer fits the CPU caches.
const SATURATED_NANOS: u64 = 3_000_000;
/// The weight of one call in a lane's mean run time is one over this.
const SMOOTHING: u64 = 16;

/// Settings of admission control.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Calls that each lane may always run, however busy the workers are.
    pub slots: usize,
    /// The longest that any call may wait. With `None`, only its deadline limits the wait.
    pub target_nanos: Option<u64>,
    /// Refusals per second that are not delayed even if no call is being answered.
    pub refusals_per_second: u64,
}

impl Settings {
    /// The defaults for a host with this many worker threads.
    pub fn of_threads(threads: usize) -> Settings {
        Settings {
            slots: threads.saturating_mul(64),
            target_nanos: None,
            refusals_per_second: (threads as u64).saturating_mul(1_000),
        }
    }
}

/// Where a call comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Source {
    /// A client of this host.
    Client,
    /// Another host, which forwarded its client's call.
    Peer,
}

/// Identifies a call from [`Admission::arrive`] until it is refused or [leaves](Admission::leave). Tickets are ordered
/// as they are served.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket {
    expires: Time,
    number: u64,
    source: Source,
    /// The bucket that counts the call; `None` in an overflow lane.
    bucket: Option<u16>,
}

impl Ticket {
    fn lane(&self) -> usize {
        2 * self.source as usize + usize::from(self.bucket.is_none())
    }
}

/// The decision on a call that was queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The call runs now. The driver must report its end with [`Admission::leave`].
    Start,
    /// The call did not run, and its ticket is void.
    Refuse,
}

/// Decides when calls from outside start, and which are refused.
#[derive(Clone, Debug)]
pub struct Admission {
    settings: Settings,
    lanes: [Lane; 4],
    /// Waiting and running calls in the main lanes, by bucket.
    per_grain: Vec<u8>,
    arrivals: u64,
}

#[derive(Clone, Debug)]
struct Lane {
    waiting: BTreeSet<Ticket>,
    running: usize,
    /// How many calls may run; never below [`Settings::slots`].
    limit: usize,
    /// Moving average of the time from a call's start to its reply.
    mean_run_nanos: u64,
}

impl Lane {
    /// How long a call may wait so that it is answered by the middle of its deadline. Slow calls ahead of it may be no
    /// guide to its own run time, so it always gets a tenth.
    fn max_wait_nanos(&self, timeout_nanos: u64) -> u64 {
        let spare = (timeout_nanos / 2).saturating_sub(self.mean_run_nanos);
        spare.max(timeout_nanos / 10)
    }
}

impl Admission {
    /// Admission control without any calls.
    pub fn new(settings: Settings) -> Admission {
        let lane = |_| Lane {
            waiting: BTreeSet::new(),
            running: 0,
            limit: settings.slots,
            mean_run_nanos: 0,
        };
        Admission {
            settings,
            lanes: std::array::from_fn(lane),
            per_grain: vec![0; BUCKETS],
            arrivals: 0,
        }
    }

    /// Whether any call is queued. The driver must call [`Admission::probed`] repeatedly while this holds.
    pub fn has_waiting(&self) -> bool {
        self.lanes.iter().any(|lane| !lane.waiting.is_empty())
    }

    /// Takes a call whose deadline is `timeout_nanos` away. Returns its ticket and whether it starts immediately. If
    /// not, it is queued and gets a [`Verdict`] later.
    pub fn arrive(&mut self, now: Time, source: Source, grain_hash: u64, timeout_nanos: u64) -> (Ticket, bool) {
        let bucket = (grain_hash % BUCKETS as u64) as u16;
        let calls = &mut self.per_grain[usize::from(bucket)];
        let bucket = (*calls < CALLS_PER_GRAIN).then_some(bucket);
        *calls += u8::from(bucket.is_some());
        self.arrivals += 1;
        let mut ticket = Ticket {
            expires: now,
            number: self.arrivals,
            source,
            bucket,
        };
        let lane = &mut self.lanes[ticket.lane()];
        let target = self.settings.target_nanos.unwrap_or(u64::MAX);
        ticket.expires = now.plus_nanos(lane.max_wait_nanos(timeout_nanos).min(target));
        // A lane with room has an empty queue, so this overtakes nobody.
        let starts = lane.running < lane.limit;
        if starts {
            lane.running += 1;
        } else {
            lane.waiting.insert(ticket);
        }
        (ticket, starts)
    }

    /// Removes a call that is queued or running. `ran_nanos` is the time from its start to its reply, if this host
    /// produced one.
    pub fn leave(&mut self, now: Time, ticket: Ticket, ran_nanos: Option<u64>, out: &mut Vec<(Ticket, Verdict)>) {
        uncount(&mut self.per_grain, ticket);
        let lane = &mut self.lanes[ticket.lane()];
        if lane.waiting.remove(&ticket) {
            return;
        }
        lane.running -= 1;
        // A limit that was raised for blocked calls falls as they end, or it would let a whole burst through later.
        lane.limit = lane.limit.min(lane.running.saturating_add(self.settings.slots));
        if let Some(ran) = ran_nanos {
            lane.mean_run_nanos = lane.mean_run_nanos - lane.mean_run_nanos / SMOOTHING + ran / SMOOTHING;
        }
        self.dispatch(now, ticket.lane(), out);
    }

    /// Adjusts the limits to a probe that waited `delay_nanos` for a worker, and refuses the calls that have expired.
    pub fn probed(&mut self, now: Time, delay_nanos: u64, out: &mut Vec<(Ticket, Verdict)>) {
        let is_saturated = delay_nanos >= SATURATED_NANOS;
        let slots = self.settings.slots;
        let step = slots.div_ceil(4);
        for index in 0..self.lanes.len() {
            let lane = &mut self.lanes[index];
            if is_saturated {
                lane.limit = lane.running.saturating_sub(step).max(slots);
            } else if !lane.waiting.is_empty() {
                lane.limit = lane.running + step;
            }
            self.dispatch(now, index, out);
        }
    }

    /// Refuses a lane's expired calls, and starts as many of the others as its limit allows.
    fn dispatch(&mut self, now: Time, lane: usize, out: &mut Vec<(Ticket, Verdict)>) {
        let lane = &mut self.lanes[lane];
        while let Some(&ticket) = lane.waiting.first() {
            if ticket.expires < now {
                uncount(&mut self.per_grain, ticket);
                out.push((ticket, Verdict::Refuse));
            } else if lane.running < lane.limit {
                lane.running += 1;
                out.push((ticket, Verdict::Start));
            } else {
                break;
            }
            lane.waiting.pop_first();
        }
    }
}

fn uncount(per_grain: &mut [u8], ticket: Ticket) {
    if let Some(bucket) = ticket.bucket {
        per_grain[usize::from(bucket)] -= 1;
    }
}
